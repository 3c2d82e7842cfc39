/*
 * The revoked keys of a managed cluster: the union of the trust directory's file and of the file in
 * which raftd keeps those that it has from other members. A key is revoked instead of a serial
 * number because a host keeps its key across renewals.
 *
 * Each file is loaded on its own, so a revocation takes effect even while another file is unusable.
 */
#include "lib/tls/tls_internal.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "lib/tls/tls_relay.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/cluster/key_list.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

enum {
    TAG_CHARS = 16,
    RELAYED_KEYS_MAX = 50000, /* The registry has 20,000 records, and key_list_read has a limit. */
};

/* ---- lists of key IDs ---- */

static int compare_ids(const void *a, const void *b)
{
    return memcmp(a, b, TLS_KEY_ID_CHARS);
}

static int compare_tags(const void *a, const void *b)
{
    return memcmp(a, b, TAG_CHARS);
}

static bool has(struct bytes sorted, const void *id, int (*compare)(const void *, const void *))
{
    return sorted.len != 0 && bsearch(id, sorted.data, sorted.len / TLS_KEY_ID_CHARS,
                                      TLS_KEY_ID_CHARS, compare) != NULL;
}

static void sort(struct buf *ids)
{
    if (ids->len != 0)
        qsort(ids->data, ids->len / TLS_KEY_ID_CHARS, TLS_KEY_ID_CHARS, compare_ids);
}

bool tls_keys_are_ids(struct bytes ids)
{
    for (size_t i = 0; i < ids.len; i++) {
        if (ids.data[i] == '\0' || strchr("0123456789abcdef", ids.data[i]) == NULL)
            return false;
    }
    return ids.len % TLS_KEY_ID_CHARS == 0;
}

void tls_keys_subtract(struct bytes keys, struct bytes sorted, struct buf *ret)
{
    assert(keys.len % TLS_KEY_ID_CHARS == 0);
    for (size_t at = 0; at < keys.len; at += TLS_KEY_ID_CHARS) {
        if (!has(sorted, keys.data + at, compare_ids))
            buf_append(ret, keys.data + at, TLS_KEY_ID_CHARS);
    }
}

void tls_keys_add(struct buf *sorted, struct bytes keys)
{
    CLEANUP(buf_fini) struct buf news = BUF_INIT;

    tls_keys_subtract(keys, buf_bytes(sorted), &news);
    buf_append_bytes(sorted, buf_bytes(&news));
    sort(sorted);
}

/* ---- the files ---- */

static int read_ids(const char *path, enum key_list_kind kind, struct buf *ret, char **ret_error)
{
    const struct key_list_file file = {.path = path, .kind = kind, .parent_fd = AT_FDCWD};
    CLEANUP(buf_fini) struct buf lines = BUF_INIT;
    int r = key_list_read(&file, &lines, ret_error);

    if (r < 0)
        return r;
    for (size_t at = 0; at < lines.len; at += KEY_LIST_LINE_BYTES)
        buf_append(ret, lines.data + at, TLS_KEY_ID_CHARS);
    sort(ret);
    return 0;
}

static void unite(struct tls_trust *t)
{
    buf_clear(&t->revoked);
    buf_append_bytes(&t->revoked, buf_bytes(&t->own.ids));
    tls_keys_add(&t->revoked, buf_bytes(&t->relayed.ids));
    t->version++;
}

int tls_trust_load(struct tls_trust *t, struct tls_key_file *f, char **ret_error)
{
    CLEANUP(buf_fini) struct buf ids = BUF_INIT;
    int r = read_ids(f->path, f == &t->own ? KEY_LIST_COPIED : KEY_LIST_ALONE, &ids, ret_error);

    /* raftd creates this file with its first key, and a cleaner of /tmp may remove it. */
    if (r == -ENOENT && f == &t->relayed) {
        free(TAKE(*ret_error));
        return 0;
    }
    if (r < 0 || bytes_eq(buf_bytes(&ids), buf_bytes(&f->ids)))
        return r;
    buf_clear(&f->ids);
    buf_append_bytes(&f->ids, buf_bytes(&ids));
    unite(t);
    return 0;
}

static void print_ids(struct bytes ids, struct buf *ret)
{
    for (size_t at = 0; at < ids.len; at += TLS_KEY_ID_CHARS) {
        buf_append(ret, ids.data + at, TLS_KEY_ID_CHARS);
        buf_append_u8(ret, '\n');
    }
}

static int write_ids(const char *path, struct bytes ids, char **ret_error)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    int r;

    print_ids(ids, &text);
    r = atomic_file_write(path, buf_bytes(&text), 0600, false);
    if (r < 0)
        *ret_error = xasprintf("cannot write %s: %s", path, strerror(-r));
    return r;
}

