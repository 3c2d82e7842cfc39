/* Notices that the key of a lock or of an election has been deleted, which frees it for others. */
#ifndef CONCLAVE_CTL_PLACE_WATCH_H
#define CONCLAVE_CTL_PLACE_WATCH_H

#include "ctl/ctl.h"

#define PLACE_DELETED "its key was deleted"

struct ctl_place {
    char *key; /* "<name>/<lease in hex>" */
    int64_t create_revision;
    int64_t header_revision; /* of the answer that said it is the first */
};

struct place_watch {
    struct ctl *c;
    const struct ctl_place *place;
    struct ctl_watch *watch;
    bool is_deleted, has_ended;
    uint64_t next_lookup_ns;
};

/* `w` and `place` stay where they are until place_watch_stop. */
void place_watch_start(struct place_watch *w, struct ctl *c, const struct ctl_place *place);
void place_watch_stop(struct place_watch *w);
/* Why the place is lost, or NULL. May run the loop for a second, or for `timeout_ns` if shorter. */
const char *place_watch_loss(struct place_watch *w, uint64_t timeout_ns);

#endif
