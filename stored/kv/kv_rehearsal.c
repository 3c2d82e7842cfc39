/* Runs kv_import on an engine in memory, and opens the result. */
#include "stored/kv/kv_rehearsal.h"

#include <errno.h>
#include <stdlib.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "stored/engine/engine_mem.h"
#include "stored/kv/kv_import.h"
#include "stored/kv/kv_internal.h"

enum { BATCH_BYTES = 256 << 10, INDEX = 1, TERM = 1 };

struct kv_rehearsal {
    struct engine_mem *engine;
    struct kv *kv;
    struct kv_import_result result;
};

static int import(struct kv_rehearsal *r, const struct snapshot_file *file, char **ret_error)
{
    struct kv_import *m;
    int e = kv_import_new(&(struct kv_import_args){.file = file,
                                                   .engine = engine_mem_kv(r->engine),
                                                   .index = INDEX,
                                                   .term = TERM,
                                                   .chain_hash = 1, /* saves hashing the file */
                                                   .without_values = true},
                          &m, ret_error);

    if (e != 0)
        return e;
    while ((e = kv_import_step(m, BATCH_BYTES, ret_error)) == 1)
        ;
    if (e == 0)
        e = kv_import_finish(m, ret_error);
    kv_import_get_result(m, &r->result);
    kv_import_free(m);
    return e;
}

int kv_rehearsal_new(const struct snapshot_file *file, struct kv_rehearsal **ret, char **ret_error)
{
    struct kv_rehearsal *r = xcalloc(1, sizeof(*r));
    int e;

    r->engine = engine_mem_new(false);
    e = import(r, file, ret_error);
    engine_mem_kill(r->engine); /* as if the engine were reopened */
    if (e == 0)
        e = kv_import_open(engine_mem_kv(r->engine), INDEX, &r->result, &r->kv, ret_error);
    if (e != 0) {
        kv_rehearsal_free(r);
        return -EBADMSG;
    }
    *ret = r;
    return 0;
}

void kv_rehearsal_free(struct kv_rehearsal *r)
{
    if (r == NULL)
        return;
    kv_free(r->kv);
    engine_mem_free(r->engine);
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
