/*
 * trustd's requests, the registry, the responses of other hosts, and the files of a trust directory.
 *
 * Keys and times differ in each process, and few mutations of JSON are valid. So an input is a line
 * "OPERATION CALLER", and then lines "PATH=VALUE" that edit the documents of a working cluster. A word such
 * as $a stands for its entry in `words`. This file stands in for request_send.
 * The first line can also be "maintenance", or "http" and a request as in fuzz_trustd.h.
 */
#include <assert.h>
#include <openssl/err.h>

#include "lib/tls/tls_internal.h"
#include "lib/trust/files.h"
#include "lib/trust/way_back.h"
#include "lib/util/fs/tree.h"
#include "tests/fuzz/fuzz_chain.h"
#include "tests/fuzz/fuzz_trustd.h"
#include "tests/fuzz/fuzz_wrap.h"
#include "trustd/trustd.h"

enum { DEPTH_MAX = 8 };

FUZZ_WRAP(request_send);

static const char *const files[] = {TRUST_KEY_FILE,     TRUST_CERT_FILE,      TRUST_PROXY_FILE,
                                    TRUST_CA_FILE,      TRUST_ADMITTED_FILE,  TRUST_REVOKED_FILE,
                                    TRUST_MEMBERS_FILE, TRUST_HOST_KEYS_FILE, TRUST_HOST_FILE,
                                    TRUST_MACHINE_FILE, TRUST_MOVED_FILE,     TRUST_GRACE_FILE,
                                    TRUST_FORMER_FILE,  TRUST_EXPELLED_FILE,  TRUST_RECEIVED_FILE};
static char *dir;
static json_t *words, *original, *documents;

bool __wrap_request_send(const struct request_args *args, struct reply *ret)
{
    const json_t *body = json_object_get(documents, args->keyed != NULL ? "response" : "member");

    *ret = (struct reply){.contact.reach = REACH_RESPONDS,
                          .status = field_is(body, "message", "") ? 200 : 403};
    if (args->keyed != NULL && args->keyed->key_id == NULL && field_flag(documents, "unverified")) {
        *ret = (struct reply){.contact.reach = REACH_REFUSES, .tls.defect = TLS_DEFECT_UNKNOWN_CA};
        return false;
    }
    ret->text = strcmp(args->path, "/metrics") == 0
                    ? xstrdup(field_text(documents, "metrics"))
                    : json_dumps(body, JSON_COMPACT | JSON_ENCODE_ANY);
    return ret->status == 200;
}

/* ---- the documents ---- */

static const char *expand(const char *word)
{
    return field_is(words, word, "") ? word : field_text(words, word);
}

/* What is no JSON is a text, with semicolons for its line ends. */
static json_t *value_of(char *text)
{
    json_t *value = *text == '$' ? json_deep_copy(json_object_get(words, text))
                                 : json_loads(text, JSON_DECODE_ANY, NULL);

    for (char *at = text; (at = strchr(at, ';')) != NULL;)
        *at = '\n';
    return value != NULL ? value : json_string(text);
}

static void edit(json_t *root, struct bytes lines)
{
    while (lines.len > 0) {
        struct bytes line = fuzz_take_until(&lines, "\n");
        CLEANUP(freep) char *path = fuzz_text(fuzz_take_until(&line, "="));
        CLEANUP(freep) char *value = fuzz_text(line);
        char *rest = path;
        const char *name = strsep(&rest, " ");
        json_t *at = root;

        for (int depth = 0; rest != NULL && depth < DEPTH_MAX; depth++) {
            if (json_object_get(at, name) == NULL)
                json_object_set_new(at, name, json_object());
            at = json_object_get(at, name);
            name = expand(strsep(&rest, " "));
        }
        json_object_set_new(at, name, value_of(value));
    }
}

static void define_key(const char *id_word, const char *key_word)
{
    CLEANUP(freep) char *key = pki_key_new();
    CLEANUP(freep) char *public_key = pki_public_key(key);
    char id[PKI_ID_BYTES];

    pki_key_id(public_key, id);
    json_object_update_new(words, json_pack("{ss ss}", id_word, id, key_word, public_key));
}

