/*
 * Decides when this member makes a full backup or stores the CA. A backup runs in a child process.
 *
 * All members see from the listing what is due. The uploader acts at once, and the others after a
 * wait that grows with their rank, unless a member keeps renewing its claim to be at work.
 */
#ifndef CONCLAVE_ARCHIVE_UPLOAD_SCHEDULE_H
#define CONCLAVE_ARCHIVE_UPLOAD_SCHEDULE_H

#include "archive/upload/child.h"
#include "archive/site/site.h"

/* Zeroed for each timeline. Times are of the monotonic clock, and 0 is "never". */
struct schedule {
    uint64_t looked_ms, due_ms;
    struct head first_head;        /* as it was found when the timeline was chosen */
    struct name newest, scheduled; /* the backups that the next fields are about */
    struct manifest manifest;
    uint64_t newest_ms;      /* when it was first listed */
    int64_t scheduled_ms;    /* when it was made; may be negative */
    int64_t found_time_ms;   /* its time on the cluster's clock, until its age is known */
    bool recipients_settled; /* a backup for these settings has been seen */
    struct name claim;       /* the last one of another member, */
    uint64_t claim_ms;       /* and when it appeared */

    struct note rehearsal; /* whose findings the site has, */
    uint64_t findings_ms;  /* and when they appeared */

    struct child child;
    uint64_t claimed_ms;
    uint64_t uploads;        /* of backups and of the CA, from here */
    bool is_owed;            /* A backup was requested, and none has succeeded since. */
    struct io_error failure; /* of the last backup, while one is still due */

    uint64_t authority_due_ms, authority_settled; /* the digest that was seen in the store */
    int64_t authority_number;                     /* of the newest copy at that time */
    bool has_authority;                           /* the store has this host's, or a later one */
};

/* Reads the timeline's backups and findings. These return 0 or -1. */
int schedule_look(struct schedule *c, struct site *s, struct io_error *e);
/* Clears *is_requested when it starts that backup. */
int schedule_step(struct schedule *c, struct site *s, bool is_uploader, atomic_bool *is_requested,
                  struct io_error *e);
void schedule_fini(struct schedule *c); /* ends the child */

#endif
