/* See terminal.h. */
#include "lib/cli/terminal.h"

#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>
#include "lib/util/macros.h"

static const int ending_signals[] = {SIGHUP, SIGINT, SIGQUIT, SIGTERM};
static struct sigaction old_actions[ARRAY_LEN(ending_signals)];
static struct termios before;
static volatile sig_atomic_t is_changed;

bool terminal_agrees(const char *question)
{
    char reply[16] = "";

    fflush(stdout);
    fprintf(stderr, "%s [y/N] ", question);
    if (fgets(reply, sizeof(reply), stdin) != NULL)
        reply[strcspn(reply, "\r\n")] = '\0';
    return strcasecmp(reply, "y") == 0 || strcasecmp(reply, "yes") == 0;
}

void terminal_restore(void)
{
    if (!is_changed)
        return;
    tcsetattr(STDIN_FILENO, TCSANOW, &before);
    for (size_t i = 0; i < ARRAY_LEN(ending_signals); i++)
        sigaction(ending_signals[i], &old_actions[i], NULL);
    is_changed = false;
}

static void on_signal(int signum)
{
    terminal_restore();
    raise(signum);
}

bool terminal_disable(tcflag_t modes)
{
    struct termios changed;

    if (tcgetattr(STDIN_FILENO, &before) != 0)
        return false;
    for (size_t i = 0; i < ARRAY_LEN(ending_signals); i++)
        sigaction(ending_signals[i], NULL, &old_actions[i]);
    is_changed = true;
    for (size_t i = 0; i < ARRAY_LEN(ending_signals); i++)
        if (old_actions[i].sa_handler != SIG_IGN)
            sigaction(ending_signals[i], &(struct sigaction){.sa_handler = on_signal}, NULL);
    atexit(terminal_restore);
    changed = before;
    changed.c_lflag &= ~modes;
    tcsetattr(STDIN_FILENO, TCSADRAIN, &changed);
    return true;
}
