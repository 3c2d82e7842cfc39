/* The store of API 2: etcd's documented examples word for word, its errors, history and waits, and
 * random writes whose state must survive being written, replayed and loaded. */
#include <criterion/criterion.h>

#include <stdlib.h>
#include "lib/util/prng.h"
#include "lib/util/xmalloc.h"
#include "stored/lease_table/lease_table.h"
#include "stored/lease_table/v2_lease.h"
#include "stored/v2/v2_list.h"
#include "stored/v2/v2_state.h"
#include "stored/v2/v2_waits.h"

#define NOW_NS INT64_C(1790000000000000000)

struct fixture {
    struct v2_store store;
    struct lease_table leases;
    struct buf answer;
    struct proto_v2_head head;
};

static void setup(struct fixture *f)
{
    memset(f, 0, sizeof(*f));
    lease_table_init(&f->leases);
    v2_store_init(&f->store);
    v2_store_attach_leases(&f->store, &f->leases);
}

static void teardown(struct fixture *f)
{
    v2_store_fini(&f->store);
    lease_table_fini(&f->leases);
    buf_fini(&f->answer);
}

static const char *take_answer(struct fixture *f)
{
    struct bytes body = buf_bytes(&f->answer);

    cr_assert_eq(proto_v2_head_decode(&body, &f->head), 0);
    buf_append_u8(&f->answer, 0);
    return (const char *)f->answer.data + PROTO_V2_HEAD_BYTES;
}

static const char *write_one(struct fixture *f, struct proto_v2_write m)
{
    if (m.now_ns == 0)
        m.now_ns = NOW_NS;
    buf_clear(&f->answer);
    v2_store_write(&f->store, &m, (struct v2_raft){70, 2}, &f->answer);
    return take_answer(f);
}

