/* Makes a plain snapshot file of what `conclave restore` was given: a file, a pipe or a location. */
#ifndef CONCLAVE_ADMIN_RESTORE_SOURCE_H
#define CONCLAVE_ADMIN_RESTORE_SOURCE_H

#include <jansson.h>
#include <stdbool.h>
#include "admin/json/archive_messages.h"

/* Begin with the first group; a text that was not given is "". */
struct restore_source {
    const char *name, *moment, *timeline, *identity, *credentials_file;
    const char *trust_dir; /* with the settings whose credentials may serve */
    bool wants_authority, guesses_leases, allows_older_users;

    char *
        path; /* of the snapshot. A copy has no name, so this is /proc/self/fd/N, also for children */
    int copy_fd;      /* 0: there is no copy */
    json_t *settings; /* of a location: how it was reached */
    struct arena pool;
    struct archive_fetch fetched; /* empty unless the source is a location */
    json_t *authority;            /* the stored CA, if it was wanted and there is one */
    bool has_other_ca; /* for the caller: the host keeps a CA that is unrelated to the stored one */
    char *point;       /* "revision N", with its time if that is known */
    bool expects_offsite;
    bool is_refused; /* after a failure: the cause is what the location holds, not the way to it */
    struct archive_fetch refusal; /* what the fetch reported then */
};

/* Reports a failure. If it has read standard input, that is the terminal afterwards. */
int restore_source_open(struct restore_source *s);
/* For a real restore: refuses, with admin_fail, a state that needs the operator's choice. */
int restore_source_check(const struct restore_source *s);
/* Copies the snapshot to a private file, which appears only when it is complete. Reports a failure. */
int restore_source_save(const struct restore_source *s, const char *path);
/* Of a location: says how old its newest state is, and warns if `data_dir` is of another cluster. */
void restore_source_explain(const struct restore_source *s, const char *data_dir);
void restore_source_close(struct restore_source *s);

#endif
