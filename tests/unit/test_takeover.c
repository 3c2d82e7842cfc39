/* What is read of an etcd's log, what becomes of its entries, and how its directory is replaced. */
#include <criterion/criterion.h>

#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/proto/entry.h"
#include "lib/util/buf.h"
#include "lib/util/hash/crc32c.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"
#include "lib/wire/wire.h"
#include "lib/etcd/txn_checks.h"
#include "restore/etcd_entry.h"
#include "restore/etcd_log.h"
#include "restore/etcd_members.h"
#include "restore/etcd_tree.h"
#include "restore/takeover_place.h"
#include "lib/util/fs/tree.h"
#include "lib/auth/auth_password.h"

/* ---- a log as etcd writes it ---- */

enum { METADATA = 1, ENTRY = 2, STATE = 3, CRC = 4 };

struct log_text {
    struct buf file;
    uint32_t crc;
};

static void put_record(struct log_text *l, unsigned int type, struct bytes data)
{
    CLEANUP(buf_fini) struct buf record = BUF_INIT;
    size_t padding;

    if (type != CRC)
        l->crc = crc32c(l->crc, data.data, data.len);
    pb_put_u64(&record, 1, type);
    pb_put_u64(&record, 2, l->crc);
    pb_put_bytes(&record, 3, data);
    padding = (8 - record.len % 8) % 8;
    for (unsigned int i = 0; i < 7; i++)
        buf_append_u8(&l->file, (uint8_t)(record.len >> (8 * i)));
    buf_append_u8(&l->file, (uint8_t)(padding != 0 ? 0x80 | padding : 0));
    buf_append_bytes(&l->file, buf_bytes(&record));
    for (size_t i = 0; i < padding; i++)
        buf_append_u8(&l->file, 0);
}

static void put_numbers(struct log_text *l, unsigned int type, uint64_t a, uint64_t b, uint64_t c)
{
    CLEANUP(buf_fini) struct buf data = BUF_INIT;

    pb_put_u64(&data, 1, a);
    pb_put_u64(&data, 2, b);
    pb_put_u64(&data, 3, c);
    put_record(l, type, buf_bytes(&data));
}

static void put_entry(struct log_text *l, uint64_t index, uint64_t term, struct bytes content)
{
    CLEANUP(buf_fini) struct buf data = BUF_INIT;

    pb_put_u64(&data, 2, term);
    pb_put_u64(&data, 3, index);
    pb_put_bytes(&data, 4, content);
    put_record(l, ENTRY, buf_bytes(&data));
}

static void begin(struct log_text *l)
{
    *l = (struct log_text){0};
    put_record(l, CRC, BYTES_EMPTY);
    put_numbers(l, METADATA, 0xa, 0xc, 0);
    for (uint64_t i = 1; i <= 5; i++)
        put_entry(l, i, 1, BYTES_LIT("content"));
    put_numbers(l, STATE, 1, 0xa, 4);
}

static void put_zeros(struct log_text *l, size_t count)
{
    memset(buf_reserve(&l->file, count), 0, count);
    l->file.len += count;
}

static int read_log(struct log_text *l, struct etcd_log *log, char **why)
{
    *log = (struct etcd_log){0};
    *why = NULL;
    return etcd_log_read(log, buf_bytes(&l->file), why);
}

Test(takeover, log_is_read)
{
    struct log_text l;
    struct etcd_log log;
    char *why;

    begin(&l);
    put_entry(&l, 4, 2, BYTES_LIT("instead")); /* takes the place of 4 and 5 */
    put_zeros(&l, 5000);
    cr_assert_eq(read_log(&l, &log, &why), 0, "%s", why);
    cr_expect_eq(log.member_id, 0xa);
    cr_expect_eq(log.cluster_id, 0xc);
    cr_expect_eq(log.vote, 0xa);
    cr_expect_eq(log.commit, 4);
    cr_expect_eq(log.count, 4);
    cr_expect_eq(log.torn_bytes, 0);
    cr_expect_eq(etcd_log_find(&log, 4)->term, 2);
    cr_expect(bytes_eq(etcd_log_find(&log, 4)->data, BYTES_LIT("instead")));
    cr_expect_null(etcd_log_find(&log, 5));
    cr_expect_null(etcd_log_find(&log, 0));
    etcd_log_close(&log);
    buf_fini(&l.file);
}