#define WRITE(f, o, p, v, ...)                                                                     \
    write_one(f,                                                                                   \
              (struct proto_v2_write){                                                             \
                  .op = PROTO_V2_##o, .path = BYTES_LIT(p), .value = BYTES_LIT(v), __VA_ARGS__})

static const char *get(struct fixture *f, const char *path, bool recursive)
{
    struct proto_v2_get m = {recursive ? PROTO_V2_GET_RECURSIVE : 0, bytes_str(path)};
    struct v2_list list;

    buf_clear(&f->answer);
    if (v2_list_begin(&list, &f->store, &m, (struct v2_raft){70, 2}, NOW_NS, &f->answer))
        while (v2_list_next(&list, 1, &f->answer)) {
        }
    v2_list_fini(&list);
    return take_answer(f);
}

#define SAYS(call, wanted) cr_assert_str_eq(call, wanted "\n")

Test(v2_store, answers_etcds_examples)
{
    struct fixture f;

    setup(&f);
    SAYS(get(&f, "/", false), "{\"action\":\"get\",\"node\":{\"dir\":true}}");
    SAYS(WRITE(&f, SET, "/message", "Hello world"),
         "{\"action\":\"set\",\"node\":{\"key\":\"/message\",\"value\":\"Hello world\","
         "\"modifiedIndex\":4,\"createdIndex\":4}}");
    cr_assert_eq(f.head.status, 201);
    cr_assert_eq(f.head.index, 4);
    cr_assert_eq(f.head.raft_index, 70);
    SAYS(WRITE(&f, SET, "/message", "Hello etcd"),
         "{\"action\":\"set\",\"node\":{\"key\":\"/message\",\"value\":\"Hello etcd\","
         "\"modifiedIndex\":5,\"createdIndex\":5},\"prevNode\":{\"key\":\"/message\","
         "\"value\":\"Hello world\",\"modifiedIndex\":4,\"createdIndex\":4}}");
    cr_assert_eq(f.head.status, 200);
    SAYS(WRITE(&f, DELETE, "/message", ""),
         "{\"action\":\"delete\",\"node\":{\"key\":\"/message\",\"modifiedIndex\":6,"
         "\"createdIndex\":5},\"prevNode\":{\"key\":\"/message\",\"value\":\"Hello etcd\","
         "\"modifiedIndex\":5,\"createdIndex\":5}}");
    SAYS(get(&f, "/message", false), "{\"errorCode\":100,\"message\":\"Key not found\","
                                     "\"cause\":\"/message\",\"index\":6}");
    cr_assert_eq(f.head.status, 404);
    cr_assert_eq(f.head.raft_index, 0);
    SAYS(WRITE(&f, SET, "/foo", "bar", .flags = PROTO_V2_TTL, .ttl_s = 5,
               .now_ns = INT64_C(1795216424768749275)),
         "{\"action\":\"set\",\"node\":{\"key\":\"/foo\",\"value\":\"bar\","
         "\"expiration\":\"2026-11-20T23:13:49.768749275Z\",\"ttl\":5,"
         "\"modifiedIndex\":7,\"createdIndex\":7}}");
    SAYS(WRITE(&f, UPDATE, "/foo", "bar", .now_ns = INT64_C(1795216428000000000)),
         "{\"action\":\"update\",\"node\":{\"key\":\"/foo\",\"value\":\"bar\","
         "\"modifiedIndex\":8,\"createdIndex\":7},\"prevNode\":{\"key\":\"/foo\","
         "\"value\":\"bar\",\"expiration\":\"2026-11-20T23:13:49.768749275Z\",\"ttl\":2,"
         "\"modifiedIndex\":7,\"createdIndex\":7}}");
    SAYS(WRITE(&f, CREATE_IN_ORDER, "/queue", "Job1"),
         "{\"action\":\"create\",\"node\":{\"key\":\"/queue/00000000000000000009\","
         "\"value\":\"Job1\",\"modifiedIndex\":9,\"createdIndex\":9}}");
    SAYS(WRITE(&f, CREATE_IN_ORDER, "/queue", "Job2", .flags = PROTO_V2_NO_VALUE),
         "{\"action\":\"create\"}");
    cr_assert_eq(f.head.status, 201);
    WRITE(&f, SET, "/_hidden", "x");
    SAYS(get(&f, "/", false),
         "{\"action\":\"get\",\"node\":{\"dir\":true,\"nodes\":[{\"key\":\"/foo\",\"value\":"
         "\"bar\",\"modifiedIndex\":8,\"createdIndex\":7},{\"key\":\"/queue\",\"dir\":true,"
         "\"modifiedIndex\":9,\"createdIndex\":9}]}}");
    SAYS(get(&f, "/queue", true),
         "{\"action\":\"get\",\"node\":{\"key\":\"/queue\",\"dir\":true,\"nodes\":["
         "{\"key\":\"/queue/00000000000000000009\",\"value\":\"Job1\",\"modifiedIndex\":9,"
         "\"createdIndex\":9},{\"key\":\"/queue/00000000000000000010\",\"value\":\"Job2\","
         "\"modifiedIndex\":10,\"createdIndex\":10}],\"modifiedIndex\":9,\"createdIndex\":9}}");
    SAYS(WRITE(&f, DELETE, "/queue", "", .flags = PROTO_V2_RECURSIVE),
         "{\"action\":\"delete\",\"node\":{\"key\":\"/queue\",\"dir\":true,\"modifiedIndex\":12,"
         "\"createdIndex\":9},\"prevNode\":{\"key\":\"/queue\",\"dir\":true,"
         "\"modifiedIndex\":9,\"createdIndex\":9}}");
    teardown(&f);
}

Test(v2_store, refuses_as_etcd_does)
{
    struct fixture f;

    setup(&f);
    WRITE(&f, SET, "/f", "one");
    WRITE(&f, SET, "/d/x", "1");
#define REFUSES(call, code, text, why)                                                             \
    SAYS(call, "{\"errorCode\":" #code ",\"message\":\"" text "\",\"cause\":\"" why "\","          \
               "\"index\":5}")
    REFUSES(get(&f, "/a/x", false), 100, "Key not found", "/a");
    REFUSES(get(&f, "/f/x/y", false), 104, "Not a directory", "/f");
    REFUSES(WRITE(&f, SET, "/", "x"), 107, "Root is read only", "/");
    REFUSES(WRITE(&f, SET, "/d", "x"), 102, "Not a file", "/d");
    REFUSES(WRITE(&f, SET, "/f/x", "x"), 104, "Not a directory", "/f");
    REFUSES(WRITE(&f, SET, "/gone", "", .flags = PROTO_V2_REFRESH | PROTO_V2_TTL, .ttl_s = 9), 100,
            "Key not found", "/gone");
    REFUSES(WRITE(&f, CREATE, "/f", "x"), 105, "Key already exists", "/f");
    REFUSES(WRITE(&f, CREATE_IN_ORDER, "/f", "x"), 104, "Not a directory", "/f");
    REFUSES(WRITE(&f, UPDATE, "/gone", "x"), 100, "Key not found", "/gone");
    REFUSES(WRITE(&f, UPDATE, "/d", "x"), 102, "Not a file", "/d");
    REFUSES(WRITE(&f, COMPARE_AND_SWAP, "/d", "x", .prev_index = 5), 102, "Not a file", "/d");
    REFUSES(WRITE(&f, COMPARE_AND_SWAP, "/f", "x", .prev_value = BYTES_LIT("two")), 101,
            "Compare failed", "[two != one]");
    REFUSES(WRITE(&f, COMPARE_AND_SWAP, "/f", "x", .prev_index = 9), 101, "Compare failed",
            "[9 != 4]");
    REFUSES(
        WRITE(&f, COMPARE_AND_DELETE, "/f", "", .prev_value = BYTES_LIT("two"), .prev_index = 9),
        101, "Compare failed", "[two != one] [9 != 4]");
    REFUSES(WRITE(&f, DELETE, "/d", ""), 102, "Not a file", "/d");
    REFUSES(WRITE(&f, DELETE, "/d", "", .flags = PROTO_V2_DIR), 108, "Directory not empty", "/d");
    REFUSES(WRITE(&f, DELETE, "/", "", .flags = PROTO_V2_RECURSIVE), 107, "Root is read only", "/");
    teardown(&f);
}

Test(v2_store, escapes_as_go_does)
{
    struct fixture f;

    setup(&f);
    SAYS(WRITE(&f, SET, "/a&b", "<\x01\n\r\t\"\\\x7f\xff\xe2\x80\xa8\xc3\xa4>"),
         "{\"action\":\"set\",\"node\":{\"key\":\"/a\\u0026b\",\"value\":\"\\u003c\\u0001\\n\\r\\t"
         "\\\"\\\\\x7f\\ufffd\\u2028\xc3\xa4\\u003e\",\"modifiedIndex\":4,\"createdIndex\":4}}");
    teardown(&f);
}

/* ---- leases ---- */

Test(v2_store, a_ttl_is_a_lease_that_ends_with_its_node)
{
    struct fixture f;
    struct lease *l;
    int64_t id;

    setup(&f);
    WRITE(&f, SET, "/d", "", .flags = PROTO_V2_TTL | PROTO_V2_DIR, .ttl_s = 9);
    id = v2_lease_id(4);
    cr_assert(v2_lease_is(id));
    WRITE(&f, SET, "/d/a", "1", .flags = PROTO_V2_TTL, .ttl_s = 0);
    WRITE(&f, SET, "/d/b/c", "2", .flags = PROTO_V2_TTL, .ttl_s = 5);
    WRITE(&f, SET, "/d/b/c", "3", .flags = PROTO_V2_TTL, .ttl_s = 6);
    cr_assert_eq(lease_table_count(&f.leases), 3);
    l = lease_table_find(&f.leases, id);
    cr_assert_eq(l->ttl, 9);
    cr_assert_eq(l->keys.count, 1);
    v2_store_expire(&f.store, BYTES_LIT("/d"), v2_lease_id(5)); /* another one's */
    cr_assert_eq(f.store.index, 7);
    v2_store_expire(&f.store, BYTES_LIT("/d"), id);
    cr_assert_eq(f.store.index, 8, "a directory goes as one event");
    cr_assert_eq(lease_table_count(&f.leases), 0);
    cr_assert_eq(f.store.root->children.count, 0);
    cr_assert_eq(v2_store_bytes(&f.store), 0);
    teardown(&f);
}

Test(v2_store, a_refresh_changes_the_end_alone_and_tells_nobody)
{
    struct fixture f;

    setup(&f);
    WRITE(&f, SET, "/a", "1", .flags = PROTO_V2_TTL, .ttl_s = 9);
    SAYS(WRITE(&f, UPDATE, "/a", "", .flags = PROTO_V2_TTL | PROTO_V2_REFRESH, .ttl_s = 20,
               .now_ns = INT64_C(1795216420000000000)),
         "{\"action\":\"update\",\"node\":{\"key\":\"/a\",\"value\":\"1\","
         "\"expiration\":\"2026-11-20T23:14:00Z\",\"ttl\":20,\"modifiedIndex\":5,"
         "\"createdIndex\":4},\"prevNode\":{\"key\":\"/a\",\"value\":\"1\","
         "\"expiration\":\"2026-09-21T14:13:29Z\",\"ttl\":-5216411,\"modifiedIndex\":4,"
         "\"createdIndex\":4}}");
    cr_assert_null(v2_history_find(&f.store.history, BYTES_LIT("/a"), false, 5));
    cr_assert_eq(lease_table_count(&f.leases), 1);
    teardown(&f);
}

/* ---- events ---- */

static void count_event(void *user, const struct v2_wait *wait, const struct v2_event *e)
{
    ((unsigned int *)user)[wait->id]++;
}

static void tell(void *user, const struct v2_event *e)
{
    struct v2_waits **waits = user;

    v2_waits_tell(waits[0], e, count_event, waits[1]);
}

Test(v2_store, waits_hear_of_what_concerns_them)
{
    static const struct {
        const char *path;
        bool recursive, is_stream;
        unsigned int wanted;
    } rows[] = {
        {"/a/b", false, false, 1},   {"/a/b", false, true, 4},
        {"/a", false, true, 1},      {"/a", true, true, 4},
        {"/", true, true, 4},        {"/", false, true, 0},
        {"/a/_h", true, true, 2},    {"/ab", true, true, 0},
        {"/a/b/c", true, true, 0}, /* nothing was there */
        {"/a/_h/x", false, true, 2},
    };
    struct fixture f;
    struct v2_waits waits;
    unsigned int heard[ARRAY_LEN(rows)] = {0};
    void *user[] = {&waits, heard};

    setup(&f);
    v2_waits_init(&waits);
    f.store.on_event = tell;
    f.store.on_event_user = user;
    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct v2_wait *wait = v2_waits_add(&waits, i, bytes_str(rows[i].path));

        wait->recursive = rows[i].recursive;
        wait->is_stream = rows[i].is_stream;
    }
    WRITE(&f, SET, "/a/b", "1");
    WRITE(&f, SET, "/a/_h/x", "1");
    WRITE(&f, DELETE, "/a/b", "");
    WRITE(&f, SET, "/a/b", "", .flags = PROTO_V2_DIR);
    WRITE(&f, DELETE, "/a", "", .flags = PROTO_V2_RECURSIVE);
    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        cr_expect_eq(heard[i], rows[i].wanted, "%s: %u", rows[i].path, heard[i]);
        v2_waits_end(&waits, i);
    }
    cr_assert(list_empty(&waits.all));
    cr_assert_eq(waits.by_path.count, 0);
    v2_waits_fini(&waits);
    teardown(&f);
}

