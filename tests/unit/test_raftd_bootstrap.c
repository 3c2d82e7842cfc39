/* Who may be a member of which cluster, in etcd's words; which membership changes are possible. */
#include <criterion/criterion.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "lib/proto/entry.h"
#include "lib/proto/outcome.h"
#include "lib/util/macros.h"
#include "lib/wire/wire.h"
#include "lib/util/net/url_match.h"
#include "lib/util/cluster/member_id.h"
#include "raftd/birth/join_match.h"
#include "raftd/members/admission.h"
#include "raftd/members/boot_cluster.h"
#include "raftd/members/mismatch.h"
#include "raftd/members/naming.h"

Test(bootstrap, parse)
{
    static const struct {
        const char *text, *out, *error;
    } rows[] = {
        {"default=http://localhost:2380", "default=http://localhost:2380", NULL},
        {"b=http://x:2,a=http://x:1", "a=http://x:1,b=http://x:2", NULL},
        {"a=http://x:2,a=http://x:1", "a=http://x:1,a=http://x:2", NULL},
        {" a=http://x:1 , b=http://x:2", "a=http://x:1,b=http://x:2", NULL},
        {"", NULL, "initial cluster unset and no discovery URL found"},
        {"a=http://x:1,b=http://x:1", NULL,
         "initial cluster a=http://x:1,b=http://x:1 has duplicate url"},
        {"a=http://x", NULL, "URL address does not have the form \"host:port\": http://x"},
        {"http://x:1", NULL, "empty URL given for \"http://x:1\""},
        {"a=", NULL, "empty URL given for \"a\""},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct boot_cluster c;
        char *error = NULL, *text;
        int r = boot_cluster_parse(rows[i].text, &c, &error);

        if (rows[i].error != NULL) {
            cr_assert_neq(r, 0, "%s", rows[i].text);
            cr_expect_str_eq(error, rows[i].error);
            free(error);
            continue;
        }
        cr_assert_eq(r, 0, "%s: %s", rows[i].text, error);
        text = boot_cluster_text(&c);
        cr_expect_str_eq(text, rows[i].out);
        free(text);
        boot_cluster_fini(&c);
    }
}

Test(bootstrap, check)
{
    static const struct {
        const char *cluster, *name, *advertised, *error; /* error: how it begins */
    } rows[] = {
        {"a=http://127.0.0.1:1,b=http://127.0.0.1:2", "a", "http://127.0.0.1:1", NULL},
        {"a=http://localhost:1", "a", "http://127.0.0.1:1", NULL},
        {"a=http://127.0.0.1:1,a=http://127.0.0.1:3", "a", "http://127.0.0.1:3,http://127.0.0.1:1",
         NULL},
        {"b=http://127.0.0.1:1", "a", "http://127.0.0.1:1",
         "couldn't find local name \"a\" in the initial cluster configuration"},
        {"a=http://127.0.0.1:1", "a", "http://127.0.0.2:1",
         "--initial-cluster has a=http://127.0.0.1:1 but missing from "
         "--initial-advertise-peer-urls=http://127.0.0.2:1 ("},
        {"a=http://127.0.0.1:1", "a", "http://127.0.0.1:1,http://127.0.0.2:1",
         "--initial-advertise-peer-urls has http://127.0.0.2:1 but missing from "
         "--initial-cluster=a=http://127.0.0.1:1"},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct boot_cluster c;
        struct url_list urls;
        char *error = NULL;
        int r;

        cr_assert_eq(boot_cluster_parse(rows[i].cluster, &c, &error), 0);
        url_list_split(bytes_str(rows[i].advertised), &urls);
        r = boot_cluster_check(&c, rows[i].name, &urls, &error);
        if (rows[i].error == NULL) {
            cr_expect_eq(r, 0, "%s", error);
        } else {
            cr_assert_neq(r, 0);
            cr_expect(strncmp(error, rows[i].error, strlen(rows[i].error)) == 0, "%s", error);
        }
        free(error);
        url_list_fini(&urls);
        boot_cluster_fini(&c);
    }
}

static void add(struct buf *b, uint64_t id, const char *urls, bool removed)
{
    struct proto_member m = {.id = id, .peer_urls = bytes_str(urls), .removed = removed};

    proto_member_encode(b, &m);
}

static void resolve_two(void *user, const char *host, struct url_list *ret)
{
    if (strcmp(host, "two.test") != 0)
        return;
    url_list_add(ret, BYTES_LIT("10.0.0.2"));
    url_list_add(ret, BYTES_LIT("10.0.0.0"));
}

