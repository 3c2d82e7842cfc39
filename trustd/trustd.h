/*
 * The process object of trustd, and what its files offer each other.
 *
 * Every function here is called with `lock` held. Those marked "Waits" release it meanwhile, after
 * which views of the registry and pointers into the member list or the peers are no longer valid. They also
 * fail if the caller of the thread's request has lost its permission meanwhile.
 */
#ifndef CONCLAVE_TRUSTD_TRUSTD_H
#define CONCLAVE_TRUSTD_TRUSTD_H

#include <pthread.h>
#include "lib/trust/authority.h"
#include "lib/trust/host.h"
#include "trustd/peer_api.h"
#include "trustd/responses.h"

#define MUST_CHECK __attribute__((warn_unused_result))

enum {
    TRUSTD_RECORDS_MAX = 20000, /* of hosts and clients, removed ones included */
    TRUSTD_NAMES_BYTES = 512,
    REQUEST_CALLER_BYTES = 192,
    TOKEN_TTL_S_MAX = 3650 * 86400,
    TOKEN_USES_MAX = TRUSTD_RECORDS_MAX,
};

struct trustd {
    /* Constant. The process executes itself again when its host's identity changes. */
    const char *dir, *admin_socket;
    char **argv;
    char *journal_stream; /* the variable as it was at the start; the log changes it */
    struct trust_host self;
    char *key;

    pthread_mutex_t lock;
    json_t *registry;           /* NULL: this host is no CA host */
    json_t *borrowed;           /* CAs for its own files, see exchange.c; NULL: none */
    struct member_list cluster; /* the last one that the local member has sent */
    struct peer_map peers;
    /* This member is about to be removed, and sends hosts to the others. */
    int64_t declines_until_ms;
    uint64_t started_ms;
    bool has_member;           /* the local member responded to the last request for its list */
    bool lacks_run_dir;        /* as last logged */
    bool has_synced;           /* it has tried to, since the start */
    bool is_unsaved;           /* a merge has brought changes that are not on disk */
    bool replaces_revoked;     /* the `revoked` file is still that of a replaced registry */
    unsigned int replacements; /* how often it has replaced its registry, see absences.c */
    uint64_t majority_at_ms;   /* when it last synced with a majority; 0: its last try failed */
    int64_t majority_at;       /* the same by the wall clock, and kept after a failure */
    uint64_t quorum_at_ms;     /* when a sync last had a confirmed list; 0: the last one had none */
    int64_t clock_lead_s;      /* over the slowest clock of the voters that it last heard */
    char unreached[TRUSTD_NAMES_BYTES]; /* at its last try */
    size_t revoked_spread;              /* how many revoked keys it has given to a majority */

    /* Of split.c. */
    uint64_t watched_ms;
    uint64_t no_quorum_since_ms; /* see no_quorum_ms in split_decision.h; 0: the timer is stopped */
    bool is_watching;            /* a member that was declared lost has responded */

    struct {
        char digest[PKI_ID_BYTES]; /* "": the request has succeeded */
        uint64_t at_ms;
    } logged; /* the last request whose caller was logged */
};

/* Whether a majority has written every key that this host knows to be revoked. No merge takes a
 * revocation back, so equal numbers mean equal keys. */
static inline bool trustd_has_spread(const struct trustd *t)
{
    return registry_count_revoked(t->registry) <= t->revoked_spread;
}

static inline struct host_record host_of(const struct trustd *t, const char *id)
{
    return registry_host(t->registry, id);
}

/* ---- access.c ---- */

struct request {
    const struct operation *operation;
    char caller[PKI_ID_BYTES]; /* the key that the handshake proved */
    char *public_key;
    char *peer;   /* address and port */
    json_t *body; /* read only by the decoders, which fill the next two */
    struct request_options options;
    union request_fields in;
    json_t *out; /* written only through responses.h */
    struct trust_error error;
    bool needs_worker; /* set by `at_once`: `in_worker` is to follow */
    bool may_wait;
    bool is_dismissed;   /* The caller was refused because it is no member any more. */
    bool is_current;     /* the sync before `in_worker` would have brought the caller's removal */
    bool has_majority;   /* it has brought every acknowledged change */
    bool removes_caller; /* set by the operation: that removal does not end it */
};

