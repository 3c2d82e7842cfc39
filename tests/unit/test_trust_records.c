/* The views of the registry: what they read, and that a write leaves the stored form as it is. */
#include <criterion/criterion.h>
#include <stdlib.h>
#include "lib/trust/registry.h"
#include "lib/util/xmalloc.h"

/* The texts of this file have single quotes in place of double ones. */
static char *requote(const char *text)
{
    char *copy = xstrdup(text);

    for (char *at = copy; (at = strchr(at, '\'')) != NULL;)
        *at = '"';
    return copy;
}

static json_t *parse(const char *text)
{
    CLEANUP(freep) char *json = requote(text);
    json_t *value = json_loads(json, 0, NULL);

    cr_assert_not_null(value, "%s", text);
    return value;
}

/* Also compares the order of the fields. */
static void expect_stored(const json_t *registry, const char *table, const char *text)
{
    CLEANUP(freep) char *stored = json_dumps(registry_get(registry, table, "x"), JSON_COMPACT);
    CLEANUP(freep) char *expected = requote(text);

    cr_assert_not_null(stored);
    cr_expect_str_eq(stored, expected);
}

Test(trust_records, missing_and_mistyped_fields_are_empty)
{
    json_auto_t *r = parse("{'hosts':{'x':{'name':1,'role':[],'keeper':1,'removed':'true',"
                           "'leaves':'5','version':1.5}},'tokens':7}");
    struct host_record host = registry_host(r, "x");

    cr_expect(host.exists && host.is_live && !host.is_ca_host);
    cr_expect_str_empty(host.name);
    cr_expect_str_empty(host.address);
    cr_expect_eq(host.role, TRUST_UNKNOWN_ROLE);
    cr_expect_eq(host.version, 0);
    cr_expect(!registry_host(r, "y").exists && !registry_host(r, "y").is_live);
    cr_expect(!registry_host(NULL, NULL).exists && !registry_ca(r, NULL).is_trusted);
    cr_expect_str_empty(registry_settings(r).cluster);
    FOR_EACH_TOKEN(token, r)
        cr_expect_fail("a table that is a number has the token %s", token.id);
}

Test(trust_records, each_field_of_a_host_is_read_from_its_own_key)
{
    static const char *const flags[] = {"keeper",  "dismissed", "removed",
                                        "revoked", "settled",   "moving"};
    json_auto_t *r =
        parse("{'hosts':{'x':{'name':'a','public_key':'b','address':'c','role':'d','token':'e',"
              "'owner':'f','predecessor':'g','former_key':'h','version':1,'created':2,'leaves':3,"
              "'dismissals':4,'names':'later','':0}}}");
    struct host_record h = registry_host(r, "x");
    CLEANUP(freep) char *texts =
        xasprintf("%s%s%s%s%s%s%s%s", h.name, h.public_key, h.address, h.role_name, h.token,
                  h.owner, h.predecessor, h.former_key);

    cr_expect_str_eq(texts, "abcdefgh");
    cr_expect(h.version == 1 && h.created == 2 && h.leaves == 3 && h.dismissals == 4);
    for (size_t i = 0; i < ARRAY_LEN(flags); i++) {
        json_auto_t *one = json_pack("{s{s{sb}}}", "hosts", "x", flags[i], true);
        struct host_record f = registry_host(one, "x");
        const bool read[] = {f.was_appointed, f.is_dismissed, f.is_removed,
                             f.is_revoked,    f.is_settled,   f.is_moving};

        for (size_t j = 0; j < ARRAY_LEN(read); j++)
            cr_expect_eq(read[j], i == j, "%s read as %s", flags[i], flags[j]);
    }
}

Test(trust_records, present_role_follows_appointment_and_dismissal)
{
    json_auto_t *r = parse("{'hosts':{'a':{'role':'standby','keeper':true},"
                           "'b':{'role':'member','keeper':true,'dismissed':true},"
                           "'c':{'role':'standby','keeper':true,'leaves':9},"
                           "'d':{'role':'standby','keeper':true,'removed':true},"
                           "'e':{'role':'future'}}}");
    static const char *const roles[] = {"member", "standby", "standby", "standby", "future"};
    size_t i = 0;

    FOR_EACH_HOST(host, r) {
        cr_assert_lt(i, ARRAY_LEN(roles));
        cr_expect_eq(host.is_ca_host, i == 0);
        cr_expect_eq(host.present_role, trust_role_of(roles[i]));
        cr_expect_str_eq(host.present_role_name, roles[i]);
        i++;
    }
    cr_expect_eq(i, ARRAY_LEN(roles));
}