Test(v2_store, remembers_the_newest_thousand_events)
{
    struct fixture f;

    setup(&f);
    cr_assert_eq(v2_history_oldest(&f.store.history), 1);
    for (int i = 0; i < 1001; i++)
        WRITE(&f, SET, "/a", "1");
    cr_assert_eq(v2_history_oldest(&f.store.history), 5);
    cr_assert_eq(v2_history_find(&f.store.history, BYTES_LIT("/a"), false, 7)->index, 7);
    cr_assert_null(v2_history_find(&f.store.history, BYTES_LIT("/b"), false, 7));
    teardown(&f);
}

/* ---- the state ---- */

static void dump(struct v2_store *s, struct buf *out)
{
    struct v2_state w;

    v2_state_begin(&w, s);
    v2_state_head(&w, out);
    while (v2_state_next(&w, 100, out)) {
    }
    v2_state_fini(&w);
}

static void load(struct v2_store *s, struct v2_store *from)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    struct v2_loader *l;
    struct v2_state w;

    v2_store_init(s);
    l = v2_loader_new(s);
    v2_state_begin(&w, from);
    v2_state_head(&w, &b);
    cr_assert_eq(v2_loader_head(l, buf_bytes(&b)), 0);
    for (buf_clear(&b); v2_state_next(&w, 300, &b); buf_clear(&b))
        cr_assert_eq(v2_loader_part(l, buf_bytes(&b)), 0);
    cr_assert(v2_loader_is_done(l));
    v2_loader_free(l);
    v2_state_fini(&w);
}