Test(bootstrap, match_existing)
{
    static const struct {
        const char *local; /* "b" joins */
        int result;
        const char *error; /* its end */
    } rows[] = {
        {"a=http://one.test:1,b=http://10.0.0.2:1", 0, NULL},
        {"a=http://ONE.test:1,b=http://two.test:1", 0, NULL},
        {"b=http://two.test:1", -EINVAL,
         "error validating peerURLs: member count is unequal; --initial-cluster lacks "
         "c=http://one.test:1"},
        {"a=http://one.test:1,b=http://10.0.0.2:1,gone=http://10.0.0.9:1", -EINVAL,
         "member count is unequal; the cluster does not have gone=http://10.0.0.9:1"},
        {"a=http://one.test:2,b=http://10.0.0.2:1", -EINVAL,
         "no match found; --initial-cluster lacks c=http://one.test:1; the cluster does not have "
         "a=http://one.test:2"},
        {"a=http://one.test:1,b=https://10.0.0.2:1", -EINVAL,
         "`member add` has not been run for it, or it was given other URLs; --initial-cluster lacks "
         "d=http://10.0.0.2:1; the cluster does not have b=https://10.0.0.2:1"},
        {"a=http://10.0.0.1:1,b=http://10.0.0.2:1", -EAGAIN, "does not have a=http://10.0.0.1:1"},
    };
    CLEANUP(raftd_members_fini) struct raftd_members remote = {0};
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    add(&b, 11, "http://10.0.0.9:1", true);
    add(&b, 12, "http://one.test:1", false);
    add(&b, 13, "http://10.0.0.2:1", false);
    cr_assert_eq(raftd_members_load(&remote, buf_bytes(&b)), 0);
    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        CLEANUP(url_resolver_fini) struct url_resolver resolver = {.resolve = resolve_two};
        struct boot_cluster c;
        char *error = NULL;

        cr_assert_eq(boot_cluster_parse(rows[i].local, &c, &error), 0);
        cr_assert_eq(join_match(&c, "b", &remote, &resolver, &error), rows[i].result, "row %zu", i);
        cr_expect_eq(boot_cluster_find(&c, "b")->id, rows[i].result == 0 ? 13U : 0U);
        if (rows[i].error == NULL)
            cr_expect_eq(boot_cluster_find(&c, "a")->id, 12U);
        else
            cr_expect_str_eq(error + strlen(error) - MIN(strlen(error), strlen(rows[i].error)),
                             rows[i].error);
        free(error);
        boot_cluster_fini(&c);
    }
}

Test(bootstrap, admission_of_standbys)
{
    static const char hosts[] = "s=10.0.0.4,t=2001:DB8:0::5,a=Db.test";
    static const struct {
        const char *own_name, *own_token, *hosts, *urls, *name, *refusal;
    } rows[] = {
        {"prod", "prod", "", "http://10.0.0.9:1", "prod", NULL},
        {"prod", "prod", "", "http://10.0.0.9:1", "", NULL},
        {"prod", "token", "", "http://10.0.0.9:1", "token", NULL},
        {"prod", "prod", hosts, "http://10.0.0.4:1", "staging", "another cluster, \"staging\""},
        {"prod", "prod", "", "http://10.0.0.9:1", "a\033b", "\"a?b\""},
        /* Only in the first of these does a member's ID show that the token is the cluster's. */
        {"", "founding", "", "http://10.0.0.9:1", "staging", "another cluster"},
        {"", "etcd-cluster", "", "http://10.0.0.9:1", "prod", NULL},
        {"prod", "prod", hosts, "https://10.0.0.4:2380", "prod", NULL},
        {"prod", "prod", hosts, "https://[2001:db8::5]:2380", "prod", NULL},
        {"prod", "prod", hosts, "https://db.test:2380", "", NULL},
        {"prod", "prod", hosts, "https://10.0.0.40:2380", "prod", "host of https://10.0.0.40:2380"},
        {"prod", "prod", hosts, "http://10.0.0.4:1,http://10.0.0.5:1", "",
         "host of http://10.0.0.5"},
        {"prod", "prod", hosts, "unix://socket", "", "does not list"},
        {"", "etcd-cluster", "", "no URL", "", "invalid"},
    };
    static const char *const url = "http://10.0.0.1:1";
    CLEANUP(raftd_members_fini) struct raftd_members members = {0};
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    add(&b, member_id_derive(&url, 1, "founding", NULL), url, false);
    cr_assert_eq(raftd_members_load(&members, buf_bytes(&b)), 0);
    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        const struct admission rules = {&members, rows[i].own_name, rows[i].own_token,
                                        rows[i].hosts};
        char *refusal = admission_check(&rules, bytes_str(rows[i].urls), bytes_str(rows[i].name));

        if (rows[i].refusal == NULL)
            cr_expect_null(refusal, "row %zu: %s", i, refusal);
        else
            cr_expect(refusal != NULL && strstr(refusal, rows[i].refusal) != NULL, "row %zu", i);
        free(refusal);
    }
}

