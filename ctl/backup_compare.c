/*
 * A file cannot show that a key is missing whose only record lay below the compact revision. The
 * member's index in memory can, so the number of keys at the file's revision is compared. HashKV
 * adds the values and the history.
 *
 * A compaction may remove that revision meanwhile. Then the current keys are listed instead: those
 * that are older than the file have to be in it.
 */
#include "ctl/backup_compare.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "ctl/backup_file.h"
#include "ctl/ctl.h"
#include "ctl/file_hash.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/util/buf.h"
#include "lib/util/xmalloc.h"
#include "stored/kv/kv_rehearsal.h"

enum { PAGE_KEYS = 10000 };
enum { TIMEOUT_S = 120, HASH_BYTES_PER_S_MIN = 16 << 20 };

struct comparison {
    struct grpc_channel *channel;
    uint64_t timeout_ns;
    const struct backup_file *file;
    struct grpc_error error; /* of the last request */
};

/* Returns the response (ctl_answer_free), or NULL with the error in cmp->error. */
static void *request(struct comparison *cmp, const struct etcd_method *method,
                     const ProtobufCMessage *message)
{
    ProtobufCMessage *response = NULL;

    grpc_error_fini(&cmp->error);
    cmp->error = (struct grpc_error){0};
    grpc_channel_unary(cmp->channel, method, message, cmp->timeout_ns, &response, &cmp->error);
    return response;
}

static Etcdserverpb__RangeRequest range_of_all_keys(int64_t revision)
{
    static uint8_t zero;
    Etcdserverpb__RangeRequest range = ETCDSERVERPB__RANGE_REQUEST__INIT;

    range.key = range.range_end = (ProtobufCBinaryData){.len = 1, .data = &zero};
    range.revision = revision;
    range.keys_only = true;
    return range;
}

static char *request_failed(const struct comparison *cmp)
{
    return xasprintf("cannot compare the snapshot with the cluster: %s", cmp->error.message);
}

static int64_t revision_in_file(const struct comparison *cmp, const Mvccpb__KeyValue *kv)
{
    return kv_rehearsal_mod_revision(cmp->file->restored, bytes_of(kv->key.data, kv->key.len));
}

static char *compare_key(const struct comparison *cmp, const Mvccpb__KeyValue *kv)
{
    int64_t revision = cmp->file->revision, in_file = revision_in_file(cmp, kv);

    if (kv->create_revision > revision ||
        (kv->mod_revision > revision ? in_file >= kv->create_revision
                                     : in_file == kv->mod_revision))
        return NULL;
    return xasprintf("the snapshot of revision %" PRId64
                     " lacks a version of a key that was created at revision %" PRId64,
                     revision, kv->create_revision);
}

static char *compare_current_keys(struct comparison *cmp)
{
    Etcdserverpb__RangeRequest range = range_of_all_keys(0);
    CLEANUP(buf_fini) struct buf next = BUF_INIT;
    char *why = NULL;

    fprintf(
        stderr,
        "Warning: revision %" PRId64
        " was compacted during the backup, so the file is compared with the current keys instead of the count and the hash\n",
        cmp->file->revision);
    range.limit = PAGE_KEYS;
    for (bool more = true; more && why == NULL;) {
        Etcdserverpb__RangeResponse *page = request(cmp, &etcd_method_range, &range.base);

        if (page == NULL)
            return request_failed(cmp);
        for (size_t i = 0; i < page->n_kvs && why == NULL; i++)
            why = compare_key(cmp, page->kvs[i]);
        more = page->more && page->n_kvs > 0;
        if (more) {
            const ProtobufCBinaryData *last = &page->kvs[page->n_kvs - 1]->key;

            buf_clear(&next);
            buf_append(&next, last->data, last->len);
            buf_append_u8(&next, 0);
            range.key = (ProtobufCBinaryData){.len = next.len, .data = next.data};
        }
        ctl_answer_free(&page->base);
    }
    return why;
}

enum hash_result { HASH_EQUAL, HASH_DIFFERENT, HASH_UNKNOWN };

