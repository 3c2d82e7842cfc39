/* conclave-restore: a member's data directory from a snapshot file. See restore/README.md. */
#include <errno.h>
#include <getopt.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "raftd/wal/wal.h"
#include "restore/follow.h"
#include "restore/report.h"
#include "restore/restore.h"
#include "restore/takeover.h"

enum option_code {
    OPTION_NAME = 256,
    OPTION_DATA_DIR,
    OPTION_WAL_DIR,
    OPTION_CLUSTER,
    OPTION_TOKEN,
    OPTION_PEER_URLS,
    OPTION_MEMBER_IDS,
    OPTION_SKIP_HASH_CHECK,
    OPTION_BUMP_REVISION,
    OPTION_MARK_COMPACTED,
    OPTION_RECOVER,
    OPTION_FORMER_DIR,
    OPTION_FORMER_WAL_DIR,
    OPTION_HAD_LOGINS,
    OPTION_ALLOW_OLDER_USERS,
    OPTION_MEMBER_DIR,
    OPTION_MEMBER_WAL_DIR,
    OPTION_WITHOUT_V3,
    OPTION_EXPECT_OFFSITE,
    OPTION_CHECK_WAL,
    OPTION_TAKE_OVER,
    OPTION_FOLLOW_INTO,
    OPTION_NEW_WAL_DIR,
    OPTION_ELECTION_TIMEOUT,
    OPTION_ETCD_VERSION,
    OPTION_FORCE_NEW_CLUSTER,
    OPTION_AWAIT_PEERS,
    OPTION_PEER_CERT,
    OPTION_PEER_KEY,
    OPTION_JSON,
    OPTION_JSON_UNSET,
    OPTION_MEMORY_MAP, /* etcd's --initial-memory-map-size: nothing here needs it */
};

static const struct option options[] = {
    {"name", required_argument, NULL, OPTION_NAME},
    {"data-dir", required_argument, NULL, OPTION_DATA_DIR},
    {"wal-dir", required_argument, NULL, OPTION_WAL_DIR},
    {"initial-cluster", required_argument, NULL, OPTION_CLUSTER},
    {"initial-cluster-token", required_argument, NULL, OPTION_TOKEN},
    {"initial-advertise-peer-urls", required_argument, NULL, OPTION_PEER_URLS},
    {"member-ids", required_argument, NULL, OPTION_MEMBER_IDS},
    {"skip-hash-check", optional_argument, NULL, OPTION_SKIP_HASH_CHECK},
    {"bump-revision", required_argument, NULL, OPTION_BUMP_REVISION},
    {"mark-compacted", optional_argument, NULL, OPTION_MARK_COMPACTED},
    {"recover-above", required_argument, NULL, OPTION_RECOVER},
    {"former-dir", required_argument, NULL, OPTION_FORMER_DIR},
    {"former-wal-dir", required_argument, NULL, OPTION_FORMER_WAL_DIR},
    {"had-logins", optional_argument, NULL, OPTION_HAD_LOGINS},
    {"allow-older-users", optional_argument, NULL, OPTION_ALLOW_OLDER_USERS},
    {"member-dir", required_argument, NULL, OPTION_MEMBER_DIR},
    {"member-wal-dir", required_argument, NULL, OPTION_MEMBER_WAL_DIR},
    {"without-v3", no_argument, NULL, OPTION_WITHOUT_V3},
    {"expect-offsite", optional_argument, NULL, OPTION_EXPECT_OFFSITE},
    {"check-wal", required_argument, NULL, OPTION_CHECK_WAL},
    {"take-over", required_argument, NULL, OPTION_TAKE_OVER},
    {"follow-into", required_argument, NULL, OPTION_FOLLOW_INTO},
    {"new-wal-dir", required_argument, NULL, OPTION_NEW_WAL_DIR},
    {"election-timeout", required_argument, NULL, OPTION_ELECTION_TIMEOUT},
    {"etcd-version", required_argument, NULL, OPTION_ETCD_VERSION},
    {"force-new-cluster", optional_argument, NULL, OPTION_FORCE_NEW_CLUSTER},
    {"await-peers", no_argument, NULL, OPTION_AWAIT_PEERS},
    {"peer-cert-file", required_argument, NULL, OPTION_PEER_CERT},
    {"peer-key-file", required_argument, NULL, OPTION_PEER_KEY},
    {"json", no_argument, NULL, OPTION_JSON},
    {"grpc-gateway-unset", required_argument, NULL, OPTION_JSON_UNSET},
    {"initial-memory-map-size", required_argument, NULL, OPTION_MEMORY_MAP},
    {NULL, 0, NULL, 0},
};

static bool read_bool(const char *text, bool *ret)
{
    *ret = text == NULL || strcmp(text, "true") == 0 || strcmp(text, "1") == 0;
    return *ret || strcmp(text, "false") == 0 || strcmp(text, "0") == 0;
}

static bool read_number(const char *text, uint64_t *ret)
{
    char *end;

    errno = 0;
    *ret = strtoull(text, &end, 10);
    return errno == 0 && end != text && *end == '\0' && *text != '-';
}

