/*
 * `conclave secure` moves a running cluster to managed certificates in two rolling restarts:
 *
 *   open --(secure [TOKEN], on each host)--> securing --(secure --finish, once)--> secured
 *
 * A securing host has its certificate and keeps its URLs and its own certificates. It works with
 * hosts in both other states, so no member may still be open when the first one becomes secured.
 *
 *   secure.c          the command, and the first step
 *   secure_finish.c   the second step: for the cluster, and on each host
 *   secure_check.c    what is refused before the first step
 *   secure_file.c     this host's file in each state
 *   secure_host.c     what this host is, its restart, and its requests to the members
 *
 * Functions that return int have reported a failure with admin_fail.
 */
#ifndef CONCLAVE_ADMIN_SECURE_H
#define CONCLAVE_ADMIN_SECURE_H

#include "admin/host/config.h"
#include "admin/json/etcd_messages.h"
#include "lib/cli/ctl_flags.h"
#include "lib/trust/names.h"

enum secure_state { SECURE_OPEN, SECURE_SECURING, SECURE_SECURED };

struct secure_host {
    struct admin_settings settings;
    enum secure_state state;
    enum trust_role role;
    char *name;
    char *address;  /* NULL on a proxy host. */
    bool is_moving; /* Its peer URL is still on the loopback interface, and not at `address`. */
    bool has_block; /* The file has a cluster block, which that of an adopted member lacks. */
    const char *trust_dir;
    unsigned int client_port, peer_port;
    uint64_t timeout_ms; /* For each wait for the cluster. */
};

/* Reads the flags --name, --address and --timeout. `ret` is zeroed, and needs secure_host_fini either way. */
int secure_host_load(const struct ctl_args *args, struct secure_host *ret);
void secure_host_fini(struct secure_host *h);
/* Refuses settings that would not survive the move. It changes nothing. */
int secure_host_check(const struct secure_host *h);
/* Refuses a file whose final form would not load. It changes nothing. */
int secure_host_try_final_file(const struct secure_host *h);
/* Whether the first step makes this member or standby serve clients at a new address. */
bool secure_host_gains_listener(const struct secure_host *h);
/* Whether this host's own settings keep out even the local programs that have no certificate. */
bool secure_host_requires_certificates(const struct secure_host *h);
int secure_host_write(const struct secure_host *h, enum secure_state state);
/* Restarts the units that are older than the file; a member when the cluster can do without it. */
int secure_host_restart(void);
/* A GET at the client port of `address`, with the managed certificate. It succeeds only if that host
 * shows one of the same CA. *ret_text (free()) is the response, or the reason. */
bool secure_host_get(const struct secure_host *h, const char *address, const char *path,
                     char **ret_text);

/* Of the first URL of a comma list; "" (free()) and 0 if it is malformed. */
char *secure_host_in_url(const char *text);
unsigned int secure_port_in_url(const char *text);
/* The port at which other hosts reach a member with these client URLs. */
unsigned int secure_client_port(const char *list);
bool secure_is_loopback(const char *address);

/* The members, as this host's member lists them. After a failure, the list is empty and *ret_why has
 * the reason (free()). */
struct etcd_members secure_list_members(struct arena *pool, char **ret_why);
/* The host in its first peer URL; free(). */
char *secure_member_address(const struct etcd_member *member);

/* Gives this host's member the peer URL that it has on a secured host. */
int secure_update_peer_url(const struct secure_host *h);
/* Puts this member's settings of off-host backups into the registry, unless that has some. */
int secure_spread_offsite(const struct secure_host *h);
void secure_report_offsite(const struct secure_host *h); /* says which ones the registry has */
int secure_finish(const struct secure_host *h, bool yes);
/* The second step on this host. conclave-secure.service runs it when the trust directory says so.
 * It holds the host's lock only while it writes: a rescue may be what its waits are waiting for. */
int secure_end(const struct secure_host *h);

#endif
