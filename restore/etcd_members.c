#include "restore/etcd_members.h"

#include <errno.h>
#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/bbolt/bbolt.h"
#include "lib/etcd/fields.h"
#include "lib/proto/entry.h"
#include "lib/proto/outcome.h"
#include "lib/proto/removal.h"
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "restore/etcd_log.h"
#include "restore/etcd_snapshot.h"
#include "stored/kv/snapshot/etcd_buckets.h"

/* Fields of etcd's membership.proto. */
enum { ATTR_SET_ATTRIBUTES = 2, ATTRIBUTES_NAME = 1, ATTRIBUTES_CLIENT_URLS = 2 };

static int compare_texts(const void *a, const void *b)
{
    return strcmp(*(const char *const *)a, *(const char *const *)b);
}

/* ["b","a"] as "a,b" */
static bool put_urls(const json_t *list, struct buf *text)
{
    size_t count = json_array_size(list);
    CLEANUP(freep) const char **urls = xcalloc(count + 1, sizeof(urls[0]));

    for (size_t i = 0; i < count; i++) {
        urls[i] = json_string_value(json_array_get(list, i));
        if (urls[i] == NULL)
            return false;
    }
    qsort(urls, count, sizeof(urls[0]), compare_texts);
    for (size_t i = 0; i < count; i++)
        buf_appendf(text, "%s%s", i > 0 ? "," : "", urls[i]);
    return true;
}

bool etcd_member_read(struct bytes json, struct proto_member *ret, bool *ret_promote,
                      struct buf *text)
{
    /* ids are larger than the integers of this library */
    json_t *m = json_loadb((const char *)json.data, json.len, JSON_DECODE_INT_AS_REAL, NULL);
    const char *name = json_string_value(json_object_get(m, "name"));
    size_t at[3];
    bool ok;

    buf_clear(text);
    buf_reserve(text, 1); /* an empty part has a place, too */
    ok = json_is_object(m) && put_urls(json_object_get(m, "peerURLs"), text);
    at[0] = text->len;
    ok = ok && put_urls(json_object_get(m, "clientURLs"), text);
    at[1] = text->len;
    if (name != NULL)
        buf_appendf(text, "%s", name);
    at[2] = text->len;
    *ret_promote = json_is_true(json_object_get(m, "isPromote"));
    ret->is_learner = json_is_true(json_object_get(m, "isLearner"));
    ret->peer_urls = bytes_of(text->data, at[0]);
    ret->client_urls = bytes_of(text->data + at[0], at[1] - at[0]);
    ret->name = bytes_of(text->data + at[1], at[2] - at[1]);
    json_decref(m);
    return ok;
}

static int refuse_change(const struct etcd_entry *e, char **ret_error)
{
    *ret_error = xasprintf(
        "entry %" PRIu64 " of its log: a change of the members that cannot be read", e->index);
    return -EBADMSG;
}

int etcd_entry_conf_change(const struct etcd_entry *e, struct proto_conf_change *ret,
                           struct buf *text, char **ret_error)
{
    /* raftpb.ConfChangeType by number */
    static const enum proto_conf_op ops[] = {PROTO_CONF_ADD_VOTER, PROTO_CONF_REMOVE,
                                             PROTO_CONF_UPDATE, PROTO_CONF_ADD_LEARNER};
    struct pb_reader r = pb_reader(e->data);
    struct bytes context = BYTES_EMPTY;
    uint64_t type = 0;
    bool promote = false;
    struct pb_field f;

    *ret = (struct proto_conf_change){0};
    while (pb_next(&r, &f)) {
        if (f.number == PB_CONF_CHANGE__TYPE && f.type == PB_VARINT)
            type = f.value;
        else if (f.number == PB_CONF_CHANGE__NODE_ID && f.type == PB_VARINT)
            ret->member.id = f.value;
        else if (f.number == PB_CONF_CHANGE__CONTEXT && f.type == PB_LENGTH)
            context = f.bytes;
    }
    if (e->type != ETCD_ENTRY_CONF || r.bad || type >= ARRAY_LEN(ops) || ret->member.id == 0)
        return refuse_change(e, ret_error);
    ret->op = ops[type];
    if (ret->op == PROTO_CONF_REMOVE)
        return 0;
    if (!etcd_member_read(context, &ret->member, &promote, text))
        return refuse_change(e, ret_error);
    if (promote)
        ret->op = PROTO_CONF_PROMOTE;
    return 0;
}

