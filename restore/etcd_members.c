#include "restore/etcd_members.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "lib/bbolt/bbolt.h"
#include "lib/etcd/fields.h"
#include "lib/proto/entry.h"
#include "lib/proto/outcome.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "restore/etcd_entry.h"
#include "restore/etcd_log.h"
#include "restore/etcd_snapshot.h"
#include "stored/kv/etcd_buckets.h"

/* The newest entry that tells a member's URLs. */
static void describe_from_log(const struct etcd_log *log, struct proto_member *m, struct buf *text)
{
    for (size_t i = log->count; i-- > 0 && m->peer_urls.len == 0;) {
        struct proto_conf_change change;
        CLEANUP(freep) char *why = NULL;

        if (log->entries[i].type == ETCD_ENTRY_NORMAL ||
            etcd_entry_conf_change(&log->entries[i], &change, text, &why) != 0 ||
            change.member.id != m->id)
            continue;
        m->peer_urls = change.member.peer_urls;
        m->name = change.member.name;
    }
}

static void describe(const struct etcd_members_args *a, struct proto_member *m, struct buf *text)
{
    struct bbolt_bucket root = bbolt_root(a->db), members;
    struct proto_member found = {0};
    struct bytes json;
    char key[17];
    bool promote;

    snprintf(key, sizeof(key), "%" PRIx64, m->id);
    if (bbolt_bucket_find(&root, bytes_str(etcd_bucket_names[ETCD_MEMBERS]), &members) == 0 &&
        bbolt_get(&members, bytes_str(key), &json) == 0 &&
        etcd_member_read(json, &found, &promote, text) && found.peer_urls.len > 0) {
        m->peer_urls = found.peer_urls;
        m->client_urls = found.client_urls;
        m->name = found.name;
    } else {
        describe_from_log(a->log, m, text);
    }
}

static void add(const struct etcd_members_args *a, struct store_members *members, uint64_t id,
                bool is_learner)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    struct proto_member m = {.id = id, .is_learner = is_learner};

    describe(a, &m, &text);
    store_members_set(members, &m);
}

/* raftpb.ConfState */
static bool add_snapshot(const struct etcd_members_args *a, struct store_members *members)
{
    struct pb_reader r = pb_reader(a->snapshot->members);
    struct pb_field f;

    while (pb_next(&r, &f)) {
        if ((f.number == PB_CONF_STATE__VOTERS_OUTGOING ||
             f.number == PB_CONF_STATE__LEARNERS_NEXT) &&
            (f.type == PB_VARINT || f.bytes.len > 0))
            return false; /* between two sets of voters: nothing in etcd asks for that */
        if ((f.number == PB_CONF_STATE__VOTERS || f.number == PB_CONF_STATE__LEARNERS) &&
            f.type == PB_VARINT)
            add(a, members, f.value, f.number == PB_CONF_STATE__LEARNERS);
    }
    return !r.bad;
}

/* Ids that are never to be used again. */
static void add_removed(const struct etcd_members_args *a, struct store_members *members)
{
    struct bbolt_bucket root = bbolt_root(a->db), removed;
    struct bbolt_cursor c;
    struct bbolt_item item;

    if (bbolt_bucket_find(&root, bytes_str(etcd_bucket_names[ETCD_MEMBERS_REMOVED]), &removed) != 0)
        return;
    bbolt_cursor_init(&c, &removed);
    while (bbolt_cursor_next(&c, &item) == 1) {
        CLEANUP(freep) char *key = xstrndup((const char *)item.key.data, item.key.len);
        uint64_t id = strtoull(key, NULL, 16);

        if (id != 0 && store_members_find(members, id) == NULL)
            store_members_set(members, &(struct proto_member){.id = id, .removed = true});
    }
}

int etcd_members_read(const struct etcd_members_args *args, struct store_members *ret,
                      char **ret_error)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    const struct store_member *own;
    const struct etcd_entry *e;

    if (!add_snapshot(args, ret)) {
        *ret_error = xstrdup("the members in its newest snapshot cannot be read");
        return -EBADMSG;
    }
    for (uint64_t i = args->snapshot->index + 1; i <= args->index; i++) {
        struct proto_conf_change change;
        int r;

        e = etcd_log_find(args->log, i);
        if (e == NULL || e->type == ETCD_ENTRY_NORMAL)
            continue;
        r = etcd_entry_conf_change(e, &change, &text, ret_error);
        if (r != 0)
            return r;
        if (store_members_check(ret, &change) == OUT_OK)
            store_members_apply(ret, &change);
    }
    for (size_t i = 0; i < ret->count; i++)
        if (!ret->list[i].removed)
            add(args, ret, ret->list[i].id, ret->list[i].is_learner);
    add_removed(args, ret);
    own = store_members_find(ret, args->log->member_id);
    if (own == NULL || own->removed) {
        *ret_error = xstrdup("the member was removed from its cluster");
        return -EBADMSG;
    }
    return 0;
}
