/*
 * import: writes the keys of a file. It reads the file twice: first alone, so that a fault costs no
 * request, and then to compare it with the cluster. change_plan.h does the rest.
 */
#include <inttypes.h>
#include <stdlib.h>
#include <xxhash.h>
#include "ctl/changes/change_plan.h"
#include "ctl/requests/ctl_retry.h"
#include "ctl/changes/export_file.h"
#include "lib/cli/ctl_text.h"
#include "lib/stream/plain_file.h"
#include "lib/util/arena.h"
#include "lib/util/containers/hmap.h"

enum {
    BATCH_KEYS = 128, /* the default of max-txn-ops */
    BATCH_BYTES = 1 << 20,
};

struct import {
    struct ctl *c;
    const char *name;
    struct export_summary file;
    bool with_leased;
    struct change_plan *plan;
    struct hmap seen; /* a hash of each key, only for a file that is not sorted */

    struct key_value batch[BATCH_KEYS];
    size_t batch_count, batch_bytes;
    struct arena arena;
    size_t ops_max;
    int64_t revision; /* of the first read */
};

static const char *quoted(struct buf *text, struct bytes key)
{
    ctl_text_quote(text, key.data, key.len);
    buf_append_u8(text, 0);
    return (const char *)text->data;
}

/* Reads single keys, because the user may have no permission for those between them. */
static int try_read(struct import *im, const struct key_value *wanted, size_t count,
                    ProtobufCMessage **ret, struct grpc_error *ret_error)
{
    Etcdserverpb__TxnRequest txn = ETCDSERVERPB__TXN_REQUEST__INIT;
    Etcdserverpb__RangeRequest ranges[BATCH_KEYS];
    Etcdserverpb__RequestOp ops[BATCH_KEYS], *list[BATCH_KEYS];
    uint64_t since_ns = loop_clock_ns();
    int code;

    for (size_t i = 0; i < count; i++) {
        etcdserverpb__range_request__init(&ranges[i]);
        ranges[i].key = key_data(wanted[i].key);
        etcdserverpb__request_op__init(list[i] = &ops[i]);
        ops[i].request_case = ETCDSERVERPB__REQUEST_OP__REQUEST_REQUEST_RANGE;
        ops[i].request_range = &ranges[i];
    }
    txn.success = list;
    txn.n_success = count;
    do
        code = ctl_try(im->c, &etcd_method_txn, &txn, ret, ret_error);
    while (code != 0 && im->revision != 0 && ctl_retry(im->c, since_ns, ret_error));
    return code;
}

/* As in the console, a lease in the file only keeps an absent key from being created. */
static void add_key(struct import *im, struct key_value wanted, const Etcdserverpb__ResponseOp *op)
{
    const Mvccpb__KeyValue *kv;

    if (op->response_case != ETCDSERVERPB__RESPONSE_OP__RESPONSE_RESPONSE_RANGE)
        ctl_die(CTL_EXIT_ERROR, "the server's response is malformed");
    kv = op->response_range->n_kvs != 0 ? op->response_range->kvs[0] : NULL;
    if (kv != NULL || im->with_leased)
        wanted.lease = 0;
    change_plan_add(im->plan, &wanted,
                    kv == NULL
                        ? NULL
                        : &(struct key_value){.key = wanted.key,
                                              .value = bytes_of(kv->value.data, kv->value.len),
                                              .create_revision = kv->create_revision,
                                              .mod_revision = kv->mod_revision,
                                              .version = kv->version,
                                              .lease = kv->lease});
}

/* Halving a refused batch finds the server's limits, and the key that the user may not read. */
static void compare_batch(struct import *im)
{
    for (size_t done = 0; done < im->batch_count;) {
        CLEANUP(grpc_error_fini) struct grpc_error error = {0};
        CLEANUP(buf_fini) struct buf text = BUF_INIT;
        size_t count = MIN(im->batch_count - done, im->ops_max);
        const Etcdserverpb__TxnResponse *r;
        ProtobufCMessage *response;
        int code = try_read(im, im->batch + done, count, &response, &error);

        if (count > 1 && (code == GRPC_INVALID_ARGUMENT || code == GRPC_RESOURCE_EXHAUSTED ||
                          code == GRPC_PERMISSION_DENIED)) {
            im->ops_max = count / 2;
            continue;
        }
        if (code != 0)
            ctl_die(CTL_EXIT_ERROR, "cannot read %s: %s; nothing was imported",
                    quoted(&text, im->batch[done].key), error.message);
        r = (const Etcdserverpb__TxnResponse *)(void *)response;
        if (r->header == NULL || r->n_responses != count)
            ctl_die(CTL_EXIT_ERROR, "the server's response is malformed");
        if (im->revision == 0)
            im->revision = r->header->revision;
        for (size_t i = 0; i < count; i++)
            add_key(im, im->batch[done++], r->responses[i]);
        ctl_answer_free(response);
    }
    im->batch_count = im->batch_bytes = 0;
    arena_reset(&im->arena);
}