static void random_auth_change(struct fixture *f, struct prng *r)
{
    static const char *const names[] = {"ann", "bob", "root", "cat"};
    CLEANUP(buf_fini) struct buf list = BUF_INIT;
    struct proto_v2_auth_change m = {.op = (enum proto_v2_auth_op)(1 + prng_below(r, 6)),
                                     .name = bytes_str(names[prng_below(r, ARRAY_LEN(names))]),
                                     .password = bytes_str(names[prng_below(r, 4)])};
    struct bytes *lists[] = {m.set, m.grant, m.revoke};

    proto_v2_names_begin(&list);
    for (uint64_t i = prng_below(r, 4); i > 0; i--)
        proto_v2_names_add(&list, bytes_str(names[prng_below(r, ARRAY_LEN(names))]));
    lists[prng_below(r, ARRAY_LEN(lists))][prng_below(r, 2)] = buf_bytes(&list);
    buf_clear(&f->answer);
    v2_store_change_auth(&f->store, &m, &f->answer);
}

static void random_write(struct fixture *f, struct prng *r)
{
    static const char *const names[] = {"a", "b", "_c", "dd", "e&"};
    char path[64] = "";
    uint64_t depth = 1 + prng_below(r, 4);
    struct proto_v2_write m = {.op = (enum proto_v2_op)(1 + prng_below(r, 7)),
                               .flags = (uint8_t)prng_below(r, PROTO_V2_WRITE_FLAGS + 1),
                               .now_ns = NOW_NS,
                               .ttl_s = prng_below(r, 100),
                               .prev_index = prng_below(r, 3) == 0 ? f->store.index : 0};

    for (uint64_t i = 0; i < depth; i++) {
        strcat(path, "/");
        strcat(path, names[prng_below(r, ARRAY_LEN(names))]);
    }
    m.path = bytes_str(path);
    m.value = bytes_str(names[prng_below(r, ARRAY_LEN(names))]);
    buf_clear(&f->answer);
    v2_store_write(&f->store, &m, (struct v2_raft){1, 1}, &f->answer);
}