enum access { ANYBODY, NOT_REVOKED, ENROLLED_HOST, CA_HOST };

/* What has to be heard before `in_worker`. */
enum needs {
    NEEDS_NOTHING,
    NEEDS_ATTEMPT, /* the operation runs in any case, and consults `is_current` */
    NEEDS_WITNESSES,
    NEEDS_MAJORITY,
};

enum {
    ONLY_READS = 1,      /* so the host's own key needs no sync for it */
    SKIPS_QUEUE = 2,     /* because it changes nothing, or another CA host's worker waits for it */
    ENDS_IN_REFUSAL = 4, /* a repetition takes TRUST_REMOVED for its success */
    /* Commands send it before each attempt, so its log line would hide every repetition. */
    UNLOGGED = 8,
};

struct operation {
    const char *name;
    enum access access;
    enum needs needs;
    void (*decode)(json_t *body, union request_fields *ret); /* NULL: it has no fields of its own */
    /* Runs on the loop, so it never waits for another CA host, which may be waiting for this one. */
    int (*at_once)(struct trustd *t, struct request *r);
    /* Runs on a worker, one at a time, if there is no `at_once` or that has set `needs_worker`. */
    int (*in_worker)(struct trustd *t, struct request *r);
    unsigned int flags;
};

/* These take the lock. The second also authorizes the caller, and makes `r` the thread's request. */
void trustd_lock(struct trustd *t);
MUST_CHECK int access_begin(struct trustd *t, struct request *r, bool may_wait);

/* Authorizes the caller a last time, leaves the outcome in the request, and releases the lock. */
void access_end(struct trustd *t, int result);
void trustd_unlock(struct trustd *t);
void trustd_assert_locked(void);
/* Every wait stands between these two. The second authorizes the thread's request again. */
void trustd_pause(struct trustd *t);
MUST_CHECK int trustd_resume(struct trustd *t, struct trust_error *e);
/* The same authorization, after a merge or an ignored failure. */
MUST_CHECK int access_recheck(struct trustd *t, struct trust_error *e);
void access_describe_caller(const struct trustd *t, const struct request *r, char *ret,
                            size_t size);

/* ---- operations.c; called without the lock ---- */

const struct operation *operations_find(struct bytes name); /* NULL: there is none */
/* Runs `at_once` or `in_worker` for an authorized caller. The outcome is in r->error. */
void operations_run(struct trustd *t, struct request *r, bool is_worker);

/* ---- identity.c ---- */

/* Executes the program again if the host has another key, role or address than `self`. */
void identity_follow(struct trustd *t);
NORETURN void identity_restart(struct trustd *t);

/* ---- server.c ---- */

/* Listens, and returns when the process is told to stop. Called without the lock. */
int server_run(struct trustd *t);

/* ---- exchange.c ---- */

struct sync_args {
    const struct request *request; /* may be NULL */
    bool push;
    bool
        takes_over; /* it takes revocations from any CA host, and gives way to one that has removed it */
};

struct sync_result {
    bool is_confirmed; /* Raft has confirmed the member list; without that, nobody is believed */
    bool has_majority, clocks_agree;
    bool lacks_responses; /* too few have responded for a majority */
    /* Raft vouches for the caller, and half of the voters were heard, or a majority with the caller. */
    bool has_witnesses;
    bool is_first; /* it votes, and no voter that responded has a lower key ID */
    int64_t clock_lead_s;
    char unreached[TRUSTD_NAMES_BYTES];
};

/* Takes the other CA hosts' changes, and with `push` gives them this one's. Waits. */
MUST_CHECK int exchange_with_ca_hosts(struct trustd *t, const struct sync_args *args,
                                      struct sync_result *ret, struct trust_error *e);

/* Revokes a key on another's word, unless it is one of this host's. */
void exchange_take_revocation(struct trustd *t, const char *id);
/* Merges the `registry` that the caller has pushed, or fails. Waits. */
MUST_CHECK int exchange_take_push(struct trustd *t, struct request *r);

/* ---- introductions.c ---- */

