/* Keeps the notes in memory, and has a worker replace the file, which has a line "ID VERSION" for each. */
#include "raftd/members/known_tables.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "lib/datadir/member_files.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/util/atomic_file.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/members/table.h"

/* Four voters and no removal. A smaller cluster admits no member while one is absent. */
enum { PRESUMED_VERSION = 4 };

struct note {
    uint64_t id, version;
};

struct save {
    struct known_tables *tables; /* NULL: they were freed meanwhile */
    char *path;
    struct buf text;
    int result;
};

struct known_tables {
    struct loop *loop;
    char *path;
    struct note notes[RAFT_MEMBERS_MAX];
    size_t count;
    struct save *saving;
    bool is_unsaved;
};

struct known_tables *known_tables_new(struct loop *loop, const char *member_dir)
{
    struct known_tables *k = xcalloc(1, sizeof(*k));
    CLEANUP(freep) char *text = finding_read(member_dir, DATA_KNOWN_TABLES);
    char *rest = text, *line;
    struct note n;

    k->loop = loop;
    k->path = xasprintf("%s/" DATA_KNOWN_TABLES, member_dir);
    while (k->count < ARRAY_LEN(k->notes) && (line = strsep(&rest, "\n")) != NULL)
        if (sscanf(line, "%16" SCNx64 " %9" SCNu64, &n.id, &n.version) == 2)
            k->notes[k->count++] = n;
    return k;
}

void known_tables_free(struct known_tables *k)
{
    if (k == NULL)
        return;
    if (k->saving != NULL)
        k->saving->tables = NULL;
    free(k->path);
    free(k);
}

/* ---- the file ---- */

static void save(struct known_tables *k);

static void save_run(void *arg)
{
    struct save *s = arg;

    s->result = atomic_file_write(s->path, buf_bytes(&s->text), 0600, false);
}

static void save_done(void *arg)
{
    struct save *s = arg;

    if (s->result != 0)
        log_warn("cannot write %s: %s", s->path, strerror(-s->result));
    if (s->tables != NULL) {
        s->tables->saving = NULL;
        save(s->tables);
    }
    free(s->path);
    buf_fini(&s->text);
    free(s);
}

static void save(struct known_tables *k)
{
    if (k->saving != NULL || !k->is_unsaved)
        return;
    k->is_unsaved = false;
    k->saving = xcalloc(1, sizeof(*k->saving));
    k->saving->tables = k;
    k->saving->path = xstrdup(k->path);
    for (const struct note *n = k->notes; n != k->notes + k->count; n++)
        buf_appendf(&k->saving->text, "%016" PRIx64 " %" PRIu64 "\n", n->id, n->version);
    loop_submit(k->loop, &(struct loop_job){.run = save_run, .done = save_done, .arg = k->saving});
}

/* ---- the notes ---- */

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
    k->is_unsaved = true;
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
