/*
 * Lets a permission to bootstrap create only one cluster. The members' volumes cannot remember that it
 * has, so it is kept in a ConfigMap of Kubernetes. The permission is open while the key `until` has its
 * time, and the key used-DIGITS, with the digits of that time, has no value. So whatever erases the ConfigMap
 * also ends it. The first member adds that key before it creates the cluster, and the result goes to
 * member/permit (raftd/birth/applicant.h). There is one attempt per run, because the member neither joins a
 * cluster nor reloads its settings meanwhile. Members that have served add the key too
 * (supervisor/children/permit_closer.h).
 */
#include <ctype.h>
#include <errno.h>
#include <inttypes.h>
#include <jansson.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include "discover/discover.h"
#include "discover/fetch.h"
#include "lib/datadir/names.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/clock.h"
#include "lib/util/text/go_text.h"
#include "lib/util/cluster/hosts.h"
#include "lib/util/text/json_fields.h"
#include "lib/util/fs/small_file.h"
#include "lib/util/text/text.h"
#include "lib/util/xmalloc.h"

enum { RESPONSE_S = 10 };
#define NS_PER_S INT64_C(1000000000)

struct claim {
    const struct discover_conf *conf;
    struct fetch *fetch;
    const char *url;
    const char *until; /* NULL for whichever permission is open */
    const char *value; /* unique, so that a write whose response was lost is recognized */
};

/* Returns the ConfigMap, which is empty if it does not exist, or NULL and *ret_why (free()). Without a
 * patch, it only reads. */
static json_t *request(const struct claim *c, const char *patch, char **ret_why)
{
    CLEANUP(freep) char *path = xasprintf("%s/token", c->conf->kubernetes_account_dir);
    CLEANUP(fetch_response_fini) struct fetch_response response = {0};
    CLEANUP(buf_fini) struct buf token = BUF_INIT;
    int r = small_file_read(path, &token); /* each time, because the kubelet renews it */
    json_auto_t *json = NULL;

    if (r < 0) {
        *ret_why = xasprintf("%s: %s", path, strerror(-r));
        return NULL;
    }
    buf_append_u8(&token, '\0');
    token.data[strcspn((const char *)token.data, "\r\n")] = '\0';
    fetch_use_token(c->fetch, (const char *)token.data);
    if (!fetch_do(c->fetch, c->url, bytes_str(patch), RESPONSE_S, &response)) {
        *ret_why = TAKE(response.error);
        return NULL;
    }
    json = json_loadb((const char *)response.body.data, response.body.len, 0, NULL);
    if (response.status == 200 && field_is(json, "kind", "ConfigMap") &&
        !field_is(json_object_get(json, "metadata"), "resourceVersion", ""))
        return json_incref(json);
    if (*patch == '\0' && response.status == 404 && field_is(json, "reason", "NotFound"))
        return json_object();
    /* The supervisor reads our output only at the end, so it must fit into a pipe. */
    *ret_why =
        xasprintf("status %ld, %.500s", response.status,
                  field_is(json, "message", "") ? "and no ConfigMap" : field_text(json, "message"));
    return NULL;
}

static char *key_of(const char *until)
{
    char *key = xasprintf("used-%s", until), *end = key + strlen("used-");

    for (; *until != '\0'; until++)
        if (isdigit((unsigned char)*until))
            *end++ = *until;
    *end = '\0';
    return key;
}

/* Returns the value (free()) of the permission's key, which this call may have written, and which is
 * empty if there is no such permission. Or it returns NULL and *ret_why (free()). */
static char *read_or_write(const struct claim *c, char **ret_why)
{
    json_auto_t *found = request(c, "", ret_why), *patch = NULL, *written = NULL;
    const json_t *data = json_object_get(found, "data");
    const char *until = c->until != NULL ? c->until : field_text(data, "until");
    CLEANUP(freep) char *key = key_of(until), *text = NULL;

    if (found == NULL)
        return NULL;
    if (*until == '\0' || !field_is(data, "until", until) || !field_is(data, key, ""))
        return xstrdup(field_text(data, key));
    /* With the version, the server refuses the patch if the ConfigMap has changed since. */
    patch = json_pack("{s{ss} s{ss}}", "metadata", "resourceVersion",
                      field_text(json_object_get(found, "metadata"), "resourceVersion"), "data",
                      key, c->value);
    text = json_dumps(patch, JSON_COMPACT);
    written = request(c, text, ret_why);
    if (written == NULL)
        return NULL;
    if (field_is(json_object_get(written, "data"), key, c->value))
        return xstrdup(c->value);
    *ret_why = xstrdup("the server has not stored the new key");
    return NULL;
}

