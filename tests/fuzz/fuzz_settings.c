/* First byte even: a configuration file. Odd: flags, one a line. */
#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/util/cluster/hosts.h"
#include "lib/settings/settings.h"
#include "tests/fuzz/fuzz.h"

enum { FLAGS_MAX = 64 };

static int read_flags(struct setting_layer *layer, struct bytes lines, struct settings_error *e)
{
    CLEANUP(freep) char *text = xstrndup((const char *)lines.data, lines.len);
    char *argv[FLAGS_MAX + 2] = {(char[]){"conclave"}}, *rest = NULL;
    enum settings_action action;
    int argc = 1;

    for (char *line = strtok_r(text, "\n", &rest); line != NULL && argc <= FLAGS_MAX;
         line = strtok_r(NULL, "\n", &rest))
        argv[argc++] = line;
    return settings_read_flags(layer, argc, argv, &action, e);
}

/* Only the parser runs. settings_expand_cluster() would send mutated names to a name server. */
static void read_hosts(const char *text)
{
    CLEANUP(freep) struct hosts *hosts = xcalloc(1, sizeof(*hosts));
    CLEANUP(freep) char *why = NULL;
    int r = hosts_add(hosts, text != NULL ? text : "", &why);

    assert((r == 0) == (why == NULL));
}

static void run(struct bytes input)
{
    struct setting_layer layer;
    struct settings_error e = {0};
    struct bytes rest;
    int r;

    if (input.len == 0)
        return;
    rest = bytes_of(input.data + 1, input.len - 1);
    setting_layer_init(&layer);
    if ((input.data[0] & 1) == 0)
        r = settings_read_yaml(&layer, "file.yml", rest.data, rest.len, &e);
    else
        r = read_flags(&layer, rest, &e);
    assert((r == 0) == (e.text == NULL));
    read_hosts(layer.values[settings_find("cluster-members")].text);
    settings_error_fini(&e);
    setting_layer_fini(&layer);
}

/* A list of aliases to one text: read as it stands, it is the product of the two. */
static void seed_aliases(struct fuzz_corpus *c)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    buf_append(&b, "name: &a ", 9);
    for (int i = 0; i < 20000; i++)
        buf_append_u8(&b, 'x');
    buf_append(&b, "\nlisten-client-urls: [", 22);
    for (int i = 0; i < 5000; i++)
        buf_append(&b, "*a ,", 4);
    buf_append(&b, "*a ]\n", 5);
    fuzz_add_kind(c, 0, buf_bytes(&b));
}

static void seed(struct fuzz_corpus *c)
{
    static const char *const files[] = {
        "name: 'a b'\nsnapshot-count: 5\npre-vote: no\ngrpc-keepalive-min-time: 5s\n",
        "listen-client-urls: [http://127.0.0.1:2]\nauto-compaction-retention: \"1\"\n",
        "Peer-Transport-Security: {Auto-TLS: false}\n",
        "discovery-config: {token: t, client: {secure: {cacert: c}, auth: {token: x}}}\n",
        "name: &n m1\ndata-dir: *n\n",
        "cluster:\n  members: {a: 127.0.0.1, b: '::1'}\n  spares:\n    c: localhost\ncors: []\n",
    };
    static const char *const flags[] = {
        "--name=a\n--listen-client-urls=http://127.0.0.1:1,http://[::1]:2\n-heartbeat-interval\n100",
        "--log-level=info,raftd=debug\n--version",
        "--cluster-members=a=127.0.0.1, b=::1,c=localhost",
        "--cors=*\n--feature-gates=A=true,B=false\n--auto-compaction-retention=1h30m",
    };

    for (size_t i = 0; i < ARRAY_LEN(files); i++)
        fuzz_add_kind(c, 0, bytes_str(files[i]));
    for (size_t i = 0; i < ARRAY_LEN(flags); i++)
        fuzz_add_kind(c, 1, bytes_str(flags[i]));
    seed_aliases(c);
}

const struct fuzz_target fuzz_settings = {
    .name = "settings", .runs = 1000, .long_runs = 20000, .seed = seed, .run = run};