Test(bootstrap, first_entries)
{
    struct boot_cluster c;
    struct raftd_members m = {0};
    struct buf b = BUF_INIT;
    struct raft_conf conf;
    size_t ends[2];
    char *error = NULL;

    cr_assert_eq(boot_cluster_parse("a=http://x:1,b=http://x:2", &c, &error), 0);
    cr_expect_neq(boot_cluster_derive(&c, "t"), boot_cluster_derive(&c, "u"));
    boot_cluster_derive(&c, "t");
    boot_cluster_entries(&c, &b, ends);
    cr_expect_lt(c.list[0].id, c.list[1].id);
    for (size_t i = 0; i < 2; i++) {
        size_t start = i != 0 ? ends[i - 1] : 0;
        struct proto_payload p;
        struct proto_conf_change change;

        cr_assert_eq(proto_payload_decode(bytes_of(b.data + start, ends[i] - start), &p), 0);
        cr_expect_eq(p.kind, PROTO_KIND_CONF_CHANGE);
        cr_expect_eq(p.origin_generation, 0);
        cr_assert_eq(proto_conf_change_decode(p.body, &change), 0);
        cr_expect_eq(change.member.id, c.list[i].id);
        cr_expect_eq(raftd_members_apply(&m, &change), 0);
    }
    raftd_members_conf(&m, &conf);
    cr_expect_eq(conf.voter_count, 2);
    raftd_members_fini(&m);
    boot_cluster_fini(&c);
    buf_fini(&b);
}

Test(members, changes)
{
    static const struct {
        enum proto_conf_op op;
        uint64_t id;
        const char *urls;
        int expected;
    } rows[] = {
        {PROTO_CONF_ADD_VOTER, 0, "http://a:1", OUT_MEMBER_EXIST},
        {PROTO_CONF_ADD_VOTER, 1, "", OUT_MEMBER_BAD_URLS},
        {PROTO_CONF_ADD_VOTER, 1, "http://a:1", 0},
        {PROTO_CONF_ADD_VOTER, 1, "http://a:2", OUT_MEMBER_EXIST},
        {PROTO_CONF_ADD_LEARNER, 2, "http://a:1", OUT_PEER_URL_EXIST},
        {PROTO_CONF_ADD_LEARNER, 2, "http://a:2", 0},
        {PROTO_CONF_REMOVE, 1, "", OUT_MEMBER_NOT_ENOUGH_STARTED},
        {PROTO_CONF_PROMOTE, 3, "", OUT_MEMBER_NOT_FOUND},
        {PROTO_CONF_PROMOTE, 1, "", OUT_MEMBER_NOT_LEARNER},
        {PROTO_CONF_PROMOTE, 2, "", 0},
        {PROTO_CONF_UPDATE, 2, "http://a:1", OUT_PEER_URL_EXIST},
        {PROTO_CONF_UPDATE, 2, "http://a:2,http://b:2", 0},
        {PROTO_CONF_UPDATE, 3, "http://c:2", OUT_MEMBER_NOT_FOUND},
        {PROTO_CONF_REMOVE, 1, "", 0},
        {PROTO_CONF_REMOVE, 1, "", OUT_MEMBER_NOT_FOUND},
        {PROTO_CONF_ADD_VOTER, 1, "http://a:9", OUT_MEMBER_NOT_FOUND}, /* used once; as etcd */
        {PROTO_CONF_ADD_VOTER, 3, "http://a:1", 0}, /* URLs of the removed are free */
    };
    struct raftd_members m = {0}, again = {0};
    struct buf a = BUF_INIT, b = BUF_INIT;
    struct raft_conf conf;

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct proto_conf_change c = {
            .op = rows[i].op, .member = {.id = rows[i].id, .peer_urls = bytes_str(rows[i].urls)}};
        int out = raftd_members_apply(&m, &c);

        cr_assert_eq(out, rows[i].expected, "row %zu: %s", i, outcome_name(out));
    }
    raftd_members_conf(&m, &conf);
    cr_expect_eq(conf.voter_count, 2);
    cr_expect_eq(conf.learner_count, 0);
    raftd_members_encode(&m, &a);
    cr_assert_eq(raftd_members_load(&again, buf_bytes(&a)), 0);
    raftd_members_encode(&again, &b);
    cr_expect(bytes_eq(buf_bytes(&a), buf_bytes(&b)));
    cr_expect_neq(raftd_members_load(&again, bytes_of(a.data, a.len - 1)), 0);
    cr_expect_eq(again.count, 3);
    raftd_members_fini(&m);
    raftd_members_fini(&again);
    buf_fini(&a);
    buf_fini(&b);
}

