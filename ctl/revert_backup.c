/* See revert_backup.h. */
#include "ctl/revert_backup.h"

#include <inttypes.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include "ctl/backup_file.h"
#include "lib/cli/moment.h"
#include "lib/etcd/rpc.pb-c.h"
#include "lib/stream/compression.h"
#include "lib/stream/owner.h"
#include "lib/util/clock.h"
#include "lib/util/scratch_dir.h"
#include "lib/util/xmalloc.h"
#include "stored/kv/etcd_buckets.h"

/* Returns the exit status of the program, which has printed its own error. */
static int run_fetch(const struct ctl_args *a, const char *program, const char *output)
{
    static const char *const passed[] = {"to", "identity", "settings", "timeline"};
    CLEANUP(freep) char *why = NULL;
    char *flags[ARRAY_LEN(passed)] = {0};
    /* A revert takes no lease from the file. */
    const char *argv[ARRAY_LEN(passed) + 7] = {program,    "fetch", ctl_args_string(a, "from"),
                                               "--output", output,  "--guess-leases"};
    size_t count = 6;
    int status;
    pid_t pid;

    for (size_t i = 0; i < ARRAY_LEN(passed); i++)
        if (ctl_args_given(a, passed[i]))
            argv[count++] = flags[i] =
                xasprintf("--%s=%s", passed[i], ctl_args_string(a, passed[i]));
    pid = ctl_spawn(argv, NULL, 0, CTL_SPAWN_TIED | CTL_SPAWN_NO_OUTPUT, &why);
    if (pid < 0)
        ctl_die(CTL_EXIT_ERROR,
                "conclave-archive cannot be run: %s; it comes with the package conclave", why);
    for (size_t i = 0; i < ARRAY_LEN(passed); i++)
        free(flags[i]);
    if (waitpid(pid, &status, 0) != pid || !WIFEXITED(status))
        ctl_die(CTL_EXIT_ERROR, "conclave-archive was killed");
    return WEXITSTATUS(status);
}

static int open_fetched(const struct ctl_args *a, struct snapshot_file *ret, char **ret_error)
{
    CLEANUP(freep) char *program = ctl_libexec_path("conclave-archive");
    CLEANUP(freep) char *output = NULL;
    struct scratch_dir scratch = {0};
    char *why = scratch_dir_open(&scratch);
    int status, r;

    if (why != NULL)
        ctl_die(CTL_EXIT_ERROR, "%s", why);
    output = xasprintf("%s/snapshot.db", scratch.dir);
    status = run_fetch(a, program, output);
    r = status == 0 ? snapshot_file_open(output, ret, ret_error) : 0;
    scratch_dir_close(&scratch);
    if (status != 0)
        ctl_exit(CTL_EXIT_ERROR);
    return r;
}

static bool needs_fetch(const char *from, bool has_moment)
{
    CLEANUP(freep) char *manifest = xasprintf("%s.json", from);
    CLEANUP(source_freep) struct source *file = NULL;
    enum format format;
    struct io_error e;
    struct stat st;

    if (strcmp(from, "-") == 0 || owner_stat(AT_FDCWD, from, &st) != 0)
        return strstr(from, "://") != NULL;
    if (!S_ISREG(st.st_mode))
        return S_ISDIR(st.st_mode);
    if (has_moment && owner_stat(AT_FDCWD, manifest, &st) == 0 &&
        strstr(from, "/backups/0") != NULL)
        return true; /* one backup of an archive */
    file = source_open(from, &e);
    return file != NULL && source_format(file, &format, &e) == 0 && format == FORMAT_AGE;
}

static int64_t revision_in_file(const struct ctl_args *a)
{
    struct moment moment;
    char *why;

    if (!ctl_args_given(a, "to"))
        return 0;
    if (moment_parse(ctl_args_string(a, "to"), clock_unix_ns() / 1000000, &moment, &why) != 0)
        ctl_die(CTL_EXIT_BAD_ARGS, "%s", why);
    if (moment.revision == 0)
        ctl_die(CTL_EXIT_BAD_ARGS, "with a snapshot file, --to takes a revision and not a time");
    return moment.revision;
}

int64_t revert_backup_open(const struct ctl_args *a, struct snapshot_file *ret)
{
    const char *from = ctl_args_string(a, "from");
    bool fetches = needs_fetch(from, ctl_args_given(a, "to"));
    int64_t revision = fetches ? 0 : revision_in_file(a);
    char *why;

    if ((fetches ? open_fetched(a, ret, &why) : backup_file_open_input(from, ret, &why)) != 0 ||
        (!ctl_args_bool(a, "skip-hash-check") && snapshot_file_verify_hash(ret, &why) != 0) ||
        bbolt_check(&ret->db, &why) != 0)
        ctl_die(CTL_EXIT_ERROR, "%s: %s", fetches ? "the fetched snapshot" : from, why);
    return revision;
}

static bool has_member(const struct bbolt_bucket *members, uint64_t id)
{
    struct bytes value;
    char name[17];

    (void)snprintf(name, sizeof(name), "%" PRIx64, id);
    return bbolt_get(members, bytes_str(name), &value) == 0;
}

/* A snapshot has no cluster ID. A proxy may list itself, without an ID, instead of the members. */
bool revert_backup_is_foreign(struct ctl *c, const struct snapshot_file *file)
{
    const Etcdserverpb__MemberListRequest request = ETCDSERVERPB__MEMBER_LIST_REQUEST__INIT;
    CLEANUP(grpc_error_fini) struct grpc_error error = {0};
    struct bbolt_bucket root = bbolt_root(&file->db), members;
    const Etcdserverpb__MemberListResponse *r;
    bool has_ids = false, is_shared = false;
    ProtobufCMessage *response;
    struct bbolt_cursor cursor;
    struct bbolt_item item;

    if (bbolt_bucket_find(&root, bytes_str(etcd_bucket_names[ETCD_MEMBERS]), &members) != 0)
        return false;
    bbolt_cursor_init(&cursor, &members);
    if (bbolt_cursor_next(&cursor, &item) != 1 ||
        ctl_try(c, &etcd_method_member_list, &request, &response, &error) != 0)
        return false;
    r = (const Etcdserverpb__MemberListResponse *)(void *)response;
    for (size_t i = 0; i < r->n_members; i++) {
        has_ids = has_ids || r->members[i]->id != 0;
        is_shared = is_shared || has_member(&members, r->members[i]->id);
    }
    ctl_answer_free(response);
    return has_ids && !is_shared;
}