/* The member a, the standby b, and a token for the new host n. */
static void make_cluster(void)
{
    const struct trust_create_args args = {.cluster = "c", .name = "a", .address = "a.invalid"};
    json_auto_t *members = json_pack("{ss}", args.name, args.address);
    char hash[PKI_ID_BYTES];
    struct trust_host host;
    struct trust_error e;
    json_t *registry;

    dir = xasprintf("%s/trust", fuzz_dir());
    if (trust_create(dir, &args, &e) < 0 || trust_host_read(dir, &host, &e) < 0)
        PANIC("%s", e.text);
    registry = trust_file_read_json(dir, TRUST_REGISTRY_FILE, &e);
    original = json_pack("{so s{}}", "registry", registry, "in");
    for (size_t i = 0; i < ARRAY_LEN(files); i++) {
        CLEANUP(freep) char *text = trust_file_read(dir, files[i], NULL);

        if (text != NULL)
            json_object_set_new(original, files[i],
                                *text == '{' ? value_of(text) : json_string(text));
    }
    pki_hash_hex(BYTES_LIT("secret"), hash);
    words = json_pack("{ss ss ss sO ss ss sI sI}", "$a", host.key_id, "$ca", host.domain, "$hash",
                      hash, "$registry", registry, "$cert", field_text(original, TRUST_CERT_FILE),
                      "$cas", field_text(original, TRUST_CA_FILE), "$max", (json_int_t)INT64_MAX,
                      "$min", (json_int_t)INT64_MIN);
    define_key("$b", "$bkey");
    define_key("$n", "$nkey");
    edit(
        original,
        BYTES_LIT(
            "registry hosts $b={\"name\":\"b\",\"role\":\"standby\",\"address\":\"b.invalid\"}\n"
            "registry hosts $b public_key=$bkey\n"
            "registry tokens t={\"role\":\"member\",\"expires\":99999999999}\n"
            "registry tokens t hash=$hash\nregistry tokens t authority=$ca\nregistry tokens t by=$a\n"
            "member members=[{\"ID\":\"1\",\"name\":\"a\",\"peerURLs\":[\"https://a.invalid:2380\"]}]"));
    json_object_set_new(
        words, "$bundle",
        registry_bundle(registry, host.key_id, expand("$cert"), false, members, time(NULL), &e));
    edit(original, BYTES_LIT("response={}"));
}

static void write_files(void)
{
    struct trust_error e;

    tree_remove(dir);
    trust_dir_make(dir, &e);
    for (size_t i = 0; i < ARRAY_LEN(files); i++) {
        const json_t *content = json_object_get(documents, files[i]);

        if (json_is_string(content))
            trust_file_write(dir, files[i], json_string_value(content), &e);
        else if (json_is_object(content) || json_is_array(content))
            trust_file_write_json(dir, files[i], content, &e);
    }
}

/* ---- their readers ---- */

static void serve(struct bytes name, struct bytes rest)
{
    char caller[] = {'$', rest.len > 0 ? (char)rest.data[0] : 'a', '\0'};
    CLEANUP(freep) char *socket = xasprintf("%s/admin.sock", dir);
    CLEANUP(freep) char *key = trust_file_read(dir, TRUST_KEY_FILE, NULL);
    CLEANUP(freep) char *public_key = xstrdup(expand("$nkey"));
    char peer[] = "192.0.2.1:1";
    struct trustd t = {.dir = dir,
                       .admin_socket = socket,
                       .key = key,
                       .lock = PTHREAD_MUTEX_INITIALIZER,
                       .registry = json_object_get(documents, "registry")};
    struct request r = {.operation = operations_find(name),
                        .public_key = public_key,
                        .peer = peer,
                        .body = json_object_get(documents, "in")};

    if (!json_is_object(r.body) || trust_host_read(dir, &t.self, &r.error) < 0 ||
        !registry_is_usable(t.registry, t.self.key_id))
        return;
    trust_file_write_json(dir, TRUST_REGISTRY_FILE, t.registry, &r.error);
    t.self.has_authority = t.has_synced = true;
    json_incref(t.registry);
    r.out = json_object();
    snprintf(r.caller, sizeof(r.caller), "%s", expand(field_is(words, caller, "") ? "$a" : caller));
    if (r.operation != NULL)
        operations_run(&t, &r, false);
    else if (bytes_eq(name, BYTES_LIT("http")))
        fuzz_trustd_request(&t, rest);
    else if (!t.self.is_removed)
        fuzz_trustd_round(&t);
    if (r.error.code == TRUST_OK && r.needs_worker)
        operations_run(&t, &r, true);
    json_decref(r.out);
    json_decref(t.registry);
    json_decref(t.borrowed);
    member_list_fini(&t.cluster);
    peers_fini(&t.peers);
}

/* No CA of the cluster has issued the certificate, so only a line with its key can admit it. */
static void check_admitted(void)
{
    static struct tls_context ctx = {.role = TLS_SERVER};
    static X509 *leaf;
    struct tls_stream s = {.ctx = &ctx, .peer_role = TLS_PEER_PROXY, .peer_key_id = "beef"};
    CLEANUP(freep) char *text = trust_file_read(dir, TRUST_ADMITTED_FILE, NULL);

    if (leaf == NULL) {
        leaf = fuzz_chain_new(FUZZ_LEAF);
        ctx.ssl = SSL_CTX_new(TLS_method());
    }
    ctx.trust = tls_trust_new(dir, NULL);
    s.ssl = SSL_new(ctx.ssl);
    if (tls_admitted_refusal(&s, leaf, NULL) == NULL)
        assert(text == NULL || strstr(text, s.peer_key_id) != NULL);
    SSL_free(s.ssl);
    tls_trust_free(ctx.trust);
    ERR_clear_error();
}