Test(takeover, a_last_record_that_was_torn_is_left_out)
{
    struct log_text l;
    struct etcd_log log;
    uint8_t content[3000];
    size_t at;
    char *why;

    memset(content, 'x', sizeof(content));
    begin(&l);
    at = l.file.len;
    put_entry(&l, 6, 1, bytes_of(content, sizeof(content)));
    memset(l.file.data + 1024, 0, 512); /* a sector of it never arrived */
    put_zeros(&l, 5000);
    cr_assert_eq(read_log(&l, &log, &why), 0, "%s", why);
    cr_expect_eq(log.count, 5);
    cr_expect_gt(log.torn_bytes, 3000);
    etcd_log_close(&log);

    l.file.len = at + 1500; /* the file ends there */
    cr_assert_eq(read_log(&l, &log, &why), 0, "%s", why);
    cr_expect_eq(log.count, 5);
    etcd_log_close(&log);
    buf_fini(&l.file);
}

static void flip(struct log_text *l)
{
    uint8_t *content = memmem(l->file.data, l->file.len, "content", 7);

    *content ^= 0x10;
}

static void skip_an_entry(struct log_text *l)
{
    put_entry(l, 7, 1, BYTES_EMPTY);
}

static void be_another(struct log_text *l)
{
    put_numbers(l, METADATA, 0xb, 0xc, 0);
}

static void go_on_behind_zeros(struct log_text *l)
{
    put_zeros(l, 64);
    put_entry(l, 6, 1, BYTES_EMPTY);
}

static void tear_the_middle(struct log_text *l)
{
    uint8_t content[3000];

    memset(content, 'x', sizeof(content));
    put_entry(l, 6, 1, bytes_of(content, sizeof(content)));
    memset(l->file.data + 1024, 0, 512);
    put_entry(l, 7, 1, BYTES_EMPTY);
}

static const struct {
    void (*harm)(struct log_text *l);
    const char *why;
} harms[] = {
    {flip, "checksum mismatch"},
    {skip_an_entry, "entries are missing"},
    {be_another, "of another member"},
    {go_on_behind_zeros, "there is more behind it"},
    {tear_the_middle, "there is more behind it"},
};

Test(takeover, damage_is_named)
{
    for (size_t i = 0; i < ARRAY_LEN(harms); i++) {
        struct log_text l;
        struct etcd_log log;
        char *why;

        begin(&l);
        harms[i].harm(&l);
        cr_assert_lt(read_log(&l, &log, &why), 0, "%s", harms[i].why);
        cr_expect(strstr(why, harms[i].why) != NULL && strstr(why, "offset") != NULL, "%s", why);
        free(why);
        etcd_log_close(&log);
        buf_fini(&l.file);
    }
}

/* ---- entries ---- */

static const struct etcd_v2_effect no_effect;

/* One request of a user, in field `number`. */
static struct proto_payload carried(uint32_t number, struct bytes request, struct buf *room)
{
    CLEANUP(buf_fini) struct buf header = BUF_INIT;
    CLEANUP(buf_fini) struct buf data = BUF_INIT;
    struct proto_payload payload;
    char *why = NULL;

    pb_put_u64(&header, 1, 77);
    pb_put_bytes(&header, 2, BYTES_LIT("alice"));
    pb_put_u64(&header, 3, 9);
    pb_put_message(&data, 100, buf_bytes(&header));
    pb_put_message(&data, number, request);
    cr_assert_eq(etcd_entry_carry(&(struct etcd_entry){.index = 1, .data = buf_bytes(&data)},
                                  &no_effect, (struct etcd_rules){.lease_ttl_min = 2}, room, &why),
                 0, "%s", why);
    cr_assert_eq(proto_payload_decode(buf_bytes(room), &payload), 0);
    return payload;
}