/* With --take-over, only `take_over` and the WAL directory count. */
static bool take_option(struct restore_args *a, struct takeover_args *take_over, int code,
                        const char *value)
{
    switch (code) {
    case OPTION_NAME:
        a->name = value;
        return true;
    case OPTION_DATA_DIR:
        a->data_dir = value;
        return true;
    case OPTION_WAL_DIR:
        a->wal_dir = value;
        return true;
    case OPTION_CLUSTER:
        a->initial_cluster = value;
        return true;
    case OPTION_TOKEN:
        a->initial_cluster_token = value;
        return true;
    case OPTION_PEER_URLS:
        a->advertise_peer_urls = value;
        return true;
    case OPTION_MEMBER_IDS:
        a->member_ids = value;
        return true;
    case OPTION_SKIP_HASH_CHECK:
        return read_bool(value, &a->skip_hash_check);
    case OPTION_BUMP_REVISION:
        return read_number(value, &a->bump_revision);
    case OPTION_MARK_COMPACTED:
        return read_bool(value, &a->mark_compacted);
    case OPTION_RECOVER:
        a->recovers = true;
        return read_number(value, &a->known_revision);
    case OPTION_FORMER_DIR:
        a->former_dir = value;
        return true;
    case OPTION_FORMER_WAL_DIR:
        a->former_wal_dir = value;
        return true;
    case OPTION_HAD_LOGINS:
        return read_bool(value, &a->had_logins);
    case OPTION_ALLOW_OLDER_USERS:
        return read_bool(value, &a->allows_older_users);
    case OPTION_MEMBER_DIR:
        a->member_dir = value;
        return true;
    case OPTION_MEMBER_WAL_DIR:
        a->member_wal_dir = value;
        return true;
    case OPTION_WITHOUT_V3:
        a->without_v3 = true;
        return true;
    case OPTION_EXPECT_OFFSITE:
        return read_bool(value, &a->expects_offsite);
    case OPTION_TAKE_OVER:
        take_over->data_dir = value;
        return true;
    case OPTION_FOLLOW_INTO:
        take_over->follow_into = value;
        return true;
    case OPTION_NEW_WAL_DIR:
        take_over->new_wal_dir = value;
        return true;
    case OPTION_ETCD_VERSION:
        take_over->etcd_version = value;
        return true;
    case OPTION_ELECTION_TIMEOUT:
        return read_number(value, &take_over->election_ms);
    case OPTION_FORCE_NEW_CLUSTER:
        return read_bool(value, &take_over->force_new_cluster);
    case OPTION_AWAIT_PEERS:
        take_over->awaits_peers = true;
        return true;
    case OPTION_PEER_CERT:
        take_over->peer_cert_file = value;
        return true;
    case OPTION_PEER_KEY:
        take_over->peer_key_file = value;
        return true;
    case OPTION_JSON_UNSET:
        return read_bool(value, &take_over->is_json_unset);
    case OPTION_JSON:
        report_as_json();
        return true;
    case OPTION_MEMORY_MAP:
        return true;
    }
    return false;
}

/* Returns the exit status, which is 0 if a keyspace can be rebuilt from this WAL alone. Opening it
 * cuts a torn tail off, so the caller must hold the data directory's lock. */
static int check_wal(const char *dir)
{
    struct wal_error why = {.text = ""};
    struct wal *wal = NULL;
    int r = wal_open(&(struct wal_options){.wal_dir = dir}, NULL, &wal, &why);
    uint64_t first = r == 0 ? wal_info(wal)->first_index : 0;

    if (r != 0)
        fputs(*why.text != '\0' ? why.text : strerror(-r), stderr);
    else if (first != 1)
        fprintf(stderr, "it begins at entry %" PRIu64, first);
    wal_close(wal);
    return first != 1;
}

int main(int argc, char **argv)
{
    struct restore_args args = {
        .name = "default",
        .initial_cluster = "default=http://localhost:2380",
        .initial_cluster_token = "etcd-cluster",
        .advertise_peer_urls = "http://localhost:2380",
    };
    CLEANUP(freep) char *error = NULL;
    CLEANUP(freep) char *summary = NULL;
    CLEANUP(freep) char *data_dir = NULL;
    struct takeover_args take_over = {
        .election_ms = 1000, .new_wal_dir = "", .peer_cert_file = "", .peer_key_file = ""};
    int code, at = 0, r;

    while ((code = getopt_long(argc, argv, "", options, &at)) != -1) {
        if (code == '?')
            return 1; /* getopt said what */
        if (code == OPTION_CHECK_WAL)
            return check_wal(optarg);
        if (!take_option(&args, &take_over, code, optarg)) {
            fprintf(stderr, "Error: invalid argument \"%s\" for \"--%s\" flag\n",
                    optarg != NULL ? optarg : "", options[at].name);
            return 1;
        }
    }
    if (optind + (args.member_dir == NULL && take_over.data_dir == NULL) != argc) {
        fprintf(stderr, "Error: snapshot restore requires exactly one argument\n");
        return 1;
    }
    args.snapshot = argv[optind];
    if (args.data_dir == NULL || *args.data_dir == '\0')
        args.data_dir = data_dir = xasprintf("%s.etcd", args.name);
    take_over.wal_dir = args.wal_dir;
    if (take_over.data_dir != NULL && take_over.follow_into != NULL)
        follow(&take_over);
    r = take_over.data_dir != NULL ? takeover(&take_over, &error)
                                   : restore_member(&args, &summary, &error);
    if (r != 0)
        report(REPORT_ERROR, error);
    else if (summary != NULL)
        report(REPORT_PROGRESS, summary);
    return r != 0;
}