/* membershippb.ClusterMemberAttrSetRequest */
static bool read_attributes(struct bytes message, struct proto_member *ret, struct buf *text)
{
    struct pb_reader r = pb_reader(message), attributes = {0};
    struct pb_field f;

    while (pb_next(&r, &f)) {
        if (f.number == PB_MEMBER_ATTR_SET__MEMBER_ID && f.type == PB_VARINT)
            ret->id = f.value;
        else if (f.number == ATTR_SET_ATTRIBUTES && f.type == PB_LENGTH)
            attributes = pb_reader(f.bytes);
    }
    buf_clear(text);
    while (pb_next(&attributes, &f)) {
        if (f.number == ATTRIBUTES_NAME && f.type == PB_LENGTH)
            ret->name = f.bytes;
        if (f.number != ATTRIBUTES_CLIENT_URLS || f.type != PB_LENGTH)
            continue;
        if (text->len > 0)
            buf_append_u8(text, ',');
        buf_append_bytes(text, f.bytes);
    }
    ret->client_urls = buf_bytes(text);
    return !r.bad && !attributes.bad && ret->id != 0;
}

/* The id in "/0/members/ID/attributes"; 0 for any other path. */
static uint64_t id_in_path(struct bytes path)
{
    static const char top[] = "/0/members/";
    CLEANUP(freep) char *text = NULL;
    uint64_t id;
    char *end;

    if (path.len < sizeof(top) || memcmp(path.data, top, strlen(top)) != 0)
        return 0;
    text = xstrndup((const char *)path.data, path.len);
    id = strtoull(text + strlen(top), &end, 16);
    return strcmp(end, "/attributes") == 0 ? id : 0;
}

bool etcd_entry_attributes(const struct etcd_entry *e, struct proto_member *ret, struct buf *text)
{
    struct pb_reader r = pb_reader(e->data);
    bool is_v2_put = false, promote;
    struct pb_field f;

    *ret = (struct proto_member){0};
    while (e->type == ETCD_ENTRY_NORMAL && pb_next(&r, &f)) {
        if (f.type != PB_LENGTH)
            continue;
        if (f.number == PB_RAFT_REQUEST__CLUSTER_MEMBER_ATTR_SET)
            return read_attributes(f.bytes, ret, text);
        if (f.number == PB_V2_REQUEST__METHOD)
            is_v2_put = bytes_eq(f.bytes, BYTES_LIT("PUT"));
        else if (f.number == PB_V2_REQUEST__PATH && is_v2_put)
            ret->id = id_in_path(f.bytes);
        else if (f.number == PB_V2_REQUEST__VALUE && ret->id != 0)
            return etcd_member_read(f.bytes, ret, &promote, text);
    }
    return false;
}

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
    const struct store_member *known = store_members_find(a->in_snapshot, m->id);
    struct proto_member found = {0};
    struct bytes json;
    char key[17];
    bool promote;

    snprintf(key, sizeof(key), "%" PRIx64, m->id);
    if (known != NULL && known->peer_urls.len > 0) {
        m->peer_urls = buf_bytes(&known->peer_urls);
        m->client_urls = buf_bytes(&known->client_urls);
        m->name = buf_bytes(&known->name);
    } else if (bbolt_bucket_find(&root, bytes_str(etcd_bucket_names[ETCD_MEMBERS]), &members) ==
                   0 &&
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

/* Whether an entry after the imported state changes this member, or with `only_adds` adds it. */
static bool changes_later(const struct etcd_members_args *a, uint64_t id, bool only_adds)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    const struct etcd_entry *e;

    for (uint64_t i = a->index + 1; (e = etcd_log_find(a->log, i)) != NULL; i++) {
        struct proto_conf_change change;
        CLEANUP(freep) char *why = NULL;

        if (e->type != ETCD_ENTRY_NORMAL && etcd_entry_conf_change(e, &change, &text, &why) == 0 &&
            change.member.id == id &&
            (!only_adds || change.op == PROTO_CONF_ADD_VOTER ||
             change.op == PROTO_CONF_ADD_LEARNER))
            return true;
    }
    return false;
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

        if (id != 0 && store_members_find(members, id) == NULL && !changes_later(a, id, true))
            store_members_set(members, &(struct proto_member){.id = id, .removed = true});
    }
}

