/* How trustd decodes requests, and the map in which it keeps what it observes of other hosts. */
#include <criterion/criterion.h>
#include <stdlib.h>
#include "lib/util/macros.h"
#include "trustd/peers.h"

static json_t *body;
static union request_fields in;

static void release_body(void)
{
    json_decref(TAKE(body));
}

TestSuite(trustd_requests, .fini = release_body);

#define PARSE(...) parse(#__VA_ARGS__)

static json_t *parse(const char *text)
{
    release_body();
    body = json_loads(text, 0, NULL);
    cr_assert_not_null(body, "%s", text);
    return body;
}

Test(trustd_requests, a_join_needs_an_address_exactly_if_its_role_serves)
{
    static const struct {
        const char *role, *name, *address, *replace;
        bool is_valid;
    } rows[] = {
        {"member", "n", "10.0.0.1", NULL, true}, {"standby", "n", "a.example", "old", true},
        {"proxy", "n", NULL, NULL, true},        {"proxy", "n", "10.0.0.1", NULL, false},
        {"member", "n", NULL, NULL, false},      {"client", "n", NULL, NULL, false},
        {"future", "n", NULL, NULL, false},      {NULL, "n", NULL, NULL, false},
        {"proxy", "a,b", NULL, NULL, false},     {"proxy", "n", NULL, "a,b", false},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        json_auto_t *join =
            json_pack("{ss* ss* ss* ss*}", "role", rows[i].role, "name", rows[i].name, "address",
                      rows[i].address, "replace", rows[i].replace);

        requests_decode_join(join, &in);
        cr_expect_eq(in.join.is_valid, rows[i].is_valid, "row %zu", i);
    }
}

Test(trustd_requests, a_mistyped_field_is_empty_but_present)
{
    struct request_options options;

    requests_decode_join(PARSE({"former_key" : null, "secret" : 1}), &in);
    cr_expect_not(in.join.is_too_old);
    cr_expect_str_empty(in.join.former_key);
    cr_expect_str_empty(in.join.secret);
    requests_decode_token_create(PARSE({"uses" : "2"}), &in);
    cr_expect(!in.token_create.has_valid_uses, "it must not make an unlimited token");
    requests_decode_options(PARSE({"at" : 1, "check_absent" : 0}), &options);
    cr_expect_str_empty(options.at);
    cr_expect(!options.checks_absent && !options.ignores_absent);
}

Test(trustd_requests, a_missing_field_differs_from_an_empty_one)
{
    struct request_options options;

    requests_decode_options(PARSE({}), &options);
    cr_expect(options.at == NULL && !options.checks_absent && !options.ignores_absent);
    requests_decode_ca(body, &in);
    cr_expect_null(in.ca.token);
    requests_decode_token_create(body, &in);
    cr_expect(in.token_create.has_valid_uses && !in.token_create.has_valid_ttl);
    requests_decode_options(PARSE({"check_absent" : false}), &options);
    cr_expect(options.ignores_absent && !options.checks_absent);
    requests_decode_add(PARSE({"replace" : ""}), &in);
    cr_expect(in.add.replace);
}

Test(trustd_requests, an_introduction_outlives_its_request)
{
    struct peer_map peers = {0};

    requests_decode_introduction(PARSE({"name" : "n", "address" : "10.0.0.1"}), &in);
    peer_set_introduction(peers_edit(&peers, "k"), &in.introduction);
    release_body();
    cr_expect_str_eq(peers_get(&peers, "k")->introduction->name, "n");
    peers_fini(&peers);
}

Test(trustd_requests, pruning_keeps_every_kind_of_observation)
{
    struct peer_map peers = {0};
    char ids[16] = "";
    size_t count = 0;

    peers_edit(&peers, "h")->roll_call.began_ms = 1;
    peers_edit(&peers, "b")->is_revoked_in_raft = true;
    peers_edit(&peers, "z");
    peers_edit(&peers, "f")->notice_ms = 1;
    peers_edit(&peers, "a")->is_unlisted = true;
    peers_edit(&peers, "d")->refreshed_ms = 1;
    peers_edit(&peers, "0");
    peers_edit(&peers, "c")->unknown_ca_since_ms = 1;
    peers_edit(&peers, "g")->survives = true;
    peers_edit(&peers, "e")->has_taken_over = true;
    peers_edit(&peers, "i")->successor = calloc(1, sizeof(struct successor));
    peers_edit(&peers, "j")->sightings = calloc(1, sizeof(struct sightings));
    requests_decode_introduction(PARSE({}), &in);
    peer_set_introduction(peers_edit(&peers, "k"), &in.introduction);
    peers_prune(&peers);
    cr_expect(peers_get(&peers, "b")->is_revoked_in_raft);
    cr_expect(!peers_get(&peers, "bb")->is_revoked_in_raft);
    FOR_EACH_PEER(peer, &peers)
        ids[count++] = *peer->id;
    cr_expect_str_eq(ids, "abcdefghijk");
    peers_fini(&peers);
}
