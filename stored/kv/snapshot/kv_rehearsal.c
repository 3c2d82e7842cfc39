/* Runs kv_import on an engine in memory, and opens the result. */
#include "stored/kv/snapshot/kv_rehearsal.h"

#include <errno.h>
#include <stdlib.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/engine/engine_packed.h"
#include "stored/kv/snapshot/kv_import.h"
#include "stored/kv/kv_internal.h"

enum { BATCH_BYTES = 256 << 10, INDEX = 1, TERM = 1 };

struct kv_rehearsal {
    struct kv_engine *engine;
    struct kv_import *import; /* NULL once it has finished */
    int state;                /* as kv_import_step returns it */
    char *error;
    struct kv *kv;
    struct kv_import_result result;
};

struct kv_rehearsal *kv_rehearsal_new(const struct snapshot_file *file)
{
    struct kv_rehearsal *r = xcalloc(1, sizeof(*r));
    int e;

    r->engine = engine_packed_new();
    e = kv_import_new(&(struct kv_import_args){.file = file,
                                               .engine = r->engine,
                                               .index = INDEX,
                                               .term = TERM,
                                               .chain_hash = 1, /* saves hashing the file */
                                               .without_values = true},
                      &r->import, &r->error);
    r->state = e == 0 ? 1 : e;
    return r;
}

void kv_rehearsal_advance(struct kv_rehearsal *r, size_t bytes)
{
    if (r->state == 1)
        r->state = kv_import_step(r->import, bytes, &r->error);
}

int kv_rehearsal_finish(struct kv_rehearsal *r, char **ret_error)
{
    while (r->state == 1)
        kv_rehearsal_advance(r, BATCH_BYTES);
    if (r->state != 0 || kv_import_finish(r->import, &r->error) != 0) {
        *ret_error = TAKE(r->error);
        return -EBADMSG;
    }
    kv_import_get_result(r->import, &r->result);
    kv_import_free(TAKE(r->import));
    engine_packed_reopen(r->engine);
    return kv_import_open(r->engine, INDEX, &r->result, &r->kv, ret_error) == 0 ? 0 : -EBADMSG;
}

void kv_rehearsal_free(struct kv_rehearsal *r)
{
    if (r == NULL)
        return;
    kv_import_free(r->import);
    free(r->error);
    kv_free(r->kv);
    engine_packed_free(r->engine);
    free(r);
}

const struct kv_import_result *kv_rehearsal_result(const struct kv_rehearsal *r)
{
    return &r->result;
}

int64_t kv_rehearsal_mod_revision(const struct kv_rehearsal *r, struct bytes key)
{
    const struct kv_entry *e = kv_index_find(&r->kv->index, key);

    return e != NULL && kv_entry_is_live(e) ? e->mod_revision : 0;
}

void kv_rehearsal_each_live(const struct kv_rehearsal *r,
                            void (*visit)(void *user, int64_t main, uint32_t sub), void *user)
{
    struct kv_index_iter it;
    const struct kv_entry *e;

    kv_index_first(&r->kv->index, &it);
    for (; (e = kv_index_iter_get(&it)) != NULL; kv_index_iter_next(&it))
        if (kv_entry_is_live(e))
            visit(user, e->mod_revision, e->mod_sub);
}