/* This host's signed introduction, as the request that `encode` makes of it. */
struct peer_request introductions_make(const struct trustd *t,
                                       struct peer_request (*encode)(const struct introduction *));
size_t introductions_count(const struct trustd *t);
/* Drops those that are old, no longer needed, or no longer genuine. */
void introductions_prune(struct trustd *t);
/* Whether the last list has a voter at `address` with the name that the key `id` has given. */
bool introductions_name_a_voter(const struct trustd *t, const char *id, const char *address);
/* Whether a CA host with this copy of the registry would take the introduction of the key `id`. */
bool introductions_convince(const struct trustd *t, const char *id, const json_t *registry);
/* Of the newest trusted CA that the request's signature leads to, and that no former member is known
 * to have. 0: there is none. */
int64_t introductions_proven_generation(const struct trustd *t, const struct request *r);
int op_introduce(struct trustd *t, struct request *r);

/* ---- unreached.c ---- */

json_t *unreached_list(const char *unreached); /* a new array */
/* Whether the voter with this name did not respond in the last exchange. */
bool unreached_includes(const struct trustd *t, const char *name);

/* ---- absences.c ---- */

/* Whether `registry` has an absence of the CA host `id` that this CA host's `copy` lacks. */
bool absences_outdate(const json_t *registry, const char *id, const json_t *copy);
bool absences_are_due(const struct trustd *t);
/* Fails if the removal of the CA host `id` would let removed members form a quorum with an absent one. */
int absences_check_removal(const struct trustd *t, const char *id, struct trust_error *e);
/* After the majority `present` has acknowledged a copy with the absences of the registry `pushed` and so many
 * former CA hosts. Returns whether that copy lacked absences, which need another push. */
bool absences_record(struct trustd *t, const json_t *present, const json_t *pushed,
                     int64_t former_ca_hosts);
/* Merges the copy of the believed CA host `id`, or replaces this host's by it. `copy` may be NULL. */
void absences_merge(struct trustd *t, const char *id, json_t *copy);

/* ---- split.c ---- */

enum { SPLIT_NOTICE_MS = 30000 }; /* how long a call of the other side counts */
/* Takes the name and address of a member of the other side. */
#define SPLIT_BRAIN_FORMAT                                                                         \
    "the cluster is split: %s at %s has declared this member lost, and continues as a cluster of its own"

/* The key ID of the enrolled host with this address, or NULL. */
const char *split_host_at(const struct trustd *t, const char *address);
void split_take_notice(struct trustd *t, struct request *r);
/* Asks the members that were declared lost whether they go on. Waits. */
MUST_CHECK int split_watch(struct trustd *t, struct trust_error *e);
json_t *split_describe(const struct trustd *t); /* a new array of describe_split_host */
/* Called without the lock, on a host that was told that it was removed. Takes its files back if that
 * was the word of a host that has itself been removed. */
void split_reconsider(const struct trustd *t);

/* ---- successors.c ---- */

/* Appends to the array of split_describe. */
void successors_describe(const struct trustd *t, json_t *list);
/* From now on, a proof with an earlier CA than the signer counts only while it can be repeated. */
void successors_expire_proofs(struct trustd *t);
int op_declare_lost(struct trustd *t, struct request *r);

/* ---- sync.c: the registry on disk and at the other CA hosts ---- */

/* Whether it has heard a majority just now. */
bool sync_is_fresh(const struct trustd *t);
/* Whether Raft has confirmed the member list just now, which brings every revoked key. */
bool sync_has_quorum(const struct trustd *t);
/* Renews this host's certificates if they are due, and writes its files. */
int sync_renew_own(struct trustd *t, struct trust_error *e);
/* Writes the registry, and this host's files that follow from it. */
int sync_save(struct trustd *t, struct trust_error *e);
/* Reads the member list and takes the other CA hosts' changes. Waits. */
MUST_CHECK int sync_catch_up(struct trustd *t, struct request *r, struct sync_result *ret);
/* Says that a majority was not heard. Returns -1. */
int sync_fail(const struct trustd *t, const struct sync_result *result, struct request *r);
/* Takes the changes of a majority, or fails. Waits. */
MUST_CHECK int sync_before(struct trustd *t, struct request *r);
/* After a change: saves it and gives it to a majority, or fails; it then spreads later. Waits. */
MUST_CHECK int sync_after(struct trustd *t, struct request *r);
int op_sync_push(struct trustd *t, struct request *r);
int op_sync(struct trustd *t, struct request *r);

