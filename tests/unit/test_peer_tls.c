/* Members with https:// peer URLs, and what strangers at such a port can do to them. */
#include <criterion/criterion.h>
#include <openssl/ssl.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/peer/peers_internal.h"
#include "tests/unit/peers_pair.h"
#include "tests/unit/tls_certs.h"

enum { REVOKED = 31 };

static const char *dir;

static void remove_dir(void)
{
    tls_test_dir_remove(dir);
}

/* The timeout of the test ends a wait that never comes true. */
TestSuite(peer_tls, .timeout = 60, .init = leave_network, .fini = remove_dir);

static void make_certs(void)
{
    static const struct tls_cert_args certs[] = {
        {.name = "ca", .cn = "authority"},
        {.name = "other-ca", .cn = "another"},
        {.name = "member", .issuer = "ca", .cn = "member", .san = "IP:127.0.0.1,DNS:m.example"},
        {.name = "named", .issuer = "ca", .cn = "member", .san = "DNS:localhost"},
        {.name = "wild", .issuer = "ca", .cn = "member", .san = "DNS:*.invalid"},
        {.name = "away", .issuer = "ca", .cn = "member", .san = "IP:10.1.2.3"},
        {.name = "revoked",
         .issuer = "ca",
         .cn = "member",
         .san = "IP:127.0.0.1",
         .serial = REVOKED},
        {.name = "expired", .issuer = "ca", .cn = "member", .san = "IP:127.0.0.1", .expired = true},
        {.name = "foreign", .issuer = "other-ca", .cn = "member", .san = "IP:127.0.0.1"},
        {.name = "serves",
         .issuer = "ca",
         .cn = "member",
         .san = "IP:127.0.0.1",
         .usage = "serverAuth"},
    };
    const long serials[] = {REVOKED};

    dir = tls_test_dir();
    for (size_t i = 0; i < ARRAY_LEN(certs); i++) {
        struct tls_cert_args args = certs[i];

        args.dir = dir;
        tls_cert_make(&args);
    }
    tls_crl_make(dir, "list", "ca", serials, ARRAY_LEN(serials), true);
}

static char *in_dir(const char *name, const char *suffix)
{
    CLEANUP(freep) char *file_name = name != NULL ? xasprintf("%s%s", name, suffix) : NULL;

    return file_name != NULL ? (char *)tls_path(dir, file_name) : (char *)"";
}

static struct peer_tls_conf conf_of(const char *cert, const char *client_cert, const char *ca)
{
    return (struct peer_tls_conf){.cert_file = in_dir(cert, ".pem"),
                                  .key_file = in_dir(cert, ".key"),
                                  .client_cert_file = in_dir(client_cert, ".pem"),
                                  .client_key_file = in_dir(client_cert, ".key"),
                                  .ca_file = in_dir(ca, ".pem"),
                                  .crl_file = (char *)"",
                                  .srv_domain = (char *)"",
                                  .allowed_cn = (char *)"",
                                  .allowed_hostname = (char *)"",
                                  .cipher_suites = (char *)"",
                                  .min_version = (char *)"",
                                  .max_version = (char *)""};
}

/* `to` hears `from`; or false: one of them gave up connections instead. */
static bool reaches(struct end *from, struct end *to)
{
    struct peers_totals x, y;

    do {
        end_say(from, to->id, PEER_LANE_MAIN, 0, 0);
        loop_run_once(from->loop, 20);
        peers_get_totals(from->peers, &x);
        peers_get_totals(to->peers, &y);
        if (to->frames > 0)
            return true;
    } while (x.tls_failures < 3 && y.tls_failures < 3);
    return false;
}

