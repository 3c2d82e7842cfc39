#include "admin/adopt/follower.h"

#include <errno.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>
#include "admin/adopt/data.h"
#include "admin/adopt/memory_hold.h"
#include "admin/adopt/notes.h"
#include "admin/adopt/record.h"
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "admin/json/decode.h"
#include "lib/util/xmalloc.h"

enum { RESTARTS_MAX = 2 };

static int start(struct follower *f, const struct adoption *a)
{
    CLEANUP(freep) char *dir = adopt_data_staging(a->data_dir);
    CLEANUP(freep) char *wal = *a->wal_dir != '\0' ? adopt_data_staging(a->wal_dir) : xstrdup("");
    const char *program = admin_helper("conclave-restore");
    int ends[2];

    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends) < 0)
        return admin_fail_path(program, errno);
    f->pid = fork();
    if (f->pid == 0) {
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        if (dup2(ends[1], STDIN_FILENO) >= 0 && dup2(ends[1], STDOUT_FILENO) >= 0)
            execl(program, program, "--take-over", a->old_data_dir, "--wal-dir", a->old_wal_dir,
                  "--election-timeout", a->election_ms, "--etcd-version", a->etcd_version,
                  "--follow-into", dir, "--new-wal-dir", wal, NULL);
        dprintf(STDERR_FILENO, "cannot run %s: %s\n", program, strerror(errno));
        _exit(1);
    }
    close(ends[1]);
    f->stream = f->pid > 0 ? fdopen(ends[0], "r") : NULL;
    if (f->stream != NULL)
        return 0;
    close(ends[0]);
    return admin_fail_path(program, errno);
}

static struct follower_member decode_member(struct arena *pool, const json_t *json)
{
    return (struct follower_member){.id = decode_hex(json, "id"),
                                    .name = decode_text(pool, json, "name"),
                                    .peer_url = decode_text(pool, json, "peer_url"),
                                    .is_voter = field_flag(json, "voter"),
                                    .is_ready = field_flag(json, "ready")};
}

/* One line of the process's output. It has a progress text, a warning or a status. */
struct follower_line {
    const char *progress, *warning; /* or NULL */
    struct follower_status status;
};

static struct follower_line parse_line(struct arena *pool, const char *text)
{
    json_auto_t *json = json_loads(text, 0, NULL);
    struct follower_line line = {
        .progress = decode_optional_text(pool, json, "progress"),
        .warning = decode_optional_text(pool, json, "warning"),
        .status = {.has_responded = json != NULL,
                   .error = decode_optional_text(pool, json, "error"),
                   .is_ready = field_flag(json, "ready"),
                   .is_busy = field_flag(json, "busy"),
                   .is_wal_locked = field_flag(json, "locked"),
                   .has_switch = field_flag(json, "switch"),
                   .cluster_id = decode_hex(json, "cluster"),
                   .member_id = decode_hex(json, "member")},
    };

    DECODE_ARRAY(pool, json_object_get(json, "members"), line.status.members,
                 line.status.member_count, decode_member);
    return line;
}

static void forget_status(struct follower *f)
{
    f->status = (struct follower_status){0};
    arena_fini(&f->pool);
}

/* Leaves no status if the process has ended. Progress means that the copy is being made again. */
static void ask(struct follower *f, struct adoption *a, char request)
{
    CLEANUP(freep) char *text = NULL;
    size_t size = 0;

    forget_status(f);
    if (send(fileno(f->stream), &request, 1, MSG_NOSIGNAL) != 1)
        return;
    while (!f->status.has_responded && getline(&text, &size, f->stream) > 0) {
        struct follower_line line = parse_line(&f->pool, text);

        if (line.progress != NULL) {
            adopt_withdraw(a);
            admin_waiting("%s", line.progress);
        } else if (line.warning != NULL) {
            admin_warn("%s", line.warning);
        } else {
            f->status = line.status;
        }
    }
}

static const char *error_of(const struct follower *f)
{
    return f->status.has_responded ? f->status.error : "conclave-restore has ended unexpectedly";
}

int follower_advance(struct follower *f, struct adoption *a)
{
    for (;; f->restarts++) {
        if (f->stream == NULL && start(f, a) < 0)
            return -1;
        ask(f, a, 'a');
        if (f->status.has_responded || f->restarts == RESTARTS_MAX)
            break;
        adopt_withdraw(a);
        follower_stop(f);
    }
    if (error_of(f) != NULL)
        return admin_fail("cannot convert the data in %s: %s", a->old_data_dir, error_of(f));
    return 0;
}

char *follower_finish(struct follower *f, struct adoption *a)
{
    ask(f, a, 'f');
    return error_of(f) != NULL ? xstrdup(error_of(f)) : NULL;
}

void follower_stop(struct follower *f)
{
    if (f->stream != NULL)
        fclose(TAKE(f->stream));
    while (f->pid > 0 && waitpid(f->pid, NULL, 0) < 0 && errno == EINTR)
        continue;
    f->pid = 0;
    memory_hold_free(TAKE(f->etcd_memory));
    forget_status(f);
}