static char *url_of(const char *place)
{
    const char *host = getenv("KUBERNETES_SERVICE_HOST"), *port = getenv("KUBERNETES_SERVICE_PORT");
    const char *slash = strchr(place, '/');
    CLEANUP(freep) char *server = NULL;

    if (host == NULL || port == NULL)
        discover_fail("bootstrap-configmap works only in a pod, which has KUBERNETES_SERVICE_HOST "
                      "and KUBERNETES_SERVICE_PORT");
    server = host_url("https", host, strtoull(port, NULL, 10));
    return xasprintf("%s/api/v1/namespaces/%.*s/configmaps%s", server, (int)(slash - place), place,
                     slash);
}

static char *draw_value(void)
{
    CLEANUP(buf_fini) struct buf now = BUF_INIT;
    uint64_t nonce;

    if (getrandom(&nonce, sizeof(nonce), 0) != sizeof(nonce))
        discover_fail("getrandom: %s", strerror(errno));
    go_text_time(&now, clock_unix_ns() / NS_PER_S * NS_PER_S);
    return xasprintf("%.*s %016" PRIx64, (int)now.len, (const char *)now.data, nonce);
}

/* An earlier attempt may have written its value. */
static char *choose_value(const struct discover_conf *conf, const char *path)
{
    CLEANUP(freep) char *head =
        xasprintf(PERMIT_HEAD PERMIT_ASKED, conf->bootstrap_configmap, conf->bootstrap_until);
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    small_file_read(path, &text);
    buf_append_u8(&text, '\0');
    return starts_with((const char *)text.data, head) && text.data[strlen(head)] != '\0'
               ? xstrdup((const char *)text.data + strlen(head))
               : draw_value();
}

static void save(const struct discover_conf *conf, const char *path, const char *state,
                 const char *detail)
{
    CLEANUP(freep) char *text = xasprintf(PERMIT_HEAD "%s%s", conf->bootstrap_configmap,
                                          conf->bootstrap_until, state, detail);
    int r = atomic_file_write(path, bytes_str(text), 0600, true);

    if (r < 0)
        discover_fail("cannot write %s: %s", path, strerror(-r));
}

/* Returns as read_or_write does. */
static char *claim(const struct discover_conf *conf, const char *until, const char *value,
                   char **ret_why)
{
    CLEANUP(freep) char *ca_file = xasprintf("%s/ca.crt", conf->kubernetes_account_dir);
    CLEANUP(freep) char *url = url_of(conf->bootstrap_configmap), *why = NULL;
    struct claim c = {conf, fetch_new(url, "", &why), url, until, value};
    char *holder;

    if (c.fetch == NULL)
        discover_fail("bootstrap-configmap: %s: %s", url, why);
    fetch_use_kubernetes(c.fetch, ca_file);
    holder = read_or_write(&c, &why);
    fetch_free(c.fetch);
    if (holder == NULL)
        *ret_why = xasprintf("%s: %s", url, why);
    return holder;
}

void discover_permit(const struct discover_conf *conf)
{
    CLEANUP(freep) char *path = xasprintf("%s/" DATA_MEMBER "/" DATA_PERMIT, conf->data_dir);
    CLEANUP(freep) char *value = choose_value(conf, path), *why = NULL, *holder = NULL;

    save(conf, path, PERMIT_ASKED, value);
    holder = claim(conf, conf->bootstrap_until, value, &why);
    if (holder == NULL) {
        discover_warn("cannot record the creation of the cluster at %s", why);
    } else if (strcmp(holder, value) == 0) {
        save(conf, path, PERMIT_GRANTED, "");
    } else {
        holder[strcspn(holder, " ")] = '\0';
        save(conf, path, *holder != '\0' ? PERMIT_USED : PERMIT_ABSENT, holder);
    }
}

void discover_close_permit(const struct discover_conf *conf)
{
    CLEANUP(freep) char *value = draw_value(), *why = NULL,
                        *holder = claim(conf, NULL, value, &why);

    if (holder == NULL) { /* Another member's write may have come between the read and the patch. */
        free(TAKE(why));
        holder = claim(conf, NULL, value, &why);
    }
    if (holder == NULL)
        discover_fail("cannot confirm that no permission to create another cluster is open at %s",
                      why);
    if (strcmp(holder, value) == 0)
        discover_info(
            "a cluster exists, so the permission to bootstrap in the ConfigMap %s has ended",
            conf->bootstrap_configmap);
}