static struct bytes keep(struct import *im, struct bytes bytes)
{
    im->batch_bytes += bytes.len;
    return bytes_of(arena_copy(&im->arena, bytes.data, bytes.len), bytes.len);
}

static void take_key(void *user, const struct key_value *kv, uint64_t line)
{
    struct import *im = user;

    im->batch[im->batch_count++] = (struct key_value){
        .key = keep(im, kv->key), .value = keep(im, kv->value), .lease = kv->lease};
    if (im->batch_count == BATCH_KEYS || im->batch_bytes >= BATCH_BYTES)
        compare_batch(im);
}

static void refuse_repeated(void *user, const struct key_value *kv, uint64_t line)
{
    XXH128_hash_t hash = XXH3_128bits(kv->key.data, kv->key.len);
    void *rest = (void *)(uintptr_t)(hash.high64 | 1);
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    struct import *im = user;

    if (hmap_put(&im->seen, hash.low64, rest) == rest)
        ctl_die(CTL_EXIT_INVALID_INPUT,
                "%s, line %" PRIu64 ": the key %s occurs twice; nothing was imported", im->name,
                line, quoted(&text, kv->key));
}

static void check_file(struct import *im, const struct ctl_args *a, const char *path)
{
    const struct export_summary *f = &im->file;

    im->file = export_read(path, im->name, NULL, NULL);
    if (!f->is_sorted)
        (void)export_read(path, im->name, refuse_repeated, im);
    hmap_fini(&im->seen);
    if (f->key_count == 0 && f->range_count != 0)
        ctl_die(CTL_EXIT_INVALID_INPUT, "%s has only a count, as from get --count-only", im->name);
    if (f->lacks_values && !ctl_args_bool(a, "empty-values"))
        ctl_die(CTL_EXIT_INVALID_INPUT,
                "%s has no values, as from get --keys-only; if all values really are empty, add "
                "--empty-values",
                im->name);
    if (f->has_more && !ctl_args_bool(a, "partial"))
        ctl_die(CTL_EXIT_INVALID_INPUT,
                "%s has only %" PRIu64 " of %" PRIu64
                " keys, as from get --limit; to import these, "
                "add --partial",
                im->name, f->key_count, f->range_count);
    if (f->key_count < f->range_count)
        fprintf(stderr, "Warning: %s has only %" PRIu64 " of the %" PRIu64 " keys of its range.\n",
                im->name, f->key_count, f->range_count);
    if (f->is_v2)
        fprintf(stderr, "Warning: %s is an export of the v2 API. Its keys go to the v3 API.\n",
                im->name);
}

static int run_import(struct ctl *c, struct ctl_args *a)
{
    const char *input = ctl_only_arg(a, "import needs one file, or - for standard input");
    struct import im = {.c = c,
                        .name = strcmp(input, "-") == 0 ? "standard input" : input,
                        .with_leased = ctl_args_bool(a, "with-leased"),
                        .ops_max = BATCH_KEYS};
    struct plain_file file;
    struct io_error e;

    ctl_globals(c); /* The file ends with the input, so a password has to come first. */
    if (plain_file_open(input, NULL, &file, &e) != 0)
        ctl_die(CTL_EXIT_ERROR, "cannot read %s: %s", im.name, e.text);
    check_file(&im, a, file.path);
    im.plan = change_plan_new(c);
    (void)export_read(file.path, im.name, take_key, &im);
    compare_batch(&im);
    arena_fini(&im.arena);
    plain_file_close(&file);
    return change_plan_run(
        im.plan, &(struct change_plan_origin){.present_revision = im.revision, .input = input});
}

static const struct ctl_flag import_flags[] = {
    CHANGE_PLAN_FLAGS,
    CTL_BOOL("empty-values", "accept output of get in which no key has a value"),
    {.name = "overwrite",
     .type = CTL_FLAG_BOOL,
     .initial = "true",
     .usage = "overwrite keys that have another value; with =false, only create keys"},
    CTL_BOOL("partial", "accept output of get that --limit has cut short"),
    CTL_BOOL("with-leased", "also create keys that had a lease; they will not expire"),
    CTL_FLAGS_END};
const struct ctl_command cmd_import = {
    .use = "import [options] <file>",
    .summary = "Write the keys of an export, or of the output of get -w json",
    .description = "Shows the differences and asks first. No key is deleted, existing keys keep\n"
                   "their leases, and a key that changes meanwhile is skipped. It is not atomic,\n"
                   "but can be repeated. The file may be compressed, or - for standard input.",
    .flags = import_flags,
    .run = run_import,
    .needs_whole_name = true,
};