Test(takeover, a_request_says_who_asked)
{
    CLEANUP(buf_fini) struct buf room = BUF_INIT;
    struct proto_payload p = carried(4, BYTES_LIT("\x0a\x01k"), &room);
    struct proto_carried who;

    cr_expect_eq(p.kind, PROTO_KIND_PUT);
    cr_expect(bytes_eq(p.body, BYTES_LIT("\x0a\x01k")));
    cr_assert(proto_carried_read(&p, &who));
    cr_expect(bytes_eq(who.user, BYTES_LIT("alice")));
    cr_expect_eq(who.auth_revision, 9);
    p.origin_generation = 1; /* as every entry of a client of ours */
    cr_expect(!proto_carried_read(&p, &who));
}

Test(takeover, passwords_become_hashes)
{
    CLEANUP(buf_fini) struct buf room = BUF_INIT;
    CLEANUP(buf_fini) struct buf login = BUF_INIT;
    struct proto_payload p = carried(1100, BYTES_LIT("\x0a\x01u\x12\x06secret"), &room);
    struct pb_reader r = pb_reader(p.body);
    struct bytes hash = BYTES_EMPTY;
    struct pb_field f;

    cr_expect_eq(p.kind, PROTO_KIND_USER_ADD);
    while (pb_next(&r, &f))
        if (f.number == 4)
            hash = f.bytes;
    cr_expect(auth_password_matches(BYTES_LIT("secret"), hash));
    cr_expect_null(memmem(room.data, room.len, "secret", 6));
    p = carried(1012, BYTES_LIT("\x0a\x01u\x12\x06secret"), &login);
    cr_expect_eq(p.kind, PROTO_KIND_NOTHING);
    cr_expect_eq(p.body.len, 0);
}

/* etcd 3.4 hashes it like any other, and later releases store no hash. */
Test(takeover, an_empty_password_allows_a_login_only_where_it_did_in_etcd)
{
    static const struct etcd_entry change = {.data = BYTES_LIT("\xfa\x44\x03\x0a\x01u")};

    for (int is_later = 0; is_later < 2; is_later++) {
        CLEANUP(buf_fini) struct buf room = BUF_INIT;
        struct bytes hash = BYTES_EMPTY;
        struct proto_payload p;
        struct pb_reader r;
        struct pb_field f;
        char *why = NULL;

        cr_assert_eq(
            etcd_entry_carry(&change, &no_effect, etcd_rules_of(NULL, is_later, 1000), &room, &why),
            0);
        cr_assert_eq(proto_payload_decode(buf_bytes(&room), &p), 0);
        cr_assert_eq(p.kind, PROTO_KIND_USER_CHANGE_PASSWORD);
        for (r = pb_reader(p.body); pb_next(&r, &f);)
            if (f.number == 3)
                hash = f.bytes;
        cr_expect_eq(auth_password_matches(BYTES_EMPTY, hash), !is_later);
    }
}

Test(takeover, an_alarm_of_an_unknown_type_does_nothing)
{
    CLEANUP(buf_fini) struct buf known = BUF_INIT;
    CLEANUP(buf_fini) struct buf unknown = BUF_INIT;

    cr_expect_eq(carried(10, BYTES_LIT("\x08\x01\x18\x02"), &known).kind, PROTO_KIND_ALARM);
    cr_expect_eq(carried(10, BYTES_LIT("\x08\x01\x18\x03"), &unknown).kind, PROTO_KIND_NOTHING);
}

