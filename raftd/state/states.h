/*
 * The states of all members, as each reports its own. A report is sent when it changes, and every
 * few ticks besides.
 */
#ifndef CONCLAVE_RAFTD_STATE_STATES_H
#define CONCLAVE_RAFTD_STATE_STATES_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "lib/proto/member_state.h"
#include "lib/util/bytes.h"

struct known_tables;
struct peers;
struct raft;
struct raftd_members;
struct raftd_self;
struct states;
struct successor_candidate;

enum { LEADER_PRIORITY_DEFAULT = 1 };

/* The body of PEER_STATE. The notes of known_tables.h precede held_index. Later releases may append fields. */
struct member_report {
    enum member_state state;
    uint64_t priority;
    uint64_t applied_index;
    uint64_t disk_ms;    /* standing.h */
    bool disk_is_slow;   /* likewise */
    bool is_steady;      /* successor.h */
    uint8_t heard_count; /* of the other voters that it hears; set when it is sent */
    bool hears_you;      /* The sender has lately had a frame from the receiver. */
    bool misses_you; /* The receiver has not responded to the sender at its updated peer URLs. */
    uint64_t held_index;     /* replication/catch_up.h */
    uint64_t keyspace_bytes; /* A member under repair needs room for a copy. Others may get 0. */
    bool is_fetching;        /* It is under repair, and a copy is on its way. */
};

struct states_args {
    const struct raftd_self *self;
    struct peers *peers;
    const struct raftd_members *members;
    struct known_tables *tables;
    bool (*refuses_log)(void *user, uint64_t id); /* peer_logs_refuses */
    void *user;
};

struct states *states_new(const struct states_args *args);
void states_free(struct states *s);

/* Takes this member's report, and sends it if others would act on the difference. */
void states_set_own(struct states *s, const struct member_report *own);
const struct member_report *states_own(const struct states *s);
/* Of any member, this one included. One that is down or has not reported yet is starting. */
struct member_report states_of(const struct states *s, uint64_t id);

/* Whether a frame of that member has arrived within standing_silence_ms, and it can be reached. */
bool states_hears(const struct states *s, uint64_t id);
/* Whether this member and the voters that it hears are a quorum. */
bool states_hears_quorum(const struct states *s);
size_t states_count_heard(const struct states *s);    /* the other voters that it hears */
bool states_other_is_healthy(const struct states *s); /* one of those voters */
/* Whether the voters that this member knows nothing about are a quorum. */
bool states_misses_quorum(const struct states *s);
uint64_t states_quorum_disk_ms(const struct states *s); /* as in standing_facts */
/* What this member had applied a third to two thirds of an election timeout ago. */
uint64_t states_recent_index(const struct states *s);
/* On the leader: the other voters that it hears. `ret` has room for RAFT_MEMBERS_MAX. */
size_t states_list_candidates(const struct states *s, const struct raft *raft,
                              struct successor_candidate *ret);

int states_on_peer(struct states *s, uint64_t from, struct bytes body); /* 0 or -EBADMSG */
void states_on_up(struct states *s, uint64_t id);
void states_on_down(struct states *s, uint64_t id);
void states_tick(struct states *s);

#endif
