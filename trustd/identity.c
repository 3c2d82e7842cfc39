/* Executes the program again when its host has become another. */
#include <stdlib.h>
#include <unistd.h>
#include "lib/log/log.h"
#include "lib/trust/files.h"
#include "lib/util/xmalloc.h"
#include "trustd/own_files.h"
#include "trustd/trustd.h"

static bool has_same_identity(const struct trustd *t)
{
    struct trust_error e;
    CLEANUP(closep) int lock = trust_dir_lock(t->dir, &e);
    CLEANUP(host_file_fini) struct host_file host = host_file_read(t->dir);
    CLEANUP(freep) char *key = trust_file_read(t->dir, TRUST_KEY_FILE, NULL);

    return lock >= 0 && key != NULL && strcmp(key, t->key) == 0 &&
           strcmp(host.name, t->self.name) == 0 && strcmp(host.address, t->self.address) == 0 &&
           host.role == t->self.role && host.is_removed == t->self.is_removed &&
           trust_file_exists(t->dir, TRUST_REGISTRY_FILE) == t->self.has_authority;
}

void identity_restart(struct trustd *t)
{
    log_finish();
    if (t->journal_stream != NULL)
        setenv("JOURNAL_STREAM", t->journal_stream, 1);
    execv("/proc/self/exe", t->argv);
    _exit(EXIT_FAILURE);
}

void identity_follow(struct trustd *t)
{
    if (!has_same_identity(t))
        identity_restart(t);
}
