/*
 * The guard of the commands that expel all other members. Any sign of life from one of them, on any
 * port, stops the command unless --expel names that member, and so does a failure to ask it. For a
 * rescue, so does the silence of a voter, which only the operator can tell from a firewall. Neither
 * --yes nor --force overrides that.
 */
#ifndef CONCLAVE_ADMIN_RECOVERY_GUARD_H
#define CONCLAVE_ADMIN_RECOVERY_GUARD_H

#include "admin/json/decode.h"
#include "admin/status/status_survey.h"

struct managed;

#define GUARD_FLAG                                                                                 \
    {                                                                                              \
        .name = "expel", .type = CTL_FLAG_STRING, .initial = "",                                   \
        .usage = "continue although these members, separated by commas, may be running"            \
    }

enum guard_command { GUARD_RESCUE, GUARD_RESTORE, GUARD_RESTORE_UNMANAGED };

/* Begin with zeros. */
struct guard {
    struct host_survey host; /* Only `cluster` is filled. */
    enum guard_command command;
    const char *own_name, *trust_dir;
    struct texts former;    /* members that an earlier run has dropped, and that still respond */
    struct pairs witnesses; /* of trust_list_witnesses; empty without managed certificates */
    uint64_t own_id;        /* 0: this host's member does not respond */
    bool lacks_ca_key;      /* This host is enrolled, and knows that it is no member. */
};

/* Asks every port of every member. It takes a few seconds if one does not respond. */
void guard_survey(struct guard *g, const struct managed *m, enum guard_command command);
/* After guard_survey: forgets the hosts that are restored already. `old` is what is known of the
 * cluster whose data is replaced. */
void guard_keep_to_cluster(struct guard *g, const struct history *old);
bool guard_is_self(const struct guard *g, const struct survey_member *m);
/* NULL: it was asked, and shows none or is empty. */
const char *guard_sign_of_life(struct guard *g, const struct survey_member *m);
/* Refuses, with admin_fail, if another host says that this one was removed. Nothing overrides that. */
int guard_check_removal(struct guard *g, const struct managed *m);
/* Takes the values of --expel and --force. A refusal is reported with admin_fail. */
int guard_check(struct guard *g, const char *expel, bool is_forced);
void guard_fini(struct guard *g);

#endif
