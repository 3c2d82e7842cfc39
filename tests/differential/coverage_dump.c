/*
 * coverage.sh links this into its stored, because gcov writes the counts only at an orderly exit.
 * On SIGWINCH the process writes them and stops, so that the search can then kill it (faults.py).
 */
#include <gcov.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdlib.h>
#include <unistd.h>

static sem_t asked;

static void on_signal(int number)
{
    sem_post(&asked);
}

/* A thread of its own, because gcov allocates memory, which a signal handler must not. */
static void *dump_and_stop(void *unused)
{
    while (sem_wait(&asked) != 0) {
    }
    __gcov_dump();
    kill(getpid(), SIGSTOP);
    return NULL;
}

__attribute__((constructor)) static void start(void)
{
    sigset_t all, old;
    pthread_t thread;

    sigfillset(&all); /* The daemon takes its signals on its own thread. */
    pthread_sigmask(SIG_SETMASK, &all, &old);
    if (sem_init(&asked, 0, 0) != 0 || pthread_create(&thread, NULL, dump_and_stop, NULL) != 0)
        abort();
    pthread_sigmask(SIG_SETMASK, &old, NULL);
    signal(SIGWINCH, on_signal);
}
