#include "tests/unit/kv_backup.h"

#include <criterion/criterion.h>

#include "lib/bbolt/snapshot_file.h"
#include "lib/util/macros.h"
#include "stored/engine/engine_mem.h"
#include "stored/kv/snapshot/kv_export.h"
#include "tests/unit/kv_harness.h"

struct buf backup_export(struct harness *h)
{
    struct kv_export *e = kv_export_new(h->kv);
    struct buf file = BUF_INIT;

    while (!kv_export_take_leases(e, 2)) {
    }
    cr_assert(kv_export_ready(e));
    cr_assert_eq(kv_export_measure(e, SIZE_MAX), 0);
    cr_assert_eq(kv_export_step(e, SIZE_MAX, &file), 0);
    kv_export_free(e);
    return file;
}

int backup_read(const struct snapshot_file *file, uint64_t bump, struct engine_mem *engine,
                struct kv_import_result *ret_result, char **ret_error)
{
    CLEANUP(buf_fini) struct buf members = BUF_INIT;
    struct kv_import *m;
    int r;

    proto_member_encode(&members, &(struct proto_member){.id = 9, .peer_urls = KEY("http://n:1")});
    r = kv_import_new(&(struct kv_import_args){.file = file,
                                               .engine = engine_mem_kv(engine),
                                               .index = 1,
                                               .term = 1,
                                               .members = buf_bytes(&members),
                                               .bump_revision = bump},
                      &m, ret_error);
    if (r != 0)
        return r;
    while ((r = kv_import_step(m, 100, ret_error)) == 1)
        ;
    if (r == 0)
        r = kv_import_finish(m, ret_error);
    kv_import_get_result(m, ret_result);
    kv_import_free(m);
    return r;
}

int backup_import(struct bytes file, uint64_t bump, struct harness *to,
                  struct kv_import_result *ret_result, char **ret_error)
{
    struct snapshot_file f;
    int r;

    *ret_error = NULL;
    cr_assert_eq(snapshot_file_of(file, &f, ret_error), 0, "%s", *ret_error);
    cr_assert_eq(bbolt_check(&f.db, ret_error), 0, "%s", *ret_error);
    *to = (struct harness){.term = 2, .engine = engine_mem_new(false)};
    r = backup_read(&f, bump, to->engine, ret_result, ret_error);
    engine_mem_kill(to->engine); /* all is written: as an engine that is opened anew */
    if (r == 0)
        cr_assert_eq(harness_open(to), 0);
    return r;
}
