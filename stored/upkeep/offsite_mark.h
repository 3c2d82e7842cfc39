/*
 * Repeats the off-host mark (lib/proto/offsite_mark.h) for members that were restored without it.
 * That happens after a start and after an election. A cluster without a mark gets one then if this
 * host reports its backups.
 */
#ifndef CONCLAVE_STORED_UPKEEP_OFFSITE_MARK_H
#define CONCLAVE_STORED_UPKEEP_OFFSITE_MARK_H

struct loop;
struct stored_conf;
struct stored_offsite_mark;
struct stored_raftd;
struct stored_state;

/* Everything here is borrowed and outlives the object. */
struct stored_offsite_mark_args {
    struct loop *loop;
    const struct stored_conf *conf;
    struct stored_state *state;
    struct stored_raftd *raftd;
};

struct stored_offsite_mark *stored_offsite_mark_new(const struct stored_offsite_mark_args *args);
void stored_offsite_mark_free(struct stored_offsite_mark *m);
void stored_offsite_mark_on_role(struct stored_offsite_mark *m);

#endif
