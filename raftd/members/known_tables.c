/* Keeps the notes in memory, and has a worker replace the file, which has a line "ID VERSION" for each. */
#include "raftd/members/known_tables.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "lib/datadir/member_files.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/cluster/member_id.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/wire.h"
#include "raftd/file_saver.h"
#include "raftd/members/table.h"

/* Three voters and no removal. A smaller cluster commits nothing while one is absent. */
enum { LEAST_VERSION = 3 };

struct note {
    uint64_t id, version;
};

struct known_tables {
    struct file_saver *file;
    struct note notes[RAFT_MEMBERS_MAX];
    size_t count;
    struct note newest_voter;
};

struct known_tables *known_tables_new(struct loop *loop, const char *member_dir)
{
    struct known_tables *k = xcalloc(1, sizeof(*k));
    CLEANUP(freep) char *text = finding_read(member_dir, DATA_KNOWN_TABLES);
    char *rest = text, *line;
    struct note n;

    k->file = file_saver_new(loop, member_dir, DATA_KNOWN_TABLES, false);
    while (k->count < ARRAY_LEN(k->notes) && (line = strsep(&rest, "\n")) != NULL)
        if (sscanf(line, "%16" SCNx64 " %9" SCNu64, &n.id, &n.version) == 2)
            k->notes[k->count++] = n;
    return k;
}

void known_tables_free(struct known_tables *k)
{
    if (k == NULL)
        return;
    file_saver_free(k->file);
    free(k);
}

static void save(struct known_tables *k)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    for (const struct note *n = k->notes; n != k->notes + k->count; n++)
        buf_appendf(&text, "%016" PRIx64 " %" PRIu64 "\n", n->id, n->version);
    file_saver_write(k->file, buf_bytes(&text));
}

static const struct note *find(const struct known_tables *k, uint64_t id)
{
    for (const struct note *n = k->notes; n != k->notes + k->count; n++)
        if (n->id == id)
            return n;
    return NULL;
}

/* While the log is replayed, the table lacks members whose notes are still needed. */
static void raise_note(struct known_tables *k, const struct raftd_members *members,
                       struct note fresh)
{
    const struct note *old = find(k, fresh.id);

    if (raftd_members_find(members, fresh.id) == NULL ||
        raftd_members_is_removed(members, fresh.id) ||
        (old != NULL && old->version >= fresh.version))
        return;
    for (size_t i = k->count; i > 0; i--)
        if (k->notes[i - 1].id == fresh.id || raftd_members_is_removed(members, k->notes[i - 1].id))
            k->notes[i - 1] = k->notes[--k->count];
    if (k->count < ARRAY_LEN(k->notes))
        k->notes[k->count++] = fresh;
    save(k);
}

void known_tables_note(struct known_tables *k, const struct raftd_members *members, uint64_t id)
{
    raise_note(k, members, (struct note){id, raftd_members_version(members)});
}

void known_tables_note_voter(struct known_tables *k, const struct raftd_members *members,
                             uint64_t id)
{
    k->newest_voter = (struct note){id, raftd_members_version(members)};
    raise_note(k, members, k->newest_voter);
}

uint64_t known_tables_newest_voter(const struct known_tables *k, uint64_t *ret_version)
{
    *ret_version = k->newest_voter.version;
    return k->newest_voter.id;
}

/* The cluster's ID is derived from those of its founders, under etcd and after a restore too. */
void known_tables_note_founders(struct known_tables *k, const struct raftd_members *members,
                                uint64_t cluster_id)
{
    CLEANUP(freep) uint64_t *ids = xcalloc(members->count + 1, sizeof(*ids));

    for (size_t i = 0; i < members->count; i++)
        ids[i] = members->list[i].id;
    if (cluster_id_derive(ids, members->count) != cluster_id)
        return;
    for (size_t i = 0; i < members->count; i++)
        raise_note(k, members, (struct note){ids[i], members->count});
}

void known_tables_encode(const struct known_tables *k, struct buf *b)
{
    wire_put_u8(b, (uint8_t)k->count);
    for (const struct note *n = k->notes; n != k->notes + k->count; n++) {
        wire_put_u64(b, n->id);
        wire_put_u64(b, n->version);
    }
}

/* No note goes beyond this member's own table. The sender repeats it until that has caught up. */
void known_tables_hear(struct known_tables *k, const struct raftd_members *members,
                       struct wire_reader *r)
{
    uint64_t own = raftd_members_version(members);

    for (size_t left = wire_get_u8(r); left > 0; left--) {
        uint64_t id = wire_get_u64(r);
        uint64_t version = wire_get_u64(r);

        if (r->bad)
            return;
        raise_note(k, members, (struct note){id, MIN(version, own)});
    }
}

uint64_t known_tables_version(const struct known_tables *k, uint64_t id)
{
    const struct note *n = find(k, id);

    return MAX(n != NULL ? n->version : 0, (uint64_t)LEAST_VERSION);
}
