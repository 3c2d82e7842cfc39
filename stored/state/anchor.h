/*
 * Notices within a second that member/db was deleted or replaced while it is open. LevelDB would
 * otherwise continue in files that no start will find, or add files to another copy.
 */
#ifndef CONCLAVE_STORED_STATE_ANCHOR_H
#define CONCLAVE_STORED_STATE_ANCHOR_H

struct loop;
struct stored_anchor;

struct stored_anchor_args {
    struct loop *loop;
    void (*displaced)(void *user,
                      const char *path); /* ends the process; NULL: nothing is checked */
    void *user;
};

struct stored_anchor *stored_anchor_new(const struct stored_anchor_args *args);
void stored_anchor_free(struct stored_anchor *anchor);
/* Watches the directory that is at `path` now. Returns 0, or a negative errno that was logged. */
int stored_anchor_set(struct stored_anchor *anchor, const char *path);
/* Stops watching, so that stored itself may rename the directory. */
void stored_anchor_clear(struct stored_anchor *anchor);
/* Checks at once. */
void stored_anchor_check(const struct stored_anchor *anchor);

#endif
