/* Runs in which nothing is lost or cut, but disks and links are slow for a long time. */
#ifndef CONCLAVE_SIM_SLOW_H
#define CONCLAVE_SIM_SLOW_H

#include <stdbool.h>
#include <stdint.h>
#include "raftd/core/raft.h"

struct sim;
struct sim_node;
struct sim_op;

/* A value of this size stands for 1 MB: it takes that long on a link, and the core's limits are
 * smaller by the same factor. */
enum { BULK_BYTES = 1000, BULK_SCALE = 1000 };

enum slow_incident {
    INCIDENT_NONE,
    INCIDENT_KILL,     /* of the leader, which stays down */
    INCIDENT_TRANSFER, /* to any member */
    INCIDENT_CORRUPT,  /* of a minority, whose repair is stuck; then: */
    INCIDENT_REMOVE,   /* an operator tries to remove members, one after the other */
};

/* From one member to another. */
struct slow_link {
    uint64_t idle_at;       /* when the entries lane has sent all that it was given */
    uint64_t arrives_at[2]; /* the newest message of each lane */
    raft_term term;         /* the newest append with entries */
    raft_index index;
};

struct sim_slow {
    bool on;
    uint64_t from; /* the start of the phase, which lasts until the calm */
    uint64_t fsync_max_us, round_trip_us;
    uint64_t lane_bytes_per_s; /* 0: unlimited */
    uint32_t bulk_writers;
    enum slow_incident incident; /* that is still to come */
    bool began;
    raft_id killed;

    /* sim_progress.c */
    raft_id leader; /* that all follow; 0: it may change */
    raft_term term;
    uint64_t disturbed_at;
    uint64_t judged_from; /* Requests from then on must succeed within their bound. */
    uint64_t judged_count, handover_count;
};

/* sim_slow.c */
void slow_draw(struct sim *s);
void slow_start(struct sim *s);
void slow_step(struct sim *s);
void slow_write_bulk(struct sim *s);
void slow_bulk_ended(struct sim *s, const struct sim_op *op);
bool slow_is_active(const struct sim *s); /* during the phase */
/* Microseconds until a message that is sent now arrives. Each lane keeps its order. */
uint64_t sim_transmit(struct sim *s, raft_id from, raft_id to, bool control, uint64_t bytes);

/* sim_progress.c. The bounds are in microseconds and hold under one leader. */
uint64_t slow_read_index_bound(const struct sim *s);
uint64_t slow_write_bound(const struct sim *s); /* also of a read, which waits for entries */
uint64_t slow_election_bound(const struct sim *s);
void progress_disturb(struct sim *s); /* The leader may change now. */
void progress_check_leader(struct sim *s);
/* A voter that is up and not under repair. */
bool progress_is_intact(const struct sim *s, raft_id id);
void progress_check_handover(struct sim *s, const struct sim_node *from, const struct sim_node *to);
/* After a leader has been in office for long: no member is clearly better. */
void progress_check_choice(struct sim *s);
void progress_check_removal(struct sim *s, raft_id id, int outcome);
void progress_check_ended(struct sim *s, const struct sim_op *op, const char *failure);
void progress_check_read_index(struct sim *s, const struct sim_op *op);
void progress_check_append(struct sim *s, const struct raft_msg *m);

#endif