/* Member 2 is configured as "a". */
Test(bootstrap, naming)
{
    static const struct {
        char *names[3];
        bool first_removed, is_claiming;
        const char *chosen;
    } rows[] = {
        {{"b", "", "c"}, false, false, "a"},        {{"a", "", "c"}, false, false, "a-2"},
        {{"a", "", "c"}, true, false, "a"},         {{"a", "old", "c"}, false, false, "a-2"},
        {{"a", "a", "a"}, false, false, "a"}, /* duplicates of an earlier release or of etcd */
        {{"b", "a", "a"}, false, true, "a-2"},      {{"b", "a-2", "a-3"}, false, false, "a"},
        {{"a-1", "a-2", "c"}, false, false, "a-2"}, {{"a-1", "a", "c"}, false, true, "a"},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct raftd_member list[3] = {
            {.id = 1, .name = rows[i].names[0], .removed = rows[i].first_removed},
            {.id = 2, .name = rows[i].names[1]},
            {.id = 3, .name = rows[i].names[2]},
        };
        char *name = naming_choose(&(struct raftd_members){list, 3}, 2, "a", rows[i].is_claiming);

        cr_expect_str_eq(name, rows[i].chosen, "row %zu: %s", i, name);
        free(name);
    }
}

Test(bootstrap, mismatch)
{
#define A "a=http://10.0.0.1:2380"
#define ABC A ",b=http://10.0.0.2:2380,c=http://10.0.0.3:2380"
#define PLAIN "default=" DEFAULT_PEER_URL
    static const struct {
        const char *listed; /* This member is the first. */
        size_t removed_count;
        bool is_unused;
        const char *initial, *advertised;
        unsigned int found;
    } rows[] = {
        {ABC, 0, true, ABC, "http://10.0.0.1:2380", 0},
        {PLAIN, 0, true, ABC, "http://10.0.0.1:2380",
         MISMATCH_RESTORED_ALONE | MISMATCH_DEFAULT_URL | MISMATCH_LONGER},
        {PLAIN, 0, true, "a=" DEFAULT_PEER_URL ",b=http://localhost:2381", DEFAULT_PEER_URL,
         MISMATCH_RESTORED_ALONE | MISMATCH_LONGER},
        {PLAIN, 0, false, ABC, "http://10.0.0.1:2380", MISMATCH_DEFAULT_URL | MISMATCH_LONGER},
        {PLAIN, 0, true, A, "http://10.0.0.1:2380", MISMATCH_DEFAULT_URL},
        {A, 0, true, ABC, "http://10.0.0.1:2380", MISMATCH_LONGER}, /* restored alone on purpose */
        {A, 2, false, ABC, "http://10.0.0.1:2380", MISMATCH_OUTDATED}, /* shrunk or rescued */
        {ABC, 0, false, A, "http://10.0.0.1:2380", MISMATCH_OUTDATED}, /* grown */
        {ABC, 0, false, ABC, "https://10.0.0.1:2380", MISMATCH_PEER_URL},
        {ABC, 0, false, ABC, "http://10.0.0.9:2380", MISMATCH_PEER_URL},
        {ABC, 0, false, ABC, DEFAULT_PEER_URL, 0}, /* not set */
        {"a=http://host:2380", 0, false, "a=http://host:2380", "http://10.0.0.1:2380", 0},
        {"a=http://host:2380", 0, false, A, "http://10.0.0.1:2380", MISMATCH_PEER_URL},
        {A, 0, false, "", "http://10.0.0.1:2380", 0},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        CLEANUP(boot_cluster_fini) struct boot_cluster listed = {0};
        CLEANUP(url_list_fini) struct url_list advertised = {0};
        struct raftd_member list[3];
        struct raftd_members members = {list, 0};
        char *error = NULL;

        cr_assert_eq(boot_cluster_parse(rows[i].listed, &listed, &error), 0);
        url_list_add(&advertised, bytes_str(rows[i].advertised));
        for (size_t k = 0; k < listed.count + rows[i].removed_count; k++)
            list[members.count++] = k < listed.count
                                        ? (struct raftd_member){.id = k + 1,
                                                                .name = listed.list[k].name,
                                                                .peer_urls = listed.list[k].urls}
                                        : (struct raftd_member){.id = k + 1, .removed = true};
        cr_expect_eq(mismatch_find(&(struct mismatch_args){.members = &members,
                                                           .member_id = 1,
                                                           .name = "a",
                                                           .initial_cluster = rows[i].initial,
                                                           .advertised = &advertised,
                                                           .is_unused = rows[i].is_unused}),
                     rows[i].found, "row %zu", i);
    }
}
