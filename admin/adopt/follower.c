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

/* Leaves no status if the process has ended. Progress means that the copy is being made again. */
static void ask(struct follower *f, struct adoption *a, char request)
{
    CLEANUP(freep) char *line = NULL;
    size_t size = 0;

    json_decref(TAKE(f->status));
    if (send(fileno(f->stream), &request, 1, MSG_NOSIGNAL) != 1)
        return;
    while (f->status == NULL && getline(&line, &size, f->stream) > 0) {
        json_auto_t *response = json_loads(line, 0, NULL);
        const char *text;

        if (json_unpack(response, "{s:s}", "progress", &text) == 0) {
            adopt_withdraw(a);
            admin_waiting("%s", text);
        } else if (json_unpack(response, "{s:s}", "warning", &text) == 0) {
            admin_warn("%s", text);
        } else {
            f->status = json_incref(response);
        }
    }
}

static const char *error_of(const struct follower *f)
{
    return f->status != NULL ? json_string_value(json_object_get(f->status, "error"))
                             : "conclave-restore has ended unexpectedly";
}

int follower_advance(struct follower *f, struct adoption *a)
{
    for (;; f->restarts++) {
        if (f->stream == NULL && start(f, a) < 0)
            return -1;
        ask(f, a, 'a');
        if (f->status != NULL || f->restarts == RESTARTS_MAX)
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
    json_decref(TAKE(f->status));
}
