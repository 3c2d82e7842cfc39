/* The decoders in admin/json, with the messages that earlier and later releases may send. */
#include <criterion/criterion.h>
#include <stdlib.h>

#include "admin/json/archive_messages.h"
#include "admin/json/etcd_messages.h"
#include "admin/json/trustd_messages.h"
#include "lib/util/xmalloc.h"

static struct arena pool;

static void tear_down(void)
{
    arena_fini(&pool);
}

TestSuite(admin_json, .fini = tear_down);

/* The text has single quotes in place of double ones. */
static json_t *parse(const char *text)
{
    CLEANUP(freep) char *copy = xstrdup(text);
    json_t *json;

    for (char *c = copy; (c = strchr(c, '\'')) != NULL;)
        *c = '"';
    json = json_loads(copy, JSON_DECODE_ANY, NULL);
    cr_assert_not_null(json, "%s", text);
    return json;
}

/* Takes `json`. */
static void expect_json(json_t *json, const char *text)
{
    json_auto_t *actual = json, *expected = parse(text);

    cr_assert(json_equal(actual, expected), "%s", json_dumps(actual, JSON_ENCODE_ANY));
}

/* The JSON is freed on return, so every test also shows that the result borrows nothing from it. */
static struct overview overview_of(const char *text)
{
    json_auto_t *json = parse(text);

    return overview_decode(&pool, json);
}

Test(admin_json, removal_that_is_not_reported_is_not_complete)
{
    struct removal missing = overview_of("{}").removal;
    struct removal complete = overview_of("{'incomplete_removal': null}").removal;

    cr_assert_eq(missing.state, REMOVAL_UNKNOWN);
    cr_assert_null(removal_encode(&missing));
    cr_assert_eq(overview_of("{'incomplete_removal': false}").removal.state, REMOVAL_UNKNOWN);
    cr_assert_eq(complete.state, REMOVAL_COMPLETE);
    expect_json(removal_encode(&complete), "null");
}

Test(admin_json, unrevoked_member_makes_a_removal_incomplete)
{
    struct removal complete = overview_of("{'incomplete_removal': null}").removal;
    struct removal incomplete =
        overview_of("{'incomplete_removal': {'members': ['a'], 'unrevoked': [], 'hosts': ['h'], "
                    "'clients': ['c'], 'ca_trusted': false, 'later': 1}}")
            .removal;

    removal_add_unrevoked(&pool, &complete, "a");
    expect_json(removal_encode(&complete), "{'members': ['a'], 'unrevoked': ['a'], 'hosts': [], "
                                           "'clients': [], 'ca_trusted': true}");
    removal_add_unrevoked(&pool, &incomplete, "a");
    removal_add_unrevoked(&pool, &incomplete, "b");
    expect_json(removal_encode(&incomplete),
                "{'members': ['a', 'b'], 'unrevoked': ['a', 'b'], 'hosts': ['h'], "
                "'clients': ['c'], 'ca_trusted': false, 'later': 1}");
}

Test(admin_json, output_keeps_the_fields_of_a_later_release)
{
    struct overview o = overview_of("{'hosts': [{'name': 'a', 'keeper': true, 'later': [1]}], "
                                    "'authority': {'generation': 2, 'later': null}}");

    cr_assert(holder_named(&o.hosts, "a")->is_ca_host);
    cr_assert_eq(o.ca.generation, 2);
    expect_json(verbatim_encode(o.hosts_verbatim), "[{'name': 'a', 'keeper': true, 'later': [1]}]");
    expect_json(verbatim_encode(o.ca.verbatim), "{'generation': 2, 'later': null}");
    cr_assert_null(verbatim_encode(overview_of("{}").hosts_verbatim));
}

Test(admin_json, mistyped_and_missing_values_are_empty_and_match_nothing)
{
    struct overview o = overview_of("{'hosts': [{'name': 7, 'keeper': 'true', 'expires': '9'}], "
                                    "'clients': {}, 'silent': [null], 'secured': 1}");
    struct archive_fetch fetch = archive_fetch_decode(&pool, NULL);

    cr_assert_eq(o.hosts.count, 1);
    cr_assert_str_eq(o.hosts.items[0].name, "");
    cr_assert_str_eq(o.hosts.items[0].address, "");
    cr_assert(!o.hosts.items[0].is_ca_host && !o.is_secured);
    cr_assert_eq(o.hosts.items[0].expires, 0);
    cr_assert_eq(o.clients.count, 0);
    cr_assert_str_eq(o.silent.items[0], "");
    cr_assert_null(holder_named(&o.hosts, ""));
    cr_assert_null(holder_at(&o.hosts, ""));
    cr_assert_str_eq(fetch.timeline, "");
    cr_assert_null(fetch.verbatim);
}

Test(admin_json, only_an_explicit_false_means_no_majority)
{
    json_auto_t *missing = parse("{}"), *lacking = parse("{'has_majority': false}");

    cr_assert_not(trustd_reach_decode(&pool, missing).lacks_majority);
    cr_assert(trustd_reach_decode(&pool, lacking).lacks_majority);
}

Test(admin_json, ids_keep_all_64_bits)
{
    const uint64_t id = UINT64_C(0xfffffffffffffffe);
    json_auto_t *of_trustd = parse("{'cluster_id': '10', 'members': [{'id': 'fffffffffffffffe'}]}");
    json_auto_t *of_etcd =
        parse("{'header': {'cluster_id': '16'}, 'members': [{'ID': '18446744073709551614'}]}");
    struct raft_members raft = raft_members_decode(&pool, of_trustd);
    struct etcd_members etcd = etcd_member_list_decode(&pool, of_etcd);
    struct etcd_member stored = etcd_member_parse(
        &pool, BYTES_LIT("{\"id\": 18446744073709551614, \"peerURLs\": [\"http://a:2380\"]}"));

    cr_assert(raft.items[0].id == id && raft.cluster_id == 16);
    cr_assert(etcd.items[0].id == id && etcd.cluster_id == 16);
    cr_assert_str_eq(stored.peer_urls.items[0], "http://a:2380");
    expect_json(etcd_member_remove_encode(id), "{'ID': '18446744073709551614'}");
    expect_json(etcd_alarm_request_encode(ALARM_DEACTIVATE, (struct etcd_alarm){7, id}),
                "{'action': 2, 'alarm': 7, 'memberID': '18446744073709551614'}");
}

Test(admin_json, requests_have_the_fields_that_trustd_reads)
{
    json_auto_t *settings = parse("{'location': '/b'}");

    expect_json(token_create_encode(TRUST_STANDBY, 60, 0), "{'role': 'standby', 'ttl_s': 60}");
    expect_json(token_create_encode(TRUST_PROXY, 60, 2),
                "{'role': 'proxy', 'ttl_s': 60, 'uses': 2}");
    expect_json(add_learner_encode(true, false), "{'replace': true, 'check_absent': false}");
    expect_json(leave_encode("a", false, true),
                "{'keep_proxy': false, 'check_absent': true, 'at': 'a'}");
    expect_json(remove_encode("a", false, true),
                "{'name': 'a', 'client': false, 'check_absent': true}");
    expect_json(offsite_change_encode(NULL, settings, true),
                "{'settings': null, 'check_absent': true}");
    expect_json(offsite_change_encode(settings, NULL, true),
                "{'settings': {'location': '/b'}, 'previous': null, 'check_absent': true}");
}