static void check_sums(const struct v2_node *dir)
{
    struct v2_children sums = {0};
    struct v2_map_iter it;
    const struct v2_node *n;

    for (v2_map_first(&dir->children.map, &it); (n = v2_map_iter_next(&it)) != NULL;) {
        sums.count++;
        sums.bytes += v2_node_bytes(n);
        sums.timed += n->expiry != NULL;
        if (!n->is_dir)
            continue;
        check_sums(n);
        sums.count += n->children.count;
        sums.bytes += n->children.bytes;
        sums.timed += n->children.timed;
    }
    cr_assert_eq(sums.count, dir->children.count);
    cr_assert_eq(sums.bytes, dir->children.bytes);
    cr_assert_eq(sums.timed, dir->children.timed);
}

Test(v2_store, is_the_same_after_replay_and_load)
{
    struct fixture f;
    struct v2_store replayed, loaded;
    struct prng r;

    setup(&f);
    v2_store_init(&replayed);
    prng_init(&r, 42);
    for (int i = 0; i < 20000; i++) {
        if (prng_below(&r, 10) == 0)
            random_auth_change(&f, &r);
        else
            random_write(&f, &r);
        if (prng_below(&r, 50) != 0)
            continue;
        cr_assert_eq(v2_store_replay(&replayed, buf_bytes(&f.store.ops)), 0);
        buf_clear(&f.store.ops);
    }
    cr_assert_eq(v2_store_replay(&replayed, buf_bytes(&f.store.ops)), 0);
    check_sums(f.store.root);
    cr_assert_eq(f.store.root->children.timed, lease_table_count(&f.leases));
    load(&loaded, &f.store);
    {
        CLEANUP(buf_fini) struct buf a = BUF_INIT;
        CLEANUP(buf_fini) struct buf b = BUF_INIT;
        CLEANUP(buf_fini) struct buf c = BUF_INIT;

        dump(&f.store, &a);
        dump(&replayed, &b);
        dump(&loaded, &c);
        cr_assert(bytes_eq(buf_bytes(&a), buf_bytes(&b)));
        cr_assert(bytes_eq(buf_bytes(&a), buf_bytes(&c)));
        check_sums(loaded.root);
    }
    v2_store_fini(&replayed);
    v2_store_fini(&loaded);
    teardown(&f);
}