Test(trust_records, changes_keep_the_fields_of_later_releases)
{
    json_auto_t *r = parse("{'hosts':{'x':{'new':{'a':[1]},'role':'future','created':'odd',"
                           "'address':'a','version':50}},'seats':{'x':{'new':1,'version':2}},"
                           "'tokens':{'x':{'new':1}},'authorities':{'x':{'new':1}}}");
    const json_t *original = registry_host(r, "x").json;

    host_mark_appointed(registry_host(r, "x"));
    host_set_address(registry_host(r, "x"), "b", 10);
    expect_stored(r, "hosts",
                  "{'new':{'a':[1]},'role':'future','created':'odd','address':'b','version':51,"
                  "'keeper':true,'moving':true}");
    host_end_move(registry_host(r, "x"), 60);
    host_set_dismissed(registry_host(r, "x"), true, 10);
    host_set_leaves(registry_host(r, "x"), 99, 10);
    host_mark_removed(registry_host(r, "x"));
    expect_stored(r, "hosts",
                  "{'new':{'a':[1]},'role':'future','created':'odd','address':'b','version':62,"
                  "'keeper':true,'dismissed':true,'dismissals':1,'leaves':99,'removed':true}");
    cr_expect_eq(registry_host(r, "x").json, original);
    membership_set_revoke_at(registry_membership(r, "x"), 1, 10);
    expect_stored(r, "seats", "{'new':1,'version':10,'revoke_at':1}");
    token_mark_revoked(registry_token(r, "x"));
    expect_stored(r, "tokens", "{'new':1,'revoked':true}");
    ca_mark_retired(registry_ca(r, "x"));
    expect_stored(r, "authorities", "{'new':1,'retired':true}");
}

Test(trust_records, an_unknown_field_breaks_a_tie_in_either_order)
{
    for (int order = 0; order < 2; order++) {
        json_auto_t *a = parse("{'hosts':{'x':{'new':1,'version':1}}}");
        json_auto_t *b = parse("{'hosts':{'x':{'new':2,'version':1}}}");

        host_set_leaves(registry_host(a, "x"), 9, 5);
        host_set_leaves(registry_host(b, "x"), 9, 5);
        registry_merge(order ? a : b, order ? b : a);
        expect_stored(order ? a : b, "hosts", "{'new':2,'version':5,'leaves':9}");
    }
}

Test(trust_records, a_copy_outlives_its_registry)
{
    json_t *r = parse("{'hosts':{'x':{'name':'a'}}}");
    CLEANUP(host_record_fini) struct host_record copy =
        host_record_copy(registry_host(r, registry_next_id(r, TABLE_HOSTS, NULL)));

    json_decref(r);
    cr_expect_str_eq(copy.id, "x");
    cr_expect_str_eq(copy.name, "a");
}

Test(trust_records, new_hosts_and_tokens_have_the_released_form)
{
    json_auto_t *r = json_object();
    struct token_record token = {
        .id = "x", .authority = "c", .by = "b", .hash = "h", .created = 5, .expires = 9};

    registry_add_host(r,
                      &(struct new_host){.id = "x",
                                         .name = "n",
                                         .role = TRUST_STANDBY,
                                         .address = "a",
                                         .public_key = "p",
                                         .token = "t"},
                      5);
    expect_stored(r, "hosts",
                  "{'name':'n','role':'standby','address':'a','public_key':'p','token':'t',"
                  "'created':5,'version':5}");
    registry_add_token(r, &token);
    expect_stored(r, "tokens",
                  "{'authority':'c','by':'b','role':'member','hash':'h','uses':0,'created':5,"
                  "'expires':9,'version':5}");
    cr_expect_str_eq(registry_token(r, "x").hash, "h");
    token.uses = 2;
    registry_add_token(r, &token);
    expect_stored(r, "tokens",
                  "{'authority':'c','by':'b','role':'member','limited_hash':'h','uses':2,"
                  "'created':5,'expires':9,'version':6}");
    cr_expect_str_eq(registry_token(r, "x").hash, "h");
}

Test(trust_records, memberships_and_absences_have_the_released_form)
{
    static const struct {
        struct membership_record record;
        const char *stored;
    } rows[] = {
        {{.id = "x", .member = "1"}, "{'member':'1','learner':false,'version':5}"},
        {{.id = "x"}, "{'rejoins':false,'version':6}"},
        {{.id = "x", .member = "1", .keeps_key_until = 9},
         "{'member':'1','learner':false,'keeps_key_until':9,'rejoins':false,'version':7}"},
        {{.id = "x", .member = "1", .is_learner = true, .revoke_at = 9},
         "{'member':'1','learner':true,'revoke_at':9,'version':8}"},
    };
    json_auto_t *r = json_object();

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        registry_put_membership(r, &rows[i].record, 5);
        expect_stored(r, "seats", rows[i].stored);
    }
    registry_add_absence(r, &(struct absence_record){.id = "x", .host = "h", .former_ca_hosts = 2},
                         5);
    expect_stored(r, "absences", "{'host':'h','former_keepers':2,'version':5}");
}