static enum hash_result compare_hash(struct comparison *cmp)
{
    Etcdserverpb__HashKVRequest query = ETCDSERVERPB__HASH_KVREQUEST__INIT;
    const struct backup_file *f = cmp->file;
    Etcdserverpb__HashKVResponse *response;
    enum hash_result result = HASH_UNKNOWN;

    /* Without a live key, etcd's hash depends on how far the removal of history has come. */
    if (f->key_count == 0)
        return HASH_UNKNOWN;
    query.revision = f->revision;
    response = request(cmp, &etcd_method_hash_kv, &query.base);
    if (response == NULL) {
        fprintf(stderr, "Warning: the hash was not compared: %s\n", cmp->error.message);
        return HASH_UNKNOWN;
    }
    /* A member that lags, behind a proxy, has hashed history that the file no longer has. */
    if (MAX(response->compact_revision, (int64_t)0) >= f->compact_revision)
        result = file_hash_at(&f->hash, f->restored, response->compact_revision) == response->hash
                     ? HASH_EQUAL
                     : HASH_DIFFERENT;
    else
        fputs("Warning: the hash was not compared: the member that computed it has not applied the "
              "last compaction\n",
              stderr);
    ctl_answer_free(&response->base);
    return result;
}

/* etcd's proxy with a namespace passes the whole snapshot on, but shows only some keys, and those
 * without their prefix. */
static bool sees_other_keys(struct comparison *cmp)
{
    Etcdserverpb__RangeRequest range = range_of_all_keys(0);
    Etcdserverpb__RangeResponse *first;
    bool other;

    range.limit = 1;
    range.max_mod_revision = cmp->file->revision;
    first = request(cmp, &etcd_method_range, &range.base);
    if (first == NULL)
        return false;
    other =
        first->n_kvs == 0 || revision_in_file(cmp, first->kvs[0]) != first->kvs[0]->mod_revision;
    ctl_answer_free(&first->base);
    return other;
}

static char *compare(struct comparison *cmp)
{
    const struct backup_file *f = cmp->file;
    Etcdserverpb__RangeRequest range = range_of_all_keys(f->revision);
    Etcdserverpb__RangeResponse *counted;
    enum hash_result hash;
    uint64_t count;

    range.count_only = true;
    counted = request(cmp, &etcd_method_range, &range.base);
    if (counted == NULL)
        return cmp->error.code == GRPC_OUT_OF_RANGE &&
                       strstr(cmp->error.message, "compacted") != NULL
                   ? compare_current_keys(cmp)
                   : request_failed(cmp);
    count = (uint64_t)counted->count;
    ctl_answer_free(&counted->base);
    hash = compare_hash(cmp);
    if (count < f->key_count && hash == HASH_EQUAL && sees_other_keys(cmp)) {
        fprintf(stderr,
                "Warning: the endpoint shows only a namespace; only the hash was compared\n");
        return NULL;
    }
    if (count != f->key_count)
        return xasprintf("the snapshot has %" PRIu64 " keys at revision %" PRId64
                         ", but the cluster has %" PRIu64,
                         f->key_count, f->revision, count);
    if (hash == HASH_DIFFERENT)
        return xasprintf("the snapshot's hash at revision %" PRId64 " differs from the cluster's",
                         f->revision);
    return NULL;
}

/* A hash reads the whole store, and a busy member may give it no more than its minimum rate. */
static uint64_t timeout_ns(const struct backup_file *f)
{
    return (TIMEOUT_S + (uint64_t)f->file.image.len / HASH_BYTES_PER_S_MIN) * 1000000000;
}

char *backup_compare(const struct ctl *c, struct grpc_channel *channel, const struct backup_file *f)
{
    struct comparison cmp = {
        .channel = channel,
        .timeout_ns = ctl_args_given(c->args, "command-timeout") ? c->command_ns : timeout_ns(f),
        .file = f,
    };
    char *why = compare(&cmp);

    grpc_error_fini(&cmp.error);
    return why;
}
