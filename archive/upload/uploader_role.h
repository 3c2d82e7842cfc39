/*
 * The uploader's role, and the rules that decide what a member does next in that role. Nothing here
 * does I/O or reads a clock. uploader.c collects the facts and performs the actions.
 *
 *               TAKE_OVER has written the head
 *     STANDBY ------------------------------------> UPLOADING
 *        |    <------------------------------------     |
 *        |      the head is another member's now,       |
 *        |      or the feed cannot continue             |
 *        '--------------->  DISPLACED  <----------------'
 *            the timeline is gone, has gone back, or has a successor
 *
 * The service then chooses a timeline again, and starts over as STANDBY.
 *
 * Two members may both be UPLOADING for a while. That is safe, because overlapping segments of one
 * history are equal, and every head is a true statement. The waits only avoid duplicate work.
 *
 * Times are milliseconds of this host's monotonic clock, and 0 means "never".
 */
#ifndef CONCLAVE_ARCHIVE_UPLOAD_UPLOADER_ROLE_H
#define CONCLAVE_ARCHIVE_UPLOAD_UPLOADER_ROLE_H

#include <stdbool.h>
#include <stdint.h>

enum uploader_role { UPLOADER_STANDBY, UPLOADER_UPLOADING, UPLOADER_DISPLACED };

/* How far a member or the head has come. */
struct uploader_position {
    int64_t revision;     /* 0 in a head: there is no head yet */
    uint64_t lease_index; /* 0 in a head: it has no leases yet */
};

/* What a member remembers between steps. Zeroed for each timeline. */
struct uploader_state {
    enum uploader_role role;
    uint64_t read_ms;      /* when the head was last read */
    uint64_t changed_ms;   /* when a read last found it changed */
    uint64_t sealed_ms;    /* when this member last sealed a segment */
    uint64_t published_ms; /* when it last wrote the head */
    uint64_t cut_off_ms;   /* when it last had neither a quorum nor revisions to upload */
    struct uploader_position awaited; /* A standby waits for the head to reach this position, */
    uint64_t awaited_ms;              /* since this time. */
    /* How often the uploader has changed during that wait. The store may be slow for every member,
     * so each change doubles the wait. */
    unsigned int takeovers;
    bool is_unpublished; /* The head in memory is newer than the one in the store. */
};

/* What a member knows at the start of a step. */
struct uploader_facts {
    uint64_t period_ms; /* All waits are multiples of this. */
    bool is_final;      /* The member or the service is going away, so nothing may be held back. */

    struct uploader_position member;
    unsigned int rank; /* Members with a lower rank take over sooner. */
    bool has_quorum;

    struct uploader_position head;
    bool head_names_member;
    bool head_has_time;

    /* The feed. A member has one while it is UPLOADING, and keeps it when it is displaced. */
    bool has_feed;
    bool has_sealed_segment; /* A segment awaits its upload. */
    bool has_revisions;      /* in the open segment */
    bool is_segment_full;
    bool has_lost_revisions; /* A compaction has removed those after the open segment. */
    bool is_feed_checked;    /* The member has shown that it has the head's revision. */
    bool has_lease_changes;
    bool is_lease_log_full;
    bool are_leases_read; /* No change of a lease is unread. */
};

/* Every action but WAIT starts by reading the head, which may change the role. While uploading,
 * each one also uploads the pending changes of leases. */
enum uploader_action {
    UPLOADER_WAIT,
    UPLOADER_READ_HEAD,
    UPLOADER_TAKE_OVER, /* only if the decision is the same with the head that was just read */
    UPLOADER_UPLOAD_SEGMENT,
    UPLOADER_RECORD_GAP,
    UPLOADER_CONFIRM_IDLE, /* Advance the head's time, since its revision is still current. */
    UPLOADER_UPLOAD_LEASES,
    UPLOADER_PUBLISH_HEAD,
};

enum takeover_reason {
    TAKEOVER_NONE,
    TAKEOVER_NO_HEAD,  /* No member has uploaded to this timeline yet. */
    TAKEOVER_OWN_HEAD, /* The head names this member, as after a restart of its service. */
    TAKEOVER_STALLED,  /* The head lags and has stopped changing. */
    TAKEOVER_SLOW,     /* The head changes, but has lagged for much longer. */
    TAKEOVER_SILENT,   /* The head has not changed for long, not even to confirm an idle time. */
};

struct uploader_decision {
    enum uploader_action action;
    enum takeover_reason reason; /* of UPLOADER_TAKE_OVER */
    /* The histories need no comparison before the upload. The feed has compared what it holds, and
     * the member may be gone by now. */
    bool skips_comparison;
};

/* Returns the state with the waits started or ended that the facts call for. Call it before each
 * uploader_decide. */
struct uploader_state uploader_track(struct uploader_state state,
                                     const struct uploader_facts *facts, uint64_t now_ms);
struct uploader_decision uploader_decide(const struct uploader_state *state,
                                         const struct uploader_facts *facts, uint64_t now_ms);
/* Why a standby should replace the head's uploader, if at all. */
enum takeover_reason uploader_takeover_reason(const struct uploader_state *state,
                                              const struct uploader_facts *facts, uint64_t now_ms);

enum head_verdict {
    HEAD_IS_OWN,    /* Keep uploading. */
    HEAD_IS_BEHIND, /* Keep uploading, and write the head again. */
    HEAD_IS_TAKEN,  /* Another process has come at least as far. Stand by. */
};

/* What an uploader does about the head that it has read. It gives way only to a head that is as far
 * as its own, so every finished upload counts, however often a slow store makes members take over. */
enum head_verdict uploader_judge_head(int64_t own_revision, int64_t found_revision,
                                      bool is_own_head);

#endif