Test(takeover, a_lease_gets_the_minimum_ttl_of_the_election_timeout)
{
    CLEANUP(buf_fini) struct buf room = BUF_INIT;
    struct proto_lease_grant grant;
    struct proto_payload p;
    char *why = NULL;

    cr_assert_eq(
        etcd_entry_carry(&(struct etcd_entry){.data = BYTES_LIT("\x42\x04\x08\x01\x10\x07")},
                         &no_effect, (struct etcd_rules){.lease_ttl_min = 8}, &room, &why),
        0);
    cr_assert_eq(proto_payload_decode(buf_bytes(&room), &p), 0);
    cr_assert_eq(proto_lease_grant_decode(p.body, &grant), 0);
    cr_expect_eq(grant.ttl_min, 8);
}

/* etcd 3.6 publishes by a v3 request: {1301: {1: id, 2: {1: name, 2: client URLs}}}. */
Test(takeover, published_attributes_are_carried)
{
    CLEANUP(buf_fini) struct buf room = BUF_INIT;
    struct proto_payload p =
        carried(1301, BYTES_LIT("\x08\x07\x12\x09\x0a\x01n\x12\x01x\x12\x01y"), &room);
    struct wire_reader r = wire_reader(p.body);
    struct proto_member m;

    cr_assert_eq(p.kind, PROTO_KIND_MEMBER_ATTR);
    cr_assert_eq(proto_member_read(&r, &m), 0);
    cr_expect_eq(m.id, 7);
    cr_expect(bytes_eq(m.name, BYTES_LIT("n")));
    cr_expect(bytes_eq(m.client_urls, BYTES_LIT("x,y")));
}

Test(takeover, what_nobody_knows_is_refused)
{
    static const struct {
        struct bytes data;
        const char *why;
    } rows[] = {
        {BYTES_LIT("\x08\x01\xfa\x7f\x00"), "not of etcd 3.4 to 3.6"},
        {BYTES_LIT("\x22\x7f"), "not a request of etcd"},
        {BYTES_LIT("\x22\x00\x2a\x00"), "cannot be read"}, /* two at once */
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        CLEANUP(buf_fini) struct buf room = BUF_INIT;
        char *why = NULL;

        cr_assert_lt(etcd_entry_carry(&(struct etcd_entry){.index = 12, .data = rows[i].data},
                                      &no_effect, (struct etcd_rules){.lease_ttl_min = 2}, &room,
                                      &why),
                     0, "%s", rows[i].why);
        cr_expect(strstr(why, rows[i].why) != NULL && strstr(why, "entry 12") != NULL, "%s", why);
        free(why);
    }
}

/* {2: type, 3: id, 4: context} */
static int change_of(uint64_t type, const char *json, struct proto_conf_change *ret,
                     struct buf *text)
{
    CLEANUP(buf_fini) struct buf data = BUF_INIT;
    CLEANUP(freep) char *why = NULL;

    pb_put_u64(&data, 2, type);
    pb_put_u64(&data, 3, 0xf000000000000001);
    pb_put_bytes(&data, 4, bytes_str(json));
    return etcd_entry_conf_change(
        &(struct etcd_entry){.index = 1, .type = ETCD_ENTRY_CONF, .data = buf_bytes(&data)}, ret,
        text, &why);
}

Test(takeover, changes_of_the_members)
{
    static const char member[] =
        "{\"id\":17293822569102704641,\"peerURLs\":[\"http://b:2380\",\"http://a:2380\"],\"name\":\"n\"%s}";
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    CLEANUP(freep) char *plain = xasprintf(member, "");
    CLEANUP(freep) char *promoted = xasprintf(member, ",\"isPromote\":true");
    struct proto_conf_change c;

    cr_assert_eq(change_of(0, plain, &c, &text), 0);
    cr_expect_eq(c.op, PROTO_CONF_ADD_VOTER);
    cr_expect_eq(c.member.id, 0xf000000000000001);
    cr_expect(bytes_eq(c.member.peer_urls, BYTES_LIT("http://a:2380,http://b:2380")));
    cr_expect(bytes_eq(c.member.name, BYTES_LIT("n")));
    cr_assert_eq(change_of(0, promoted, &c, &text), 0);
    cr_expect_eq(c.op, PROTO_CONF_PROMOTE);
    cr_assert_eq(change_of(3, plain, &c, &text), 0);
    cr_expect_eq(c.op, PROTO_CONF_ADD_LEARNER);
    cr_assert_eq(change_of(1, "", &c, &text), 0);
    cr_expect_eq(c.op, PROTO_CONF_REMOVE);
    cr_expect_lt(change_of(0, "{", &c, &text), 0);
    cr_expect_lt(change_of(9, plain, &c, &text), 0);
}