Test(v2_store, is_written_and_listed_as_of_one_moment)
{
    CLEANUP(buf_fini) struct buf then = BUF_INIT;
    CLEANUP(buf_fini) struct buf slowly = BUF_INIT;
    CLEANUP(buf_fini) struct buf listed = BUF_INIT;
    struct proto_v2_get all = {PROTO_V2_GET_RECURSIVE, BYTES_LIT("/")};
    struct fixture f;
    struct v2_state w;
    struct v2_list list;
    struct prng r;
    char *before;

    setup(&f);
    prng_init(&r, 43);
    for (int i = 0; i < 5000; i++)
        random_write(&f, &r);
    dump(&f.store, &then);
    before = xstrdup(get(&f, "/", true));
    v2_state_begin(&w, &f.store);
    v2_state_head(&w, &slowly);
    cr_assert(v2_list_begin(&list, &f.store, &all, (struct v2_raft){70, 2}, NOW_NS, &listed));
    for (bool more = true; more;) {
        more = v2_state_next(&w, 10, &slowly);
        more = v2_list_next(&list, 10, &listed) || more;
        random_write(&f, &r);
        if (w.nodes_done && list.walk.depth == 0)
            break;
    }
    while (v2_state_next(&w, 1000, &slowly)) {
    }
    buf_append_u8(&listed, 0);
    cr_assert(bytes_eq(buf_bytes(&then), buf_bytes(&slowly)));
    cr_assert(strncmp((char *)listed.data + PROTO_V2_HEAD_BYTES, before, strlen(before) - 2) == 0);
    free(before);
    v2_state_fini(&w);
    v2_list_fini(&list);
    teardown(&f);
}
