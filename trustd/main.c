/* conclave-trustd: options, the identity of its host, and its threads. */
#include <getopt.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <systemd/sd-daemon.h>
#include <unistd.h>
#include "lib/log/log.h"
#include "lib/trust/call.h"
#include "lib/trust/files.h"
#include "lib/util/clock.h"
#include "lib/util/xmalloc.h"
#include "trustd/trustd.h"

static const char usage[] =
    "Usage: conclave-trustd [--dir DIR] [--admin-socket PATH]\n"
    "\n"
    "Renews this host's certificate. On a member it also admits hosts and issues certificates.\n"
    "\n"
    "  --dir DIR            directory of keys and certificates (default " TRUST_DIR ")\n"
    "  --admin-socket PATH  socket of this host's member (default " TRUST_ADMIN_SOCKET ")\n";

static void read_options(struct trustd *t, int argc, char **argv)
{
    static const struct option options[] = {
        {"dir", required_argument, NULL, 'd'},
        {"admin-socket", required_argument, NULL, 's'},
        {"help", no_argument, NULL, 'h'},
        {0},
    };
    int flag;

    while ((flag = getopt_long(argc, argv, "", options, NULL)) == 'd' || flag == 's')
        *(flag == 'd' ? &t->dir : &t->admin_socket) = optarg;
    if (flag == -1 && optind == argc)
        return;
    fputs(usage, flag == 'h' ? stdout : stderr);
    exit(flag == 'h' ? EXIT_SUCCESS : 2);
}

/* A copy that cannot be read is fetched again from the other members, and replaced only then. */
static json_t *read_registry(struct trustd *t)
{
    struct trust_error e = {0};
    json_auto_t *registry = trust_file_read_json(t->dir, TRUST_REGISTRY_FILE, NULL);
    CLEANUP(peer_response_fini) struct peer_response response = {0};
    json_t *json = NULL;
    int r;

    if (registry_is_usable(registry, t->self.key_id))
        return TAKE(registry);
    log_error("%s/" TRUST_REGISTRY_FILE " is unusable; asking the other members for their copy",
              t->dir);
    r = trust_request_as(t->dir, t->key, "refresh", &json, &e);
    response = peer_response_decode(json);
    if (r < 0 || !registry_is_usable(response.registry, t->self.key_id)) {
        log_error("no member has sent its copy%s%s", e.code != TRUST_OK ? ": " : "", e.text);
        return NULL;
    }
    return json_deep_copy(response.registry);
}

/* Under the lock, so that a command that changes the identity has written all of it. */
static int read_identity(struct trustd *t)
{
    struct trust_error e;
    int lock = trust_dir_lock(t->dir, &e);
    int r = lock >= 0 ? trust_host_read(t->dir, &t->self, &e) : -1;

    if (r == 0 && (t->key = trust_file_read(t->dir, TRUST_KEY_FILE, &e)) == NULL)
        r = -1;
    if (lock >= 0)
        close(lock);
    if (r < 0) {
        bool is_enrolled = trust_file_exists(t->dir, TRUST_HOST_FILE);

        log_write(is_enrolled ? LOG_LEVEL_ERROR : LOG_LEVEL_INFO, "%s: %s",
                  is_enrolled ? "this host has lost its identity, and has to join again"
                              : "this host is not enrolled in a cluster",
                  e.text);
        return is_enrolled ? -1 : 0;
    }
    if (t->self.has_authority && (t->registry = read_registry(t)) == NULL)
        return -1;
    log_info("this host is the %s %s of the cluster %s", trust_role_name(t->self.role),
             t->self.name, t->self.cluster);
    return 1;
}

int main(int argc, char **argv)
{
    static struct trustd t = {
        .dir = TRUST_DIR, .admin_socket = TRUST_ADMIN_SOCKET, .lock = PTHREAD_MUTEX_INITIALIZER};
    int r;

    t.argv = argv;
    if (getenv("JOURNAL_STREAM") != NULL)
        t.journal_stream = xstrdup(getenv("JOURNAL_STREAM"));
    read_options(&t, argc, argv);
    signal(SIGPIPE, SIG_IGN);
    /* A core dump would have the CA key. */
    prctl(PR_SET_DUMPABLE, 0);
    prctl(PR_SET_NAME, "conclave-trustd"); /* It is "exe" once it has executed itself. */
    json_object_seed(0);
    if (log_open("trustd", LOG_LEVEL_INFO, LOG_FORMAT_TEXT, "default") < 0)
        return EXIT_FAILURE;
    t.started_ms = clock_monotonic_ms();
    r = read_identity(&t);
    if (r == 0)
        sd_notify(0, "READY=1");
    if (r > 0) {
        copies_check_start(&t);
        r = server_run(&t);
    }
    log_finish();
    /* Other threads may be in a request. Files are replaced atomically, so nothing waits for them. */
    _exit(r < 0 ? EXIT_FAILURE : EXIT_SUCCESS);
}
