/* Keeps the notes in memory, and has a worker replace the file, which has a line "ID VERSION" for each. */
#include "raftd/members/known_tables.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "lib/datadir/member_files.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/file_saver.h"
#include "raftd/members/table.h"

/* Four voters and no removal. A smaller cluster admits no member while one is absent. */
enum { PRESUMED_VERSION = 4 };

struct note {
    uint64_t id, version;
};

struct known_tables {
    struct file_saver *file;
    struct note notes[RAFT_MEMBERS_MAX];
    size_t count;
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

static bool is_listed(const struct raftd_members *members, uint64_t id)
{
    const struct raftd_member *m = raftd_members_find(members, id);

    return m != NULL && !m->removed;
}

void known_tables_note(struct known_tables *k, const struct raftd_members *members, uint64_t id)
{
    const struct note *old = find(k, id), fresh = {id, raftd_members_version(members)};

    if (!is_listed(members, id) || (old != NULL && old->version >= fresh.version))
        return;
    for (size_t i = k->count; i > 0; i--)
        if (k->notes[i - 1].id == id || !is_listed(members, k->notes[i - 1].id))
            k->notes[i - 1] = k->notes[--k->count];
    if (k->count < ARRAY_LEN(k->notes))
        k->notes[k->count++] = fresh;
    save(k);
}

/* The first entries of a bootstrap make small tables that no member ever has by themselves. */
void known_tables_note_addition(struct known_tables *k, const struct raftd_members *members,
                                uint64_t id)
{
    if (raftd_members_version(members) > PRESUMED_VERSION)
        known_tables_note(k, members, id);
}

uint64_t known_tables_version(const struct known_tables *k, uint64_t id)
{
    const struct note *n = find(k, id);

    return n != NULL ? n->version : PRESUMED_VERSION;
}