static int replace_relayed(struct tls_context *ctx, struct bytes ids, char **ret_error)
{
    struct tls_trust *t = ctx->trust;
    int r = write_ids(t->relayed.path, ids, ret_error);

    if (r == 0)
        r = tls_trust_load(t, &t->relayed, ret_error);
    if (r == 0)
        tls_trust_enforce(t, SSL_CTX_get0_certificate(ctx->ssl));
    return r;
}

int tls_context_add_revoked(struct tls_context *ctx, struct bytes keys, char **ret_error)
{
    struct tls_trust *t = ctx->trust;
    CLEANUP(buf_fini) struct buf ids = BUF_INIT;
    size_t added;
    int r;

    assert(t != NULL);
    assert(*t->relayed.path != '\0');
    if (!tls_keys_are_ids(keys)) {
        *ret_error = xstrdup("not a list of key IDs");
        return -EBADMSG;
    }
    tls_context_check_revoked(ctx);
    tls_keys_subtract(keys, buf_bytes(&t->revoked), &ids);
    added = ids.len / TLS_KEY_ID_CHARS;
    if (added == 0)
        return 0;
    buf_append_bytes(&ids, buf_bytes(&t->relayed.ids));
    if (ids.len / TLS_KEY_ID_CHARS > RELAYED_KEYS_MAX) {
        *ret_error = xasprintf("more than %d keys", RELAYED_KEYS_MAX);
        return -E2BIG;
    }
    r = replace_relayed(ctx, buf_bytes(&ids), ret_error);
    return r < 0 ? r : (int)added;
}

int tls_context_keep_relayed(struct tls_context *ctx, struct bytes sorted, char **ret_error)
{
    CLEANUP(buf_fini) struct buf dropped = BUF_INIT, kept = BUF_INIT;
    struct bytes relayed = buf_bytes(&ctx->trust->relayed.ids);
    int r;

    tls_keys_subtract(relayed, sorted, &dropped);
    if (dropped.len == 0)
        return 0;
    tls_keys_subtract(relayed, buf_bytes(&dropped), &kept);
    r = replace_relayed(ctx, buf_bytes(&kept), ret_error);
    return r < 0 ? r : (int)(dropped.len / TLS_KEY_ID_CHARS);
}

int tls_context_add_revoked_file(struct tls_context *ctx, const char *path, char **ret_error)
{
    CLEANUP(buf_fini) struct buf ids = BUF_INIT;
    int r = read_ids(path, KEY_LIST_ALONE, &ids, ret_error);

    return r < 0 ? r : tls_context_add_revoked(ctx, buf_bytes(&ids), ret_error);
}

int tls_restore_relayed(const char *trust_dir, const char *run_dir, const char *saved,
                        char **ret_error)
{
    CLEANUP(buf_fini) struct buf ids = BUF_INIT, missing = BUF_INIT;
    CLEANUP(freep) char *unreadable = NULL;
    struct tls_trust *t;
    int r;

    if (read_ids(saved, KEY_LIST_ALONE, &ids, &unreadable) < 0)
        return 0;
    t = tls_trust_new(trust_dir, run_dir);
    r = tls_trust_load(t, &t->own, ret_error);
    tls_keys_subtract(buf_bytes(&ids), buf_bytes(&t->revoked), &missing);
    if (r == 0 && missing.len != 0)
        r = write_ids(t->relayed.path, buf_bytes(&missing), ret_error);
    tls_trust_free(t);
    return r;
}

/* ---- queries ---- */

void tls_context_print_relayed(const struct tls_context *ctx, struct buf *ret)
{
    print_ids(buf_bytes(&ctx->trust->relayed.ids), ret);
}

bool tls_trust_is_revoked(const struct tls_trust *t, const char *id)
{
    return has(buf_bytes(&t->revoked), id, compare_ids);
}

uint64_t tls_stream_peer_key_tag(const struct tls_stream *s)
{
    char tag[TAG_CHARS + 1] = "";

    memcpy(tag, s->peer_key_id, TAG_CHARS);
    return strtoull(tag, NULL, 16);
}

bool tls_context_has_revoked(const struct tls_context *ctx, uint64_t key_tag)
{
    char tag[TAG_CHARS + 1];

    if (ctx->trust->revoked.len == 0)
        return false;
    snprintf(tag, sizeof(tag), "%016" PRIx64, key_tag);
    return has(buf_bytes(&ctx->trust->revoked), tag, compare_tags);
}

struct bytes tls_context_revoked_keys(const struct tls_context *ctx)
{
    return buf_bytes(&ctx->trust->revoked);
}

struct bytes tls_context_own_revoked_keys(const struct tls_context *ctx)
{
    return buf_bytes(&ctx->trust->own.ids);
}

uint64_t tls_context_revoked_version(const struct tls_context *ctx)
{
    return ctx->trust->version;
}