/* ---- the tree of API 2 ---- */

enum { NOW_S = 1800000000 };
#define AT(seconds) ((int64_t)(NOW_S + (seconds)) * 1000000000)

/* One after the other, on the store of a snapshot at index 9 with the key /k and the directory /d. */
static const struct {
    const char *method, *path;
    int64_t ends_ns;
    uint64_t index; /* after it */
} writes[] = {
    {"PUT", "/1/d/x", AT(5), 10},
    {"PUT", "/1/d", 0, 10}, /* refused: it is a directory */
    {"POST", "/1/d", 0, 11},
    {"PUT", "/0/members/a/attributes", 0, 12},
    {"PUT", "/0/members/b/attributes", 0, 12}, /* nobody has that id */
    {"PUT", "/0/version", 0, 13},
    {"PUT", "/2/enabled", 0, 14},
    {"QGET", "/1/k", 0, 14},
    {"SYNC", "", AT(4), 14},
    {"SYNC", "", AT(6), 15},   /* /d/x ends */
    {"SYNC", "", AT(100), 16}, /* /k, which had a time in the snapshot */
    {"DELETE", "/1/nothing", 0, 16},
};

static const char snapshot[] =
    "{\"Root\":{\"Children\":{\"0\":{\"Children\":{\"members\":{\"Children\":{\"a\":{\"Children\":{"
    "\"raftAttributes\":{\"Value\":\"{\\\"peerURLs\\\":[\\\"http://a:1\\\"]}\",\"Children\":null}}}}}}},"
    "\"1\":{\"Children\":{\"k\":{\"CreatedIndex\":3,\"ModifiedIndex\":4,\"ExpireTime\":"
    "\"2027-01-15T09:01:00.5+01:00\",\"Value\":\"v\",\"Children\":null},\"d\":{\"CreatedIndex\":5,"
    "\"ModifiedIndex\":5,\"ExpireTime\":\"0001-01-01T00:00:00Z\",\"Children\":{}}}}}},\"CurrentIndex\":9}";

static const struct v2_node *node_at(const struct v2_store *s, const char *path)
{
    enum v2_error error;
    struct bytes cause;

    return v2_store_find(s, bytes_str(path), &error, &cause);
}

Test(takeover, the_tree_counts_as_etcd_does)
{
    struct v2_store keys;
    struct etcd_tree tree;
    char *why = NULL;

    v2_store_init(&keys);
    etcd_tree_init(&tree, &keys, AT(0));
    cr_assert_eq(etcd_tree_load(&tree, BYTES_LIT(snapshot), &why), 0, "%s", why);
    cr_expect_eq(keys.index, 9);
    cr_expect_eq(node_at(&keys, "/k")->expiry->expires_ns, AT(60) + 500000000);
    for (size_t i = 0; i < ARRAY_LEN(writes); i++) {
        CLEANUP(buf_fini) struct buf data = BUF_INIT;

        pb_put_u64(&data, 1, 7);
        pb_put_bytes(&data, 2, bytes_str(writes[i].method));
        pb_put_bytes(&data, 3, bytes_str(writes[i].path));
        pb_put_i64(&data, writes[i].method[0] == 'S' ? 15 : 9, writes[i].ends_ns);
        cr_assert_eq(etcd_tree_apply(
                         &tree, &(struct etcd_entry){.index = i, .data = buf_bytes(&data)}, &why),
                     0, "%s", why);
        cr_expect_eq(keys.index, writes[i].index, "%s %s: %lu", writes[i].method, writes[i].path,
                     (unsigned long)keys.index);
    }
    cr_expect_null(node_at(&keys, "/k"));
    cr_expect_null(node_at(&keys, "/d/x"));
    cr_expect_not_null(node_at(&keys, "/d/00000000000000000011"));
    etcd_tree_fini(&tree);
    v2_store_fini(&keys);
}

