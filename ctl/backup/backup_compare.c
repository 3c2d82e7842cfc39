/*
 * A file cannot show that a key is missing whose only record lay below the compact revision. The
 * member's index in memory can, so the number of keys at the file's revision is compared. HashKV
 * adds the values and the history.
 *
 * Both are requested when the download begins, if the member announces the revision: A large file
 * takes longer than Kubernetes keeps its history. If a compaction has removed the revision anyway,
 * the current keys are listed instead, and those that are older than the file have to be in it.
 */
#include "ctl/backup/backup_compare.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "ctl/backup/backup_file.h"
#include "ctl/ctl.h"
#include "ctl/backup/file_hash.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/loop/loop.h"
#include "lib/util/buf.h"
#include "lib/util/xmalloc.h"
#include "stored/kv/snapshot/kv_rehearsal.h"

enum { PAGE_KEYS = 10000 };
enum { TIMEOUT_S = 120, HASH_BYTES_PER_S_MIN = 16 << 20 };

/* A request that runs beside the download. */
struct question {
    struct backup_compare *cmp;
    const struct etcd_method *method;
    struct grpc_rpc *call;      /* NULL: it is not under way */
    ProtobufCMessage *response; /* NULL without a call: it has failed, or was not asked */
    struct grpc_error error;
};

struct backup_compare {
    const struct ctl *ctl;
    struct grpc_channel *channel;
    int64_t revision;    /* of the questions; -1: none was asked */
    uint64_t timeout_ns; /* 0: no limit */
    struct question count, hash;
    const struct backup_file *file;
    struct grpc_error error; /* of the last request */
};