static int apply(const struct etcd_entry *e, struct store_members *members, char **ret_error)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    const struct store_member *known;
    struct proto_conf_change change;
    struct proto_member m;

    if (e->type != ETCD_ENTRY_NORMAL) {
        int r = etcd_entry_conf_change(e, &change, &text, ret_error);

        if (r == 0 && store_members_check(members, &change) == OUT_OK)
            store_members_apply(members, &change);
        return r;
    }
    known = etcd_entry_attributes(e, &m, &text) ? store_members_find(members, m.id) : NULL;
    if (known != NULL && !known->removed) {
        m.is_learner = known->is_learner;
        m.peer_urls = buf_bytes(&known->peer_urls);
        store_members_set(members, &m);
    }
    return 0;
}

bool etcd_members_of_backup(const struct etcd_log *log, const struct bbolt *db)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    struct bbolt_bucket root = bbolt_root(db), members;
    struct bbolt_cursor c;
    struct bbolt_item item;
    struct proto_member m;
    bool promote;

    if (log->cluster_id == log->member_id + 1)
        return true; /* etcd 3.4 takes both from one counter; other IDs are hashes. */
    if (bbolt_bucket_find(&root, bytes_str(etcd_bucket_names[ETCD_MEMBERS]), &members) != 0)
        return false;
    bbolt_cursor_init(&c, &members);
    while (bbolt_cursor_next(&c, &item) == 1)
        if (etcd_member_read(item.value, &m, &promote, &text) &&
            bytes_eq(m.name, BYTES_LIT("etcdctl-v2-backup"))) /* the placeholder of 3.5 */
            return true;
    return false;
}

/* A backup does not list its own member. etcd adds it with this URL at a forced start. */
static int found_cluster(const struct etcd_members_args *args, struct store_members *members,
                         char **ret_error)
{
    if (!args->force_new_cluster) {
        *ret_error =
            xstrdup("it is a v2 backup, which has no members: start once with --force-new-cluster");
        return -EBADMSG;
    }
    store_members_fini(members);
    store_members_set(members,
                      &(struct proto_member){.id = args->log->member_id,
                                             .peer_urls = BYTES_LIT("http://localhost:2380")});
    return 0;
}

int etcd_members_read(const struct etcd_members_args *args, struct store_members *ret,
                      char **ret_error)
{
    const struct store_member *own;

    if (!add_snapshot(args, ret)) {
        *ret_error = xstrdup("the members in its newest snapshot cannot be read");
        return -EBADMSG;
    }
    for (uint64_t i = args->snapshot->index + 1; i <= args->index; i++) {
        const struct etcd_entry *e = etcd_log_find(args->log, i);
        int r = e != NULL ? apply(e, ret, ret_error) : 0;

        if (r != 0)
            return r;
    }
    add_removed(args, ret);
    own = store_members_find(ret, args->log->member_id);
    if (own != NULL && own->removed) {
        *ret_error = xstrdup(PROTO_REMOVAL_TAKEOVER_ERROR);
        return -EBADMSG;
    }
    if (own == NULL && etcd_members_of_backup(args->log, args->db) &&
        !changes_later(args, args->log->member_id, false))
        return found_cluster(args, ret, ret_error);
    return 0; /* A new member is not listed until it applies the entry that added it. */
}