static void write_v2(struct etcd_tree *tree, const char *path, const char *value, bool must_exist)
{
    CLEANUP(buf_fini) struct buf data = BUF_INIT;
    char *why = NULL;

    pb_put_bytes(&data, 2, BYTES_LIT("PUT"));
    pb_put_bytes(&data, 3, bytes_str(path));
    pb_put_bytes(&data, 4, bytes_str(value));
    pb_put_bool(&data, 8, must_exist);
    cr_assert_eq(etcd_tree_apply(tree, &(struct etcd_entry){.data = buf_bytes(&data)}, &why), 0,
                 "%s", why);
}

Test(takeover, the_log_gives_what_a_snapshot_would_have)
{
    CLEANUP(buf_fini) struct buf other = BUF_INIT;
    CLEANUP(freep) char *why = NULL;
    struct v2_store keys;
    struct etcd_tree tree;

    v2_store_init(&keys);
    etcd_tree_init(&tree, &keys, AT(0));
    write_v2(&tree, "/1/d/\xff", "\xe2\x82!\xc3\xbc", false);
    cr_expect(bytes_eq(v2_node_value(node_at(&keys, "/d/\xef\xbf\xbd")),
                       BYTES_LIT("\xef\xbf\xbd\xef\xbf\xbd!\xc3\xbc")));
    write_v2(&tree, "/1/d", "", true);
    cr_expect_eq(keys.index, 2);
    tree.refuses_dir_update = true;
    write_v2(&tree, "/1/d", "", true);
    cr_expect_eq(keys.index, 2);
    write_v2(&tree, "/1/d/\xff", "again", false);
    pb_put_bytes(&other, 2, BYTES_LIT("DELETE"));
    pb_put_bytes(&other, 3, BYTES_LIT("/1/d/\xfe"));
    cr_assert_lt(etcd_tree_apply(&tree, &(struct etcd_entry){.data = buf_bytes(&other)}, &why), 0);
    cr_expect_not_null(strstr(why, "not UTF-8"));
    etcd_tree_fini(&tree);
    v2_store_fini(&keys);
}

/* ---- the directory ---- */

static void make(const char *dir, const char *path)
{
    CLEANUP(freep) char *full = xasprintf("%s/%s", dir, path);
    FILE *f;

    cr_assert_eq(tree_make_parents(full, 0700), 0);
    f = fopen(full, "w");
    cr_assert_not_null(f);
    fclose(f);
}

static bool is_there(const char *dir, const char *path)
{
    CLEANUP(freep) char *full = xasprintf("%s/%s", dir, path);

    return access(full, F_OK) == 0;
}

/* What a crash can leave; etcd's files are a/member/snap/db and a/w/1.wal, the new ones db and 2.wal. */
static const struct {
    const char *what;
    const char *files[5];
    bool is_begun_anew; /* the new member is built again first */
} crashes[] = {
    {"built", {"member/snap/db", "w/1.wal", "taking-over/member/db", "w/taking-over/2.wal"}, false},
    {"complete, and etcd's in its place",
     {"member/snap/db", "w/1.wal", "taken-over/member/db", "w/taking-over/2.wal"},
     true},
    {"etcd's member away", {"w/1.wal", "taken-over/member/db", "w/taking-over/2.wal"}, false},
    {"etcd's log away too", {"taken-over/member/db", "w/taken-over/2.wal"}, false},
    {"a part of the new member in its place",
     {"w/2.wal", "member/db", "member/wal/1.wal", "taken-over/member/wal/2.wal"},
     false},
    {"the new log in its place", {"w/2.wal", "taken-over/member/db"}, false},
    {"all in its place", {"w/2.wal", "member/db", "taken-over/x"}, false},
};

