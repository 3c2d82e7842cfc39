/*
 * Remembers two numbers about each of the latest requests, for the few that somebody asks about
 * afterwards. Consecutive IDs with equal numbers share a slot, so a batch usually costs one.
 */
#ifndef CONCLAVE_UTIL_ID_NOTES_H
#define CONCLAVE_UTIL_ID_NOTES_H

#include <stddef.h>
#include <stdint.h>

enum { ID_NOTES_MAX = 8192 };

struct id_note {
    uint64_t owner, id; /* IDs are unique for one owner */
    uint64_t values[2];
};

/* Begin with zeros. */
struct id_notes {
    struct id_run {
        struct id_note first;
        uint64_t count;
    } runs[ID_NOTES_MAX];
    size_t newest;
};

static inline void id_notes_add(struct id_notes *n, struct id_note note)
{
    struct id_run *run = &n->runs[n->newest];

    if (run->first.id + run->count == note.id && run->first.owner == note.owner &&
        run->first.values[0] == note.values[0] && run->first.values[1] == note.values[1]) {
        run->count++;
        return;
    }
    n->newest = (n->newest + 1) % ID_NOTES_MAX;
    n->runs[n->newest] = (struct id_run){note, 1};
}

/* Returns the values of the newest note about the ID, or NULL. */
static inline const uint64_t *id_notes_find(const struct id_notes *n, uint64_t owner, uint64_t id)
{
    for (size_t age = 0; age < ID_NOTES_MAX; age++) {
        const struct id_run *run = &n->runs[(n->newest + ID_NOTES_MAX - age) % ID_NOTES_MAX];

        if (run->first.owner == owner && id - run->first.id < run->count)
            return run->first.values;
    }
    return NULL;
}

#endif