/* Without an operation, this is a host that refreshes its files. */
static void run(struct bytes input)
{
    struct bytes line = fuzz_take_until(&input, "\n");
    struct bytes name = fuzz_take_until(&line, " ");
    struct trust_error e = {0};

    if (original == NULL)
        make_cluster();
    documents = json_deep_copy(original);
    edit(documents, input);
    write_files();
    if (operations_find(name) != NULL || bytes_eq(name, BYTES_LIT("http")) ||
        bytes_eq(name, BYTES_LIT("maintenance"))) {
        serve(name, line);
    } else {
        check_admitted();
        trust_refresh(dir, false, &e);
        free(trust_describe_conflict(dir));
    }
    json_decref(TAKE(documents));
}

/* ---- seeds ---- */

#define B_VOTES                                                                                    \
    "registry hosts $b keeper=true\nresponse registry=$registry\nresponse now=1\n"                 \
    "member members=[{\"ID\":\"1\",\"name\":\"a\",\"peerURLs\":[\"https://a.invalid:2380\"]},"     \
    "{\"ID\":\"2\",\"name\":\"b\",\"peerURLs\":[\"https://b.invalid:2380\"]}]\n"
#define REFRESH "\nresponse=$bundle\n"

static void seed(struct fuzz_corpus *c)
{
    static const char *const seeds[] = {
        "ca n\nin authority=$ca\nin id=t",
        "join n\nin id=t\nin secret=secret\nin name=n\nin role=member\nin address=n.invalid",
        ("terms n\nin id=t\nin secret=secret\nin name=n\nin role=member\nin address=n.invalid\n"
         "metrics=_setting_info{name=\"auth-token\",value=\"jwt\"}"),
        "refresh a\nin certificate=$cert\nin machine=m\nregistry reports $a seen=1",
        "refresh b\nin renew=true\nin proxy_key=$nkey\nregistry settings lifetime value=60",
        "overview a\nregistry hosts $b dismissals=1\nregistry hosts $b created=1",
        ("members b\nin confirm=true\n" B_VOTES),
        "add b\nregistry hosts $b role=member",
        ("promote b\nregistry hosts $b role=member\n" B_VOTES),
        "leave b\nin keep_proxy=true\nin at=b.invalid",
        "become-proxy b\nin public_key=$nkey",
        "announce b\nin standing=copy\nin address=c.invalid",
        "locate b\nauthority/moved.json $b address=c.invalid",
        "renumber b\nin address=c.invalid\nin plan a=d.invalid",
        ("sync b\nin registry=$registry\nin registry tokens t version=9\nin roll_call=$a\n" B_VOTES),
        "declare-lost n\nin name=n\nin address=n.invalid\nin chain=$cert\nin signature=00",
        "introduce n\nin name=n\nin address=n.invalid\nin certificate=$cert\nin signature=00",
        "remove a\nin name=b\nin check_absent=true",
        "take-over a\nin expel=[\"b\"]",
        "token-create a\nin role=proxy\nin ttl_s=60\nin uses=2",
        "token-list a\nregistry tokens t uses=1",
        "token-revoke a\nin id=t",
        "issue a\nin name=u\nin public_key=$nkey\nin lifetime_s=60",
        "rotate a\nin finish=false\nregistry authorities $ca generation=2",
        "lifetime a\nin lifetime_s=60",
        "offsite a\nin settings location=s3://b/p",
        "finish-securing a",
        "maintenance\nregistry settings lifetime value=60\nregistry authorities $ca created=1",
        ("maintenance\n" B_VOTES),
        (REFRESH "admitted=beef member a;f00d client u;\nunverified=true"),
        (REFRESH "admitted=$cas\nrevoked=$n\nresponse revoked=[\"f00d\"]\nhost.json role=proxy"),
        (REFRESH "members=x=x.invalid;y=y.invalid;\nauthority/doubt.json since=1"),
        (REFRESH
         "authority/former.json={\"open\":true,\"left_at\":1}\nauthority/former.json ca=$cas\n"
         "authority/former.json members x=x.invalid\nauthority/former.json followed a=$a\n"
         "response confirmed=true"),
        "\nresponse code=removed\nresponse message=m\nresponse revoked=[\"beef\"]",
    };

    for (size_t i = 0; i < ARRAY_LEN(seeds); i++)
        fuzz_add(c, bytes_str(seeds[i]));
    /* The key is the generator of P-256. */
    fuzz_add(c, BYTES_LIT("http POST /v1/sync {\"registry\":{}}" FUZZ_NEXT
                          "\x30\x39\x30\x13\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x08\x2a\x86"
                          "\x48\xce\x3d\x03\x01\x07\x03\x22\x00\x03\x6b\x17\xd1\xf2\xe1\x2c\x42"
                          "\x47\xf8\xbc\xe6\xe5\x63\xa4\x40\xf2\x77\x03\x7d\x81\x2d\xeb\x33\xa0"
                          "\xf4\xa1\x39\x45\xd8\x98\xc2\x96"));
}

const struct fuzz_target fuzz_trust = {
    .name = "trust", .runs = 90, .long_runs = 1500, .seed = seed, .run = run};