/* ---- cluster.c: the Raft membership, through the admin socket ---- */

int cluster_read(struct trustd *t, struct trust_error *e); /* Waits. */
/* Fails without a quorum. Waits. */
MUST_CHECK int cluster_read_confirmed(struct trustd *t, struct trust_error *e);
/* In the last list, ignoring case. NULL if there is none, or the text is empty. */
const struct raft_member *cluster_find_id(const struct trustd *t, const char *id);
const struct raft_member *cluster_find_name(const struct trustd *t, const char *name);
const struct raft_member *cluster_find_address(const struct trustd *t, const char *address);
/* The member that runs on this host, even if the two are listed at different addresses. */
const struct raft_member *cluster_member_of(const struct trustd *t, struct host_record host);
/* Asks for a list that a quorum confirms; *ret says whether there was one. Waits. */
MUST_CHECK int cluster_confirm(struct trustd *t, bool *ret, struct trust_error *e);
/* The local member's /conclave/view. Waits. */
int cluster_view(struct trustd *t, struct member_view *ret, struct trust_error *e);
/* Fills in what the local member shows about JWTs. Waits. */
MUST_CHECK int cluster_jwt_terms(struct trustd *t, struct trust_terms *ret, struct trust_error *e);
/* *ret says whether the local member is connected to the one with this name. Fails with TRUST_BUSY
 * if it does not tell. Waits. */
MUST_CHECK int cluster_hears(struct trustd *t, const char *name, bool *ret, struct trust_error *e);
/* Lets the leader hear of the keys in this host's `revoked` file. Waits. */
MUST_CHECK int cluster_tell_leader(struct trustd *t, struct trust_error *e);
/* Whether it keeps the registry and, as far as is known, votes. */
bool cluster_counts(const struct trustd *t, const char *id);
/* Whether it keeps the registry, votes in the last list, and the member knows of no revocation. */
bool cluster_votes(const struct trustd *t, const char *id);
size_t cluster_count_voters(const struct trustd *t); /* what a majority is counted of */
json_t *cluster_addresses(const struct trustd *t);   /* of those hosts: a new {NAME: ADDRESS} */
/* The same with the new addresses that they have announced. Takes the directory's lock. */
json_t *cluster_places(const struct trustd *t);
/* Gives a member of the last list another host in its peer URL. Waits. */
int cluster_move(struct trustd *t, const struct raft_member *member, const char *address,
                 struct trust_error *e);
/* Removes the member with this name or address, if there is one. Waits. */
int cluster_remove(struct trustd *t, const char *name, const char *address, bool *ret_was_member,
                   struct request *r);
int op_members(struct trustd *t, struct request *r);
/* Makes the caller a learner, and responds with it. `host` is a copy of its record. Waits. */
MUST_CHECK int cluster_add(struct trustd *t, struct host_record host, struct request *r);
/* Makes the caller a voter. Waits. */
MUST_CHECK int cluster_promote(struct trustd *t, struct host_record host, struct request *r);

/* ---- membership.c ---- */

enum departure {
    DEPARTURE_NONE,
    DEPARTURE_FINAL,
    DEPARTURE_LEAVES,   /* it is about to give up its key, or to exchange it for a proxy's */
    DEPARTURE_REPLACED, /* by a standby, so it becomes one */
    DEPARTURE_REJOINS,  /* it is replacing its own member */
    DEPARTURE_RETURNED, /* it rightly has another member already */
};

/* These two only after a confirmed list. */
void membership_appoint_ca_hosts(struct trustd *t);
void membership_note(struct trustd *t);