Test(takeover, a_crash_is_gone_on_from)
{
    for (size_t i = 0; i < ARRAY_LEN(crashes); i++) {
        char dir[] = "/tmp/test_takeover_XXXXXX";
        CLEANUP(freep) char *why = NULL;
        CLEANUP(freep) char *wal = NULL;
        struct takeover_place p;

        cr_assert_not_null(mkdtemp(dir));
        wal = xasprintf("%s/w", dir);
        for (size_t f = 0; f < ARRAY_LEN(crashes[i].files) && crashes[i].files[f] != NULL; f++)
            make(dir, crashes[i].files[f]);
        if (strstr(crashes[i].what, "all in") != NULL) {
            CLEANUP(freep) char *x = xasprintf("%s/taken-over/x", dir);

            unlink(x); /* the directory was to be empty */
        }
        make(dir, "etcd-3.5.9-1.tar.gz");
        if (!is_there(dir, "member/snap/db"))
            make(dir, "etcd-20260101-000000/member/snap/db");
        takeover_place_init(&p, dir, wal);
        cr_expect_eq(takeover_place_has_etcd(&p), is_there(dir, "member/snap/db"));
        if (crashes[i].is_begun_anew) {
            tree_remove(p.complete);
            make(dir, "taking-over/member/db");
        }
        cr_assert_eq(takeover_place_exchange(&p, &why), 0, "%s: %s", crashes[i].what, why);
        cr_expect(is_there(dir, "member/db") && is_there(dir, "w/2.wal"), "%s", crashes[i].what);
        cr_expect(!is_there(dir, "taken-over") && !is_there(dir, "taking-over") &&
                      !is_there(dir, "w/taking-over") && !is_there(dir, "w/taken-over") &&
                      !is_there(dir, "w/1.wal"),
                  "%s", crashes[i].what);
        if (*p.kept != '\0')
            cr_expect(is_there(p.kept, "member/snap/db"), "%s", crashes[i].what);
        if (*p.kept_wal != '\0')
            cr_expect(is_there(p.kept_wal, "1.wal"), "%s", crashes[i].what);
        takeover_place_fini(&p);
        tree_remove(dir);
    }
}

Test(takeover, a_crash_is_not_gone_on_from_without_the_new_log)
{
    char dir[] = "/tmp/test_takeover_XXXXXX";
    CLEANUP(freep) char *why = NULL;
    struct takeover_place p;

    cr_assert_not_null(mkdtemp(dir));
    make(dir, "taken-over/member/db");
    make(dir, "w/taking-over/2.wal");
    takeover_place_init(&p, dir, "");
    cr_assert_lt(takeover_place_exchange(&p, &why), 0);
    cr_expect_not_null(strstr(why, "wal-dir"), "%s", why);
    cr_expect(is_there(dir, "taken-over/member/db"));
    takeover_place_fini(&p);
    tree_remove(dir);
}

Test(takeover, only_releases_before_a_fix_omit_its_txn_check)
{
    static const struct {
        const char *version;
        uint64_t omitted;
    } rows[] = {
        {"3.4.41", TXN_CHECK_NESTED | TXN_CHECK_PUT_OPTIONS},
        {"3.4.42", TXN_CHECK_PUT_OPTIONS},
        {"3.5.29", TXN_CHECK_PUT_OPTIONS},
        {"3.5.30", 0},
        {"3.6.0-rc.1", TXN_CHECK_NESTED | TXN_CHECK_PUT_OPTIONS},
        {"3.6.11", 0},
        {"3.7.0", 0},
        {"3.40.1", 0},
        {"", 0},
        {NULL, 0},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct etcd_rules rules = etcd_rules_of(rows[i].version, false, 1000);

        cr_expect_eq(etcd_omitted_txn_checks(&rules), rows[i].omitted, "%s", rows[i].version);
    }
}
