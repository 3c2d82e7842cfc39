/*
 * The steps that init, join, restore and rescue share on a managed host. Each may be repeated, and
 * reports its failure.
 */
#ifndef CONCLAVE_ADMIN_MANAGED_H
#define CONCLAVE_ADMIN_MANAGED_H

#include "admin/host/config.h"
#include "lib/cli/ctl_flags.h"
#include "lib/trust/host.h"
#include "lib/util/cluster/hosts.h"

#define MANAGED_FLAG_TEXT(flag, text)                                                              \
    {                                                                                              \
        .name = (flag), .type = CTL_FLAG_STRING, .initial = "", .usage = (text)                    \
    }
#define MANAGED_FLAG_IGNORE_ABSENT                                                                 \
    {                                                                                              \
        .name = "ignore-absent", .type = CTL_FLAG_BOOL, .initial = "false",                        \
        .usage = "remove a member although unreachable hosts would continue to trust it"           \
    }
/* The flags that managed_plan reads. */
#define MANAGED_FLAGS                                                                              \
    MANAGED_FLAG_TEXT("address", "the IP address or DNS name at which others reach this host"),    \
        MANAGED_FLAG_TEXT("name",                                                                  \
                          "the name of this host in the cluster (default: its host name)"),        \
        MANAGED_FLAG_TEXT("data-dir", "the member's directory (default /var/lib/conclave)")

/* What this host is now, and what it is to be. */
struct managed {
    struct admin_settings settings; /* Empty without a configuration file. */
    bool has_config, is_enrolled;
    struct trust_host host; /* If it is enrolled. */
    char *trust_dir, *data_dir, *wal_dir;
    struct host self;       /* From managed_plan. A proxy has no address. */
    const char *auth_token; /* for the file; NULL: it keeps its own */
    uint64_t timeout_ms;
};

static inline const char *managed_auth_token(const struct managed *m)
{
    return m->auth_token != NULL ? m->auth_token : admin_setting(&m->settings, "auth-token");
}

/* Reads the host's files; `m` is zeroed and needs managed_fini either way. */
int managed_open(struct managed *m, const struct ctl_args *args);
/* Fails if the host cannot tell which keys are revoked. Its checks could then ask no other host. */
int managed_check_revoked(const struct managed *m);
void managed_fini(struct managed *m);
/* Fails if the host has a configuration that is not managed. */
int managed_refuse_other_config(const struct managed *m);

/* Settles the name, address and data directory: a flag, else what the host has, else a default.
 * `token` is NULL for the first member. */
int managed_plan(struct managed *m, const struct ctl_args *args, const struct trust_token *token);
/* Fails if a port is taken that a stopped unit of this role needs. */
int managed_check_ports(const struct managed *m, enum trust_role role, unsigned int trust_port);
int managed_check_member_ports(const struct managed *m, unsigned int client_port,
                               unsigned int peer_port);
/* Writes the file for the host that the trust directory describes, or adjusts the existing one. */
int managed_configure(struct managed *m, bool may_bootstrap);
/* The same for a member that keeps its data. It creates no directory, whose disk may come later. */
int managed_reconfigure(struct managed *m);

/* Enables and starts a unit, or restarts it. A failure shows the unit's last log lines. */
int managed_start(const char *unit, bool restart, uint64_t timeout_ms);
/* Reports "UNIT WHAT" with the unit's last log lines, and returns -1. */
int managed_fail_with_log(const char *unit, const char *what);
/* Waits until the local member is the only member, and leads. With `may_grow`, others may have joined. */
int managed_wait_alone(const struct managed *m, bool may_grow);
/* Starts the local proxy, and waits until a linearizable read through it succeeds. */
int managed_serve(const struct managed *m, bool restart);
/* Stops the three units, and makes the proxy forget which cluster it has served. */
int managed_stop_all(void);
/* Makes a first backup and enables the timer, unless that runs. A failed backup is a warning. */
int managed_back_up(const struct managed *m);
/* Adds the names of the cluster and of this host, and its address, to a command's result. */
void managed_describe(const struct managed *m, json_t *result);
/* Prints the command's result: `summary`, and new tokens with which other hosts join. Takes `object`. */
int managed_invite(const struct managed *m, json_t *object, const char *summary);
/* The same in a few lines, for a cluster that has its application hosts already. */
int managed_invite_members(const struct managed *m, json_t *object, const char *summary);

/* Fails unless this host has the CA key, which a rescue or restore needs. */
int managed_check_authority(const struct managed *m);
/* Once this member is alone, revokes the former ones and the standbys in the comma list `expel`, and
 * adds their names to `result`. If another host has revoked this one first, it stops the member, sets
 * host.is_removed and fails. */
int managed_take_over(struct managed *m, const char *expel, json_t *result);
/* Stops and disables the member of a host that was revoked during its takeover. Returns -1. */
int managed_give_way(struct managed *m);
/* Deletes this host's keys, with those of an interrupted join. */
int managed_forget(const struct managed *m);
/* The directory in which join prepares a new identity beside the old one; free(). */
char *managed_staging_dir(const struct managed *m);

#endif