void membership_dismiss(struct host_record host);
void membership_take(struct trustd *t, const char *id, const struct raft_member *member);
void membership_vacate(struct trustd *t, const char *id, bool may_rejoin);
/* These set the time of the host's revocation. */
void membership_postpone(struct trustd *t, const char *id);
void membership_end_postponement(struct trustd *t, const char *id);
/* Whether there is a `member`, and no other is noted for the host. */
bool membership_match(const struct trustd *t, const char *id, const struct raft_member *member);
/* Whether the host may be added and promoted without showing a token again, by the last list. */
bool membership_may_join(const struct trustd *t, const char *id);
/* Tells the other CA hosts that the caller's member is about to go, but its host is not. Waits. */
MUST_CHECK int membership_keep_key(struct trustd *t, struct request *r, bool to_rejoin);
/* The hosts whose members the last list lacks: a new {KEY ID: member ID, or "" if none is noted}. */
json_t *membership_find_lost(const struct trustd *t);
/* What follows for such a host, by a later confirmed list and the local member's `view`. */
enum departure membership_departure(const struct trustd *t, const char *id, const char *member,
                                    const struct member_view *view);

/* ---- tokens.c ---- */

/* Adds to the response to `ca` whether the caller may send its join to the addresses of its token. */
void tokens_vouch(const struct trustd *t, const struct request *r, struct ca_response *response);
/* Fails unless the token of a join admits its caller. */
int tokens_check(const struct trustd *t, struct request *r);
/* Keeps the token of a join valid for its caller, which is about to remove a member. */
void tokens_note_replacer(struct trustd *t, const struct request *r);
/* Returns whether the token could still admit a host. */
bool tokens_revoke(struct trustd *t, const char *id);
/* Ends the tokens with which the host `id` has joined. */
void tokens_end_for(struct trustd *t, const char *id);
int op_token_create(struct trustd *t, struct request *r);
int op_token_list(struct trustd *t, struct request *r);
int op_token_revoke(struct trustd *t, struct request *r);

/* ---- token_uses.c ---- */

/* The hosts that it has admitted. */
size_t token_uses_count(const struct trustd *t, const char *token);
/* Their keys, for all limited tokens at once: a new {TOKEN ID: {KEY ID: true}}. */
json_t *token_uses_group_keys(const struct trustd *t);
/* Fails if the token of a join is used up. */
int token_uses_check(const struct trustd *t, struct request *r);
/* Reserves one use. `ret_id` is for token_uses_end, also after a failure. Waits. */
MUST_CHECK int token_uses_claim(struct trustd *t, struct request *r, char ret_id[PKI_ID_BYTES]);
/* Settles or withdraws a claim; a withdrawal also undoes the former. */
void token_uses_end(struct trustd *t, const char *id, bool is_used);
/* At the start: withdraws the claims of joins that a crash has interrupted. */
void token_uses_withdraw_open(struct trustd *t);

/* ---- admission.c ---- */

int op_ca(struct trustd *t, struct request *r);
int op_join_check(struct trustd *t, struct request *r);
int op_terms(struct trustd *t, struct request *r);
int op_join(struct trustd *t, struct request *r);
int op_add(struct trustd *t, struct request *r);
int op_promote(struct trustd *t, struct request *r);

/* ---- removal.c ---- */

/* Fails if the removal of the hosts with this name would be refused before Raft is asked. Waits. */
MUST_CHECK int removal_check(struct trustd *t, const char *name, const char *exempt,
                             struct request *r);
/* Revokes the hosts or client certificates with the name in `what`, except for `exempt`. Waits. */
int removal_by_name(struct trustd *t, const struct remove_request *what, const char *exempt,
                    struct request *r);
/* Gives the revocations to a majority and to the leader, and rotates the CA if need be. Waits. */
MUST_CHECK int removal_conclude(struct trustd *t, struct request *r);
/* Revokes or dismisses the hosts whose members have gone. Fails if it cannot tell why, or cannot
 * revoke the host `caller`. Waits. */
MUST_CHECK int removal_follow_raft(struct trustd *t, const char *caller, struct trust_error *e);
void removal_finish_handovers(struct trustd *t);
int op_remove(struct trustd *t, struct request *r);
int op_leave(struct trustd *t, struct request *r);
int op_become_proxy(struct trustd *t, struct request *r);
int op_take_over(struct trustd *t, struct request *r);