/* Returns the response (ctl_answer_free), or NULL with the error in cmp->error. */
static void *request(struct backup_compare *cmp, const struct etcd_method *method,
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

static char *request_failed(const struct grpc_error *error)
{
    return xasprintf("cannot compare the snapshot with the cluster: %s", error->message);
}

/* ---- the count and the hash ---- */

static void ask_hash(struct backup_compare *cmp);

static void forget_response(struct question *q)
{
    if (q->response != NULL)
        ctl_answer_free(TAKE(q->response));
}

static void on_response(void *user, struct bytes message)
{
    struct question *q = user;

    forget_response(q);
    q->response = protobuf_c_message_unpack(etcd_method_types(q->method)->output, NULL, message.len,
                                            message.data);
}

/* The count is linearizable, so it makes a member behind a proxy reach the revision of the hash. */
static void on_done(void *user, int code, const char *message)
{
    struct question *q = user;

    q->call = NULL;
    if (code != 0) {
        forget_response(q);
        q->error = (struct grpc_error){.code = code, .message = xstrdup(message)};
    } else if (q->response == NULL) {
        q->error = (struct grpc_error){.code = GRPC_INTERNAL,
                                       .message = xstrdup("the response is malformed")};
    } else if (q == &q->cmp->count) {
        ask_hash(q->cmp);
    }
}

static void ask(struct question *q, const ProtobufCMessage *message)
{
    static const struct grpc_rpc_handler handler = {.on_message = on_response, .on_done = on_done};

    q->call = grpc_rpc_start(q->cmp->channel, &(struct grpc_rpc_args){.method = q->method,
                                                                      .request = message,
                                                                      .handler = &handler,
                                                                      .user = q});
}

static void ask_hash(struct backup_compare *cmp)
{
    Etcdserverpb__HashKVRequest query = ETCDSERVERPB__HASH_KVREQUEST__INIT;

    query.revision = cmp->revision;
    ask(&cmp->hash, &query.base);
}

static void forget(struct question *q)
{
    if (q->call != NULL)
        grpc_rpc_free(TAKE(q->call));
    forget_response(q);
    grpc_error_fini(&q->error);
    q->error = (struct grpc_error){0};
}

/* The timeout begins here and not with the call, because nothing is received during the verification. */
static const void *await(struct question *q)
{
    uint64_t began_ns = loop_clock_ns(), timeout_ns = q->cmp->timeout_ns;

    while (q->call != NULL && (timeout_ns == 0 || loop_clock_ns() - began_ns < timeout_ns))
        loop_run_once(q->cmp->ctl->loop, 100);
    if (q->call != NULL) {
        forget(q);
        q->error = (struct grpc_error){.code = GRPC_DEADLINE_EXCEEDED,
                                       .message = xstrdup("context deadline exceeded")};
    }
    return q->response;
}

/* ---- the comparison ---- */

static int64_t revision_in_file(const struct backup_compare *cmp, const Mvccpb__KeyValue *kv)
{
    return kv_rehearsal_mod_revision(cmp->file->restored, bytes_of(kv->key.data, kv->key.len));
}

static char *compare_key(const struct backup_compare *cmp, const Mvccpb__KeyValue *kv)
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

static char *compare_current_keys(struct backup_compare *cmp)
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
            return request_failed(&cmp->error);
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

static enum hash_result compare_hash(struct backup_compare *cmp)
{
    const struct backup_file *f = cmp->file;
    const Etcdserverpb__HashKVResponse *response;

    /* Without a live key, etcd's hash depends on how far the removal of history has come. */
    if (f->key_count == 0)
        return HASH_UNKNOWN;
    response = await(&cmp->hash);
    /* A member that lags, behind a proxy, has hashed history that the file no longer has. */
    if (response == NULL || MAX(response->compact_revision, (int64_t)0) < f->compact_revision) {
        fprintf(stderr, "Warning: the hash was not compared: %s\n",
                response == NULL
                    ? cmp->hash.error.message
                    : "the member that computed it has not applied the last compaction");
        return HASH_UNKNOWN;
    }
    return file_hash_at(&f->hash, f->restored, response->compact_revision) == response->hash
               ? HASH_EQUAL
               : HASH_DIFFERENT;
}

/* etcd's proxy with a namespace passes the whole snapshot on, but shows only some keys, and those
 * without their prefix. */
static bool sees_other_keys(struct backup_compare *cmp)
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

static char *compare(struct backup_compare *cmp)
{
    const struct backup_file *f = cmp->file;
    const Etcdserverpb__RangeResponse *counted = await(&cmp->count);
    const struct grpc_error *error = &cmp->count.error;
    enum hash_result hash;
    uint64_t count;

    if (counted == NULL)
        return error->code == GRPC_OUT_OF_RANGE && strstr(error->message, "compacted") != NULL
                   ? compare_current_keys(cmp)
                   : request_failed(error);
    count = (uint64_t)counted->count;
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

void backup_compare_begin(struct backup_compare *cmp, int64_t revision, uint64_t file_bytes)
{
    Etcdserverpb__RangeRequest range = range_of_all_keys(revision);

    forget(&cmp->count);
    forget(&cmp->hash);
    cmp->revision = revision;
    /* A hash reads the whole store, and a busy member may give it no more than its minimum rate. */
    cmp->timeout_ns = ctl_args_given(cmp->ctl->args, "command-timeout")
                          ? cmp->ctl->command_ns
                          : (TIMEOUT_S + file_bytes / HASH_BYTES_PER_S_MIN) * 1000000000;
    range.count_only = true;
    ask(&cmp->count, &range.base);
}

/* A count that has failed beside the download gets a second chance, because the backup depends on it. */
char *backup_compare_finish(struct backup_compare *cmp, const struct backup_file *f)
{
    if (cmp->revision != f->revision || await(&cmp->count) == NULL)
        backup_compare_begin(cmp, f->revision, f->file.image.len);
    cmp->file = f;
    return compare(cmp);
}

struct backup_compare *backup_compare_new(const struct ctl *c, struct grpc_channel *channel)
{
    struct backup_compare *cmp = xmalloc(sizeof(*cmp));

    *cmp = (struct backup_compare){.ctl = c,
                                   .channel = channel,
                                   .revision = -1,
                                   .count = {.cmp = cmp, .method = &etcd_method_range},
                                   .hash = {.cmp = cmp, .method = &etcd_method_hash_kv}};
    return cmp;
}

void backup_compare_free(struct backup_compare *cmp)
{
    forget(&cmp->count);
    forget(&cmp->hash);
    grpc_error_fini(&cmp->error);
    free(cmp);
}
