/*
 * The process object of trustd, and what its files offer each other.
 *
 * Every function here is called with `lock` held. Those marked "Waits" release it meanwhile, after
 * which pointers into the registry and the member list are no longer valid.
 */
#ifndef CONCLAVE_TRUSTD_TRUSTD_H
#define CONCLAVE_TRUSTD_TRUSTD_H

#include <pthread.h>
#include "lib/trust/authority.h"
#include "lib/trust/host.h"

enum { TRUSTD_RECORDS_MAX = 20000 }; /* of hosts and clients, removed ones included */

struct trustd {
    /* Constant. The process executes itself again when its host's identity changes. */
    const char *dir, *admin_socket;
    char **argv;
    char *journal_stream; /* the variable as it was at the start; the log changes it */
    struct trust_host self;
    char *key;

    pthread_mutex_t lock;
    json_t *registry;        /* NULL: this host is no keeper */
    json_t *cluster;         /* the last response to `members`; NULL: there has been none */
    json_t *strays;          /* key ID: since when (ms) it shows a certificate of an unknown CA */
    bool has_member;         /* the local member responded to the last request for its list */
    bool has_synced;         /* it has tried to, since the start */
    uint64_t majority_at_ms; /* when it last synced with a majority; 0: its last try failed */
};

/* ---- server.c ---- */

struct request {
    char caller[PKI_ID_BYTES]; /* the key that the handshake proved */
    char *public_key;
    char *peer; /* address and port */
    json_t *in, *out;
    struct trust_error error;
};

/* Listens, and returns when the process is told to stop. Called without the lock. */
int server_run(struct trustd *t);

/* ---- sync.c: the registry on disk and at the other keepers ---- */

struct sync_result {
    bool has_majority, clocks_agree;
    bool is_first; /* it votes, and no voter that responded has a lower key ID */
    char unreached[512];
};

/* Whether it has heard a majority just now. */
bool sync_is_fresh(const struct trustd *t);
/* Writes the registry, and this host's files that follow from it. */
int sync_save(struct trustd *t, struct trust_error *e);
/* Takes the other keepers' changes, and with `push` gives them this one's. Waits. */
void sync_exchange(struct trustd *t, bool push, struct sync_result *ret);
/* Before a decision: takes the changes of a majority, or fails. Waits. */
int sync_before(struct trustd *t, struct trust_error *e);
/* After a change: saves it and gives it to a majority, or fails; it then spreads later. Waits. */
int sync_after(struct trustd *t, struct request *r);
int op_sync(struct trustd *t, struct request *r);

/* ---- cluster.c: the Raft membership, through the admin socket ---- */

int cluster_read(struct trustd *t, struct trust_error *e); /* Waits. */
const json_t *cluster_find(const struct trustd *t, const char *field, const char *value);
/* The member that runs on this host, even if the two are listed at different addresses. */
const json_t *cluster_member_of(const struct trustd *t, const json_t *host);
/* Whether the host keeps the registry and, as far as is known, votes. */
bool cluster_counts(const struct trustd *t, const json_t *host);
json_t *cluster_addresses(const struct trustd *t); /* of those hosts: a new {NAME: ADDRESS} */
void cluster_appoint_keepers(struct trustd *t);    /* Waits. */
void cluster_dismiss_keepers(struct trustd *t);    /* Waits. */
/* Removes the member with this name or address, if there is one. Waits. */
int cluster_remove(struct trustd *t, const char *name, const char *address, bool *ret_was_member,
                   struct trust_error *e);
int op_members(struct trustd *t, struct request *r);
int op_add(struct trustd *t, struct request *r);
int op_promote(struct trustd *t, struct request *r);

/* ---- admission.c ---- */

int op_ca(struct trustd *t, struct request *r);
int op_join_check(struct trustd *t, struct request *r);
int op_join(struct trustd *t, struct request *r);
int op_token_create(struct trustd *t, struct request *r);
int op_token_list(struct trustd *t, struct request *r);
int op_token_revoke(struct trustd *t, struct request *r);

/* ---- removal.c ---- */

/* Revokes the hosts or client certificates with this name, except for `spared`. Waits. */
int removal_by_name(struct trustd *t, const char *name, bool is_client, const char *spared,
                    struct request *r);
void removal_finish_handovers(struct trustd *t);
int op_remove(struct trustd *t, struct request *r);
int op_leave(struct trustd *t, struct request *r);
int op_become_proxy(struct trustd *t, struct request *r);
int op_take_over(struct trustd *t, struct request *r);

/* ---- certificates.c ---- */

/* Makes the files of host `id` the response. */
int certificates_respond(struct trustd *t, struct request *r, const char *id);
/* Whether a host has shown a certificate of an unknown CA since a majority was last heard. */
bool certificates_has_new_strays(const struct trustd *t);
int certificates_renew_own(struct trustd *t, struct trust_error *e);
/* Replaces a signer whose key a removed host may have, unless that could fork the CA in a minority. */
int certificates_rotate_if_exposed(struct trustd *t, struct trust_error *e);
/* Also replaces an old signer, and retires the authorities that nobody needs any more. */
int certificates_tend_authorities(struct trustd *t, const struct sync_result *sync,
                                  struct trust_error *e);
int op_refresh(struct trustd *t, struct request *r);
int op_issue(struct trustd *t, struct request *r);
int op_rotate(struct trustd *t, struct request *r);
int op_lifetime(struct trustd *t, struct request *r);

/* ---- overview.c ---- */

int op_overview(struct trustd *t, struct request *r);
int op_finish_securing(struct trustd *t, struct request *r);

/* ---- upkeep.c ---- */

/* A thread's function, which takes the lock itself. Its argument is the struct trustd. */
NORETURN void *upkeep_run(void *arg);
/* Executes the program again if the host has another key, role or address than `self`. */
void upkeep_follow_identity(struct trustd *t);

#endif