/* ---- certificates.c ---- */

/* Records the request's `proxy_key` as that of the caller's local proxy. Returns whether it is new. */
bool certificates_admit_proxy_key(struct trustd *t, struct request *r);
/* Makes the files of host `id` the response. */
int certificates_respond(struct trustd *t, struct request *r, const char *id);
/* The key `id` is in use, so the one that its host had as a proxy is to be revoked. */
void certificates_retire_former_key(struct trustd *t, const char *id);
/* Whether a host has shown a certificate of an unknown CA since a majority was last heard. */
bool certificates_has_new_unknown_cas(const struct trustd *t);
/* Whether a rotation waits for more than the renewal of client certificates. */
bool certificates_rotation_is_active(const struct trustd *t);
/* Replaces a signer whose key a removed host may have, unless that could fork the CA in a minority. */
int certificates_rotate_if_exposed(struct trustd *t, struct trust_error *e);
/* Also replaces an old signer, and retires the authorities that nobody needs any more. */
int certificates_tend_authorities(struct trustd *t, const struct sync_result *sync,
                                  struct trust_error *e);
int op_refresh(struct trustd *t, struct request *r);
int op_refresh_in_worker(struct trustd *t, struct request *r);
int op_issue(struct trustd *t, struct request *r);
int op_rotate(struct trustd *t, struct request *r);
int op_lifetime(struct trustd *t, struct request *r);

/* ---- copies.c ---- */

/* Called without the lock. On a member or standby that is not at home, they do not return. */
void copies_check_start(struct trustd *t);
void copies_check_round(struct trustd *t, bool has_reached_cluster);

void copies_note_placement(struct trustd *t, const struct request *r);
void copies_note_refresh(struct trustd *t, const struct request *r);
/* From where the key `id` has recently asked this member for a refresh, or NULL. */
const char *copies_last_address(const struct trustd *t, const char *id);
/* Fails while two machines use the key `id`. */
int copies_refuse_shared_key(const struct trustd *t, const char *id, struct trust_error *e);
/* The same for the caller's key, or if the request is `at` a former address. */
int copies_refuse_shared(const struct trustd *t, struct request *r);
/* Adds the sightings of a host's key to its entry in the overview. */
void copies_describe(const struct trustd *t, struct host_summary *summary);

/* ---- renumber.c ---- */

bool renumber_is_pending(const struct trustd *t);
/* Spreads this member's new address, and changes its peer URL. Waits. */
void renumber_finish(struct trustd *t);
int op_announce(struct trustd *t, struct request *r);
int op_locate(struct trustd *t, struct request *r);
int op_renumber(struct trustd *t, struct request *r);

/* ---- roll_call.c ---- */

/* Fails if the caller of `refresh` is to ask another member. */
MUST_CHECK int roll_call_note_refresh(struct trustd *t, struct request *r);
void roll_call_respond(struct trustd *t, struct request *r); /* to a `sync` with `roll_call` */
/* Whether a host that is no CA host seems to be off, without a roll call. The caller passes
 * cluster_count_voters, which reads every host and is too slow to repeat for each. */
bool roll_call_is_silent(const struct trustd *t, const char *id, size_t voters);
/* Fails until every application host and standby is in contact with a member other than `id`. Waits. */
MUST_CHECK int roll_call_check_removal(struct trustd *t, const char *id, struct trust_error *e);
/* Whether the application host or standby `id` runs. TRUST_BUSY: it is too early to tell. Waits. */
MUST_CHECK int roll_call_find(struct trustd *t, const char *id, bool *ret_is_present,
                              struct trust_error *e);

/* ---- exposure.c ---- */

/* The `incomplete_removal` of the overview: a new object, or JSON's null. */
json_t *exposure_describe(const struct trustd *t);

/* ---- overview.c ---- */

int op_overview(struct trustd *t, struct request *r);
int op_finish_securing(struct trustd *t, struct request *r);
int op_offsite(struct trustd *t, struct request *r);

/* ---- maintenance.c ---- */

/* A thread's function, which takes the lock itself. Its argument is the struct trustd. */
NORETURN void *maintenance_run(void *arg);

#endif
