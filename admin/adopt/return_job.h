/* What one process knows on the way back with the writes, and the changes of the record that the
 * command, its loop and a cancellation share. */
#ifndef CONCLAVE_ADMIN_ADOPT_RETURN_JOB_H
#define CONCLAVE_ADMIN_ADOPT_RETURN_JOB_H

#include "admin/adopt/record.h"
#include "admin/adopt/return_vote.h"
#include "admin/host/config.h"

#define RETURN_COMMAND "`conclave adopt --undo`"
#define RETURN_TOO_LATE                                                                            \
    "Conclave has stopped serving for good: finish the way back with " RETURN_COMMAND
#define RETURN_CANCELING_TEXT "Canceling the way back to etcd."
/* Passes a cancellation on to the unit if the disk has no room for the record. */
#define RETURN_CANCELING_FILE "/run/conclave-adopt.canceling"

enum {
    RETURN_POLL_MS = 100,
    /* How long a command waits for its own member before it leaves that to the unit. */
    RETURN_MEMBER_TIMEOUT_MS = 15000,
};

struct return_data;

struct return_job {
    struct adoption *a;           /* borrowed */
    struct return_record *record; /* a->way_back */
    struct admin_settings settings;
    struct vote vote;
    uint64_t began_ms;
};

void return_job_init(struct return_job *j, struct adoption *a);
void return_job_fini(struct return_job *j);
double return_rehearsal_s(const struct return_job *j);

/* Records that etcd's new files are complete. */
int return_save_export(struct return_job *j, const struct return_data *data);
/* Records that they no longer count. */
int return_drop_export(struct return_job *j);
/* Records that the files are those of the final state. From here on, nothing cancels. */
int return_save_decision(struct return_job *j);
/* Deletes the files, and the way back from the record. */
int return_forget(struct return_job *j);

#endif
