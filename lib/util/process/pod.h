/*
 * Whether this process runs in a pod of the Helm chart, which names the container in a variable. A pod
 * has no systemd, shell or root, and its settings are Helm values, so commands and advice differ there.
 * Nothing else is taken as a sign, because a container may also hold a host with systemd.
 */
#ifndef CONCLAVE_UTIL_POD_H
#define CONCLAVE_UTIL_POD_H

#include <stdbool.h>
#include <stdlib.h>
#include <string.h>

#define POD_VARIABLE "CONCLAVE_CONTAINER"

/* Parts of advice. */
#define POD_LOGS "`kubectl logs POD`"
#define POD_ARCHIVE_LOGS "`kubectl logs POD -c archive`"
#define POD_BACKUP "kubectl exec POD -c archive -- conclave backup"
#define POD_BACKUP_OFF "`kubectl exec POD -- conclave backup --off`"
#define POD_RESCUE "`kubectl exec -it POD -- conclave rescue`"
#define POD_VOLUME_PAGE "docs/kubernetes.md#a-member-that-does-not-start"
#define POD_ANOTHER "another pod (" POD_VOLUME_PAGE ")"
#define POD_REPLACE "`kubectl delete pvc CLAIM --wait=false` and `kubectl delete pod POD`"

static inline bool in_pod(void)
{
    const char *container = getenv(POD_VARIABLE);

    return container != NULL && *container != '\0';
}

/* `name` is "member", "archive", "restore" or "proxy". */
static inline bool in_container(const char *name)
{
    const char *container = getenv(POD_VARIABLE);

    return container != NULL && strcmp(container, name) == 0;
}

/* `for_pod` NULL: the same text fits there. */
static inline const char *host_or_pod(const char *for_host, const char *for_pod)
{
    return for_pod != NULL && in_pod() ? for_pod : for_host;
}

#endif