Test(peer_tls, who_may_talk_to_whom)
{
    static const struct {
        const char *what;
        const char *scheme;                  /* of the caller's own URL */
        const char *cert, *client_cert, *ca; /* the caller's */
        const char *server, *server_ca;
        const char *allowed_cn, *allowed_hostname, *crl; /* of the one that is called */
        bool skip_san, auto_tls, works;
    } rows[] = {
        /* clang-format off */
        {"one certificate for both", "https", "member", NULL, "ca", "member", "ca", .works = true},
        {"its own for dialling", "https", "serves", "member", "ca", "member", "ca", .works = true},
        {"a plain listener dials TLS", "http", "member", NULL, "ca", "member", "ca", .works = true},
        {"nobody is asked", "http", NULL, NULL, "ca", "member", NULL, .works = true},
        {"a name that is the address", "https", "named", NULL, "ca", "member", "ca", .works = true},
        {"common name", "https", "member", NULL, "ca", "member", "ca", .allowed_cn = "x,member",
         .works = true},
        {"host name", "https", "member", NULL, "ca", "member", "ca",
         .allowed_hostname = "m.example",
         .works = true},
        {"addresses not compared", "https", "away", NULL, "ca", "member", "ca", .skip_san = true,
         .works = true},
        {"no proof of anything", "https", "foreign", NULL, NULL, "member", NULL, .auto_tls = true,
         .works = true},
        {"none given", "http", NULL, NULL, "ca", "member", "ca", .works = false},
        {"another authority", "https", "foreign", NULL, "ca", "member", "ca", .works = false},
        {"an unknown server", "https", "member", NULL, "other-ca", "member", "ca", .works = false},
        {"a server elsewhere", "https", "member", NULL, "ca", "away", "ca", .works = false},
        {"expired", "https", "expired", NULL, "ca", "member", "ca", .works = false},
        {"revoked", "https", "revoked", NULL, "ca", "member", "ca", .crl = "list", .works = false},
        {"another common name", "https", "member", NULL, "ca", "member", "ca", .allowed_cn = "x",
         .works = false},
        {"another host name", "https", "member", NULL, "ca", "member", "ca",
         .allowed_hostname = "member",
         .works = false},
        {"used from another address", "https", "away", NULL, "ca", "member", "ca", .works = false},
        {"a name that is not the address", "https", "wild", NULL, "ca", "member", "ca",
         .works = false},
        /* clang-format on */
    };

    make_certs();
    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct loop *loop = loop_new();
        struct peer_tls_conf c = conf_of(rows[i].cert, rows[i].client_cert, rows[i].ca);
        struct peer_tls_conf s = conf_of(rows[i].server, NULL, rows[i].server_ca);
        struct end a, b;

        c.auto_tls = rows[i].auto_tls;
        s.skip_san = rows[i].skip_san;
        s.allowed_cn = (char *)(rows[i].allowed_cn != NULL ? rows[i].allowed_cn : "");
        s.allowed_hostname =
            (char *)(rows[i].allowed_hostname != NULL ? rows[i].allowed_hostname : "");
        s.crl_file = in_dir(rows[i].crl, ".crl");
        end_start(&a, loop, A, rows[i].scheme, &c);
        end_start(&b, loop, B, "https", &s);
        end_meet(&a, &b);
        cr_expect_eq(reaches(&a, &b), rows[i].works, "%s", rows[i].what);
        end_stop(&a);
        end_stop(&b);
        loop_free(loop);
    }
}

static void on_lookup(void *user, const struct peer_lookup *answer)
{
    *(int *)user = answer->matches;
}

/* A certificate may be used from an address that has one of its names, whichever that is. */
Test(peer_tls, names_of_an_address)
{
    static const struct {
        const char *names[2]; /* of the certificate */
        const char *from;
        bool matches;
    } rows[] = {
        {{"node1"}, "192.0.2.1", true},
        {{"node1.fleet.invalid"}, "192.0.2.1", true},
        {{"NODE1.Fleet.invalid"}, "192.0.2.1", true},
        {{"*.fleet.invalid"}, "192.0.2.1", true},
        {{"*.invalid"}, "192.0.2.1", true},
        {{"x.invalid", "*.fleet.invalid"}, "::ffff:192.0.2.1", true},
        {{"behind.fleet.invalid"}, "192.0.2.1", true},
        {{"*.six.invalid"}, "2001:db8:0::1", true},
        {{"remark"}, "192.0.2.1", false},
        {{"fleet.invalid"}, "192.0.2.1", false},
        {{"*.node1.fleet.invalid"}, "192.0.2.1", false},
        {{"*.fleet.invalid"}, "192.0.2.2", false},
    };
    struct loop *loop = loop_new();

    dir = tls_test_dir();
    peer_hosts_file = tls_path(dir, "hosts");
    tls_file_write(peer_hosts_file, "# comment\n\n192.0.2.1\tnode1 node1.fleet.invalid # remark\n"
                                    "192.0.2.2 other.invalid\n2001:DB8::1 a.six.invalid\n"
                                    "192.0.2.1 behind.fleet.invalid");
    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct sockaddr_storage from;
        int matches = -1;

        cr_assert(peer_address_parse(rows[i].from, &from));
        peer_lookup_names(loop, (char **)rows[i].names, rows[i].names[1] != NULL ? 2 : 1, &from,
                          on_lookup, &matches);
        WAIT_FOR(loop, matches >= 0);
        cr_expect_eq(matches, rows[i].matches, "%s from %s", rows[i].names[0], rows[i].from);
    }
    loop_free(loop);
}

