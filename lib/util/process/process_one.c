#include "lib/util/process/process_one.h"

#include <signal.h>
#include <unistd.h>

static void exit_command(int signum)
{
    _exit(128 + signum);
}

/* A forked child has this handler until it executes its program, and must not report success. */
static void exit_server(int signum)
{
    _exit(getpid() == 1 ? 0 : 128 + signum);
}

void process_one_exit_on_signals(enum process_one_kind kind)
{
    void (*handler)(int) = kind == PROCESS_ONE_SERVER ? exit_server : exit_command;

    if (getpid() != 1)
        return;
    signal(SIGTERM, handler);
    signal(SIGINT, handler);
}
