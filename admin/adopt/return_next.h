/*
 * Decides what a host does next on the way back that keeps the writes. Nothing here performs I/O.
 *
 * return_loop.c begins each pass with a view in which nothing has been asked yet. Some facts are slow
 * to get, so return_next asks for them with an action of their own when it needs them. The loop
 * performs that action, adds the result to the view, and calls return_next again.
 */
#ifndef CONCLAVE_ADMIN_ADOPT_RETURN_NEXT_H
#define CONCLAVE_ADMIN_ADOPT_RETURN_NEXT_H

#include <stdbool.h>
#include <stddef.h>
#include "admin/adopt/return_state.h"

/* How far the rows of the agreement (lib/proto/freeze.h) can be trusted in this pass. */
enum return_contact {
    CONTACT_NOT_ASKED,
    CONTACT_NONE,      /* The member does not respond, or has neither a leader nor a final state. */
    CONTACT_LOCAL,     /* The rows are the member's own, which lag while it replays its log. */
    CONTACT_CONFIRMED, /* The rows were read through the Raft log, so they are current. */
    CONTACT_CANCELED,  /* The rows are the response to this host's cancellation. */
};

enum return_phase { PHASE_OPEN, PHASE_FROZEN, PHASE_FINAL };

/* Which hosts the cluster counts as ready. */
enum return_ready { READY_NOBODY, READY_ONLY_OTHERS, READY_THIS_HOST };

/* What the record says about etcd's new files. */
enum return_export {
    EXPORT_NONE,
    EXPORT_OTHER,   /* They have another state than the one that the rows show as frozen. */
    EXPORT_CURRENT, /* They have the frozen state. */
};

/* What this process does if the cluster does not count its host as ready. */
enum return_intent {
    INTENT_BEGIN,  /* The operator has asked, so the host joins even if it is the first. */
    INTENT_FOLLOW, /* The host joins only while other hosts are ready. */
    /* The host meant to follow, but its request arrived after a cancellation and began the agreement
     * again. So the host has to repeat that cancellation. */
    INTENT_RETRACT,
};

/* What the other members' peer ports show while this host's member does not serve. */
enum return_peers {
    PEERS_NOT_ASKED,
    PEERS_FORMED,  /* A member runs the etcd cluster that this host's export belongs to. */
    PEERS_EARLY,   /* None does, and this host's member may only be restarting. */
    PEERS_SILENT,  /* None does, and this host's member has not served for a long time. */
    PEERS_FOREIGN, /* The same, but some members are in a cluster that this host cannot join. */
};

/* Whether enough hosts are ready for writes to pause. */
enum return_quorum {
    QUORUM_NOT_ASKED,
    QUORUM_UNKNOWN, /* The member list could not be read. */
    QUORUM_LACKING,
    QUORUM_READY,
};

struct return_view {
    /* The cluster's rows. They mean nothing with CONTACT_NOT_ASKED and CONTACT_NONE. */
    enum return_contact contact;
    enum return_phase phase;
    enum return_ready ready;
    bool has_obstacle;      /* The cluster has something that etcd cannot restore. */
    bool has_other_receipt; /* Another host has exported a state that differs from this host's. */
    bool has_voted;         /* The cluster knows of this host's export. */

    enum return_peers peers;
    enum return_quorum quorum;

    /* This host and this process. */
    enum return_export export;
    enum return_intent intent;
    bool is_unit; /* This process is conclave-adopt.service, so no operator waits. */
    /* The pause that has ended was the last one allowed for a slow host. */
    bool is_paused_too_often;
    bool has_failed;          /* An action of this pass has failed, and has reported why. */
    bool is_conclave_stopped; /* This process has stopped the member. */
};

enum return_action {
    /* These add a fact to the view. */
    DO_READ_ROWS,
    DO_CONFIRM_ROWS,
    DO_ASK_PEERS,
    DO_LIST_MEMBERS,

    /* These wait. The first two leave the waiting to the unit if an operator runs the command. */
    DO_AWAIT_LEADER,
    DO_AWAIT_HOSTS,
    DO_AWAIT_EXPORTS, /* It also resumes writes if another host is down or too slow. */
    DO_POLL,

    /* These take part in the agreement. */
    DO_JOIN,
    DO_FREEZE,
    DO_EXPORT,
    DO_VOTE,
    DO_DROP_EXPORT, /* The pause that the export belongs to has ended without a final state. */

    /* These report a reason to cancel, and set has_failed. */
    DO_REPORT_OBSTACLE,
    DO_REPORT_MISMATCH,
    DO_REPORT_SLOW_HOST,

    /* These cancel. Only the last two delete the way back from the record. */
    DO_BEGIN_CANCELING,
    DO_SEND_CANCELLATION,
    DO_FINISH_CANCELING,
    DO_ACCEPT_CANCELLATION,

    /* These end the command with an error, and change nothing. */
    DO_FAIL_TOO_LATE,
    DO_FAIL_LEFT_BEHIND,

    /* These replace Conclave with etcd, in this order. */
    DO_DECIDE,
    DO_STOP_CONCLAVE,
    DO_SET_ASIDE,
    DO_INSTALL,
    DO_START_ETCD,
};

/* `state` is not RETURN_NONE. */
enum return_action return_next(enum return_state state, const struct return_view *view);
/* Whether return_next acts on the view's rows, without reading them again first. */
bool return_trusts_rows(const struct return_view *view);

struct return_count {
    size_t members;
    size_t missing;      /* The members that are down, or whose hosts are not ready. */
    size_t missing_down; /* Those of the missing members that are down. */
};
/* `may_skip` is --skip-wait. */
enum return_quorum return_quorum_of(struct return_count count, bool may_skip);

/* What becomes of a cancellation by the operator. */
enum return_cancellation {
    CANCEL_TOO_LATE,
    CANCEL_NEEDS_QUORUM,
    CANCEL_LOCALLY, /* The cluster was not told, but it cannot have counted on this host. */
    CANCEL_DONE,
};

struct return_cancel_view {
    bool is_final;
    bool is_heard; /* The cluster has responded to the cancellation. */
    bool has_export;
};
enum return_cancellation return_cancellation_of(enum return_state state,
                                                struct return_cancel_view view);

#endif