static bool is_text(const void *user, const char *name)
{
    return strcmp(user, name) == 0;
}

/* Two PTR records; whatever is cut off is not there. */
Test(peer_tls, names_in_an_answer)
{
    static const uint8_t answer[] = "\1\2\x81\x80\0\1\0\3\0\0\0\0"
                                    "\0011\7in-addr\4arpa\0\0\x0c\0\1"
                                    "\xc0\x0c\0\5\0\1\0\0\0\x09\0\4\1x\xc0\x0e"
                                    "\xc0\x0c\0\x0c\0\1\0\0\0\x09\0\x0b\5short\3lan\0"
                                    "\xc0\x0c\0\x0c\0\1\0\0\0\x09\0\7\4node\xc0\x42";
    size_t len = sizeof(answer) - 1;

    cr_expect(peer_reverse_in_answer(answer, len, is_text, "short.lan"));
    cr_expect(peer_reverse_in_answer(answer, len, is_text, "node.lan"));
    cr_expect_not(peer_reverse_in_answer(answer, len, is_text, "x.in-addr.arpa"));
    for (size_t cut = 0; cut < len; cut++) {
        uint8_t *part = xmalloc(cut + 1); /* so that a sanitizer sees what is read behind it */

        memcpy(part, answer, cut);
        cr_expect_not(peer_reverse_in_answer(part, cut, is_text, "node.lan"), "%zu", cut);
        free(part);
    }
}

Test(peer_tls, much_data_and_a_member_that_comes_back)
{
    enum { FRAMES = 40, BIG_BYTES = 3 << 20 };
    struct loop *loop;
    struct end a, b;
    struct peer_tls_conf conf;

    make_certs();
    loop = loop_new();
    conf = conf_of("member", NULL, "ca");
    end_start(&a, loop, A, "https", &conf);
    end_start(&b, loop, B, "https", &conf);
    end_meet(&a, &b);
    end_meet(&b, &a);
    for (uint64_t i = 1; i <= FRAMES; i++)
        WAIT_FOR(loop, end_say(&a, B, PEER_LANE_BULK, i, i % 8 == 0 ? BIG_BYTES : i * 1000));
    WAIT_FOR(loop, b.last == FRAMES);
    cr_expect_eq(b.frames, FRAMES);
    cr_expect_eq(b.out_of_order, 0);
    end_converse(&a, &b);

    /* another certificate for both, by another authority: seen when they meet again */
    end_stop(&b);
    tls_file_replace(tls_path(dir, "member.pem"), tls_path(dir, "foreign.pem"));
    tls_file_replace(tls_path(dir, "member.key"), tls_path(dir, "foreign.key"));
    tls_file_replace(tls_path(dir, "ca.pem"), tls_path(dir, "other-ca.pem"));
    end_restart(&b);
    end_meet(&b, &a);
    end_converse(&a, &b);
    end_stop(&a);
    end_stop(&b);
    loop_free(loop);
}

/* ---- strangers ---- */

