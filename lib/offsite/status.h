/*
 * What conclave-archive knows of the off-host copies, whichever member has uploaded them. It keeps
 * this in a JSON file of its state directory, with the names of the fields below, and removes the
 * file while off-host backups are off. The member makes metrics of it. Times are Unix milliseconds,
 * and 0 is "none".
 */
#ifndef CONCLAVE_OFFSITE_STATUS_H
#define CONCLAVE_OFFSITE_STATUS_H

#include "lib/offsite/settings.h"

#define OFFSITE_STATE_DIR "/var/lib/conclave_archive"
#define OFFSITE_STATUS_FILE "status.json"

enum { OFFSITE_STATUS_PERIOD_S = 30 }; /* the file is written at least so often */
enum { OFFSITE_TIMELINE_BYTES = 48 };
/* A cluster that writes nothing to its location for so long has stopped. An idle one rehearses within
 * 13 minutes, even if only its last member is left to do so. */
enum { OFFSITE_SILENT_S = 1200 };

struct offsite_status {
    int64_t updated_ms;
    uint64_t cluster_id; /* of the local member; 0: unknown. A hexadecimal text in the file */
    char location[OFFSITE_ERROR_BYTES]; /* of the settings in use */
    int64_t interval_s;                 /* the same */
    bool archive;                       /* the same */
    bool is_uploader;                   /* this member does the uploads now */

    int64_t backup_ms, backup_revision; /* the newest verified backup in the location */
    /* The newest moment that a restore can reach. It also advances while nobody writes. */
    int64_t archive_ms, archive_revision;
    bool has_authority; /* the location has the current CA */
    /* When the newest gap in the archive was found, and the first and last revision that it lacks;
     * 0 once retention has removed what precedes it. */
    int64_t gap_ms, gap_first, gap_last;

    char timeline[OFFSITE_TIMELINE_BYTES]; /* the cluster's own */
    int64_t rehearsed_ms;                  /* when the last rehearsal of a restore began */
    /* The newest range without a gap that it found restorable. */
    int64_t restorable_first_ms, restorable_first_revision;
    int64_t restorable_last_ms, restorable_last_revision;
    bool is_broken;    /* The newest state cannot be restored, and no backup has mended that yet. */
    int64_t damage_ms; /* when a lost or corrupt object was last found, */
    char damage[OFFSITE_ERROR_BYTES];        /* and which */
    char competitor[OFFSITE_TIMELINE_BYTES]; /* another timeline that is being written; "": none */
    int64_t trial_ms, trial_revision;        /* the last complete trial restore that succeeded */

    int64_t failing_since_ms;        /* 0: the last attempt succeeded */
    char error[OFFSITE_ERROR_BYTES]; /* why it failed */
};

/* Both return 0 or a negative errno. Saving is atomic, and does not fsync. */
int offsite_status_load(const char *path, struct offsite_status *ret);
int offsite_status_save(const char *path, const struct offsite_status *s);

json_t *offsite_status_to_json(const struct offsite_status *s); /* a new object */
void offsite_status_from_json(const json_t *object, struct offsite_status *ret);

#endif