/* Says it in TLS, and goes when it is sent away, or at once. */
static void whisper(const struct end *e, SSL_CTX *ctx, const char *from, const char *what,
                    bool wait)
{
    SSL *ssl = SSL_new(ctx);
    int fd = end_call(e, from);
    char answer[16];

    SSL_set_fd(ssl, fd);
    if (SSL_connect(ssl) == 1 && *what != '\0')
        SSL_write(ssl, what, (int)strlen(what));
    while (wait && SSL_read(ssl, answer, sizeof(answer)) > 0)
        ;
    SSL_free(ssl);
    close(fd);
}

struct flood {
    const struct end *e;
    SSL_CTX *ctx;
    const char *from;
    atomic_bool stop;
    atomic_uint calls;
};

static void *run_flood(void *arg)
{
    static const char *const said[] = {"", "GET / HTTP/1.1\r\n\r\n", "CNVP"};
    struct flood *f = arg;

    for (unsigned int i = 0; !atomic_load(&f->stop); i++) {
        whisper(f->e, f->ctx, f->from, said[i % ARRAY_LEN(said)], i % 3 == 1);
        atomic_fetch_add(&f->calls, 1);
    }
    return NULL;
}

/* Some say nothing, others shake hands without end. Without mutual TLS, to get that far. */
Test(peer_tls, strangers_do_not_keep_members_out)
{
    static const char *const hosts[] = {"127.0.0.1", "127.0.0.2", "127.0.0.2", "127.0.0.3"};
    struct flood floods[ARRAY_LEN(hosts)];
    pthread_t threads[ARRAY_LEN(hosts)];
    struct peer_tls_conf conf;
    struct loop *loop;
    struct end a, b;
    int idle[300];

    signal(SIGPIPE, SIG_IGN); /* they are sent away */
    make_certs();
    loop = loop_new();
    conf = conf_of("member", NULL, NULL);
    conf.auto_tls = true;
    end_start(&a, loop, A, "https", &conf);
    for (size_t i = 0; i < ARRAY_LEN(idle); i++) {
        idle[i] = end_call(&a, "127.0.0.1");
        cr_assert_eq(send(idle[i], i % 2 == 0 ? "GET /" : "\x16\x03\x01\x02", 4, MSG_NOSIGNAL), 4);
    }
    for (size_t i = 0; i < ARRAY_LEN(hosts); i++) {
        floods[i] =
            (struct flood){.e = &a, .ctx = SSL_CTX_new(TLS_client_method()), .from = hosts[i]};
        cr_assert_eq(pthread_create(&threads[i], NULL, run_flood, &floods[i]), 0);
    }
    WAIT_FOR(loop, atomic_load(&floods[0].calls) > 10);
    end_start(&b, loop, B, "https", &conf);
    end_meet(&a, &b);
    end_meet(&b, &a);
    end_converse(&a, &b);
    for (size_t i = 0; i < ARRAY_LEN(hosts); i++)
        atomic_store(&floods[i].stop, true);
    end_stop(&a); /* ends those that wait for an answer */
    for (size_t i = 0; i < ARRAY_LEN(hosts); i++) {
        pthread_join(threads[i], NULL);
        SSL_CTX_free(floods[i].ctx);
    }
    for (size_t i = 0; i < ARRAY_LEN(idle); i++)
        close(idle[i]);
    end_stop(&b);
    loop_free(loop);
}

Test(peer_tls, what_cannot_be_started)
{
    static const struct {
        const char *cert, *ca, *error;
    } rows[] = {
        {NULL, NULL, "KeyFile and CertFile are not presented"},
        {"member", "nothing", "nothing.pem: no such file"},
    };
    struct loop *loop = loop_new();
    int port = 0, fd = listen_at(&port);
    struct peers_listener listener = {.fd = fd, .url = "https://127.0.0.1:1"};
    struct peers_args args = {
        .loop = loop, .listeners = &listener, .listener_count = 1, .self_urls = ""};

    make_certs();
    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct peer_tls_conf conf = conf_of(rows[i].cert, NULL, rows[i].ca);
        CLEANUP(freep) char *error = NULL;
        struct peers *p;

        args.tls = &conf;
        cr_expect_lt(peers_start(&args, &p, &error), 0);
        cr_expect_not_null(strstr(error, rows[i].error), "%s", error);
    }
    close(fd);
    loop_free(loop);
}
