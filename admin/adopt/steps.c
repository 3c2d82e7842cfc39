#include "admin/adopt/steps.h"

#include <errno.h>
#include <libgen.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include "admin/adopt/agree.h"
#include "admin/adopt/data.h"
#include "admin/adopt/files.h"
#include "admin/adopt/follower.h"
#include "admin/adopt/kill.h"
#include "admin/adopt/members.h"
#include "admin/adopt/notes.h"
#include "admin/adopt/record.h"
#include "admin/adopt/standby.h"
#include "admin/adopt/switched.h"
#include "admin/adopt/unit.h"
#include "admin/host/config.h"
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "admin/json/etcd_messages.h"
#include "lib/trust/call.h"
#include "lib/util/clock.h"
#include "lib/util/fs/tree.h"
#include "lib/util/xmalloc.h"

#define DROP_IN "/etc/systemd/system/conclave.service.d/adopted.conf"
#define QUICK_DROP_IN "/run/systemd/system/conclave.service.d/00-adopting.conf"

enum {
    POLL_MS = 250,
    STATUS_TIMEOUT_MS = 2000,
    LEADER_TIMEOUT_MS = 60000,
    /* Waiting members need this long to notice that the last etcd has stopped, and to start. */
    MAJORITY_TIMEOUT_MS = 10000,
    FIRST_LEADER_MS = 3000,
    DEFERRED = 1,
};

json_t *adopt_result(const struct adoption *a, const char *state,
                     const struct adopt_members *pending)
{
    return json_pack("{s:s, s:s, s:s, s:s, s:o}", "state", state, "unit", a->unit, "data_dir",
                     a->data_dir, "etcd_data_dir", a->old_data_dir, "waiting_for",
                     pending != NULL ? adopt_members_encode_states(pending) : json_array());
}

/* ---- the other members ---- */

static void warn_of_unreachable(const struct adoption *a)
{
    CLEANUP(adopt_members_fini) struct adopt_members absent =
        adopt_members_in(a, MEMBER_UNREACHABLE);
    CLEANUP(freep) char *names = adopt_members_describe(&absent);

    if (absent.count > 0)
        admin_warn("continuing without %s; give the same command there as soon as the host is back",
                   names);
}

/* Returns 0 when no member runs the program that is being left, or DEFERRED. */
static int await_others(const struct adoption *a, enum adopt_wait wait)
{
    bool is_undo = a->step == ADOPT_AWAIT_CONCLAVE;
    unsigned int states = MEMBER_RUNS_UNKNOWN | (is_undo ? MEMBER_RUNS_CONCLAVE : MEMBER_RUNS_ETCD);

    for (; wait != ADOPT_WAIT_NOT; admin_sleep_ms(POLL_MS)) {
        CLEANUP(adopt_members_fini) struct adopt_members pending = adopt_members_in(a, states);
        CLEANUP(freep) char *names = adopt_members_describe(&pending);

        if (pending.count == 0)
            break;
        if (wait == ADOPT_WAIT_HERE) {
            admin_waiting("Waiting for %s.", names);
            continue;
        }
        if (standby_start() < 0)
            return -1;
        admin_result(
            adopt_result(a, "waiting", &pending),
            "This host is ready, and waits for %s.\n"
            "Run `conclave adopt%s` there. " UNIT_ADOPT " then starts %s here.\n%s"
            "The cluster is unavailable while half of its members or more are waiting.",
            names, is_undo ? " --undo --discard-writes" : "", is_undo ? "etcd" : "Conclave",
            is_undo
                ? "On a member that joined after the adoption, stop and disable " UNIT_MEMBER
                  " instead.\nTo keep the writes, `conclave adopt` starts Conclave again here.\n"
                : "");
        return DEFERRED;
    }
    warn_of_unreachable(a);
    return 0;
}

bool adopt_has_leader(const char *socket)
{
    json_auto_t *request = json_object();
    json_auto_t *status = NULL;
    struct trust_error e = {0};

    return trust_call_member(socket, "/v3/maintenance/status", request, STATUS_TIMEOUT_MS, &status,
                             &e) == 0 &&
           etcd_status_decode(status).has_leader;
}

int adopt_check_not_left_behind(const struct adoption *a)
{
    CLEANUP(adopt_members_fini) struct adopt_members foreign = adopt_members_in(a, MEMBER_FOREIGN);
    CLEANUP(freep) char *advice = adopt_members_advise(&foreign);

    return advice != NULL ? admin_fail("%s", advice) : 0;
}

static int report_adopted(const struct adoption *a, bool is_new)
{
    uint64_t began_ms = clock_monotonic_ms();

    for (;; admin_sleep_ms(POLL_MS)) {
        bool is_serving = adopt_has_leader(admin_path(ADMIN_SOCKET));
        CLEANUP(adopt_members_fini) struct adopt_members pending =
            adopt_members_in(a, ~(unsigned int)MEMBER_RUNS_CONCLAVE);
        CLEANUP(freep) char *names = adopt_members_describe(&pending);
        CLEANUP(freep) char *state = admin_unit_property(UNIT_MEMBER, "ActiveState");
        uint64_t waited_ms = clock_monotonic_ms() - began_ms;
        bool has_pending = pending.count > 0;

        if (is_serving && is_new && admin_systemctl("start", "--no-block", UNIT_BACKUP) < 0)
            return -1;
        if (is_serving)
            return admin_result(adopt_result(a, "adopted", &pending),
                                "Conclave serves in place of %s. The old data in %s is no longer "
                                "used.%s%s%s",
                                a->unit, a->old_data_dir,
                                has_pending ? "\nThese members do not run Conclave yet: " : "",
                                names, has_pending ? "." : "");
        if (strcmp(state, "active") != 0 || waited_ms > LEADER_TIMEOUT_MS)
            return admin_fail("this host is adopted, but its member %s: see "
                              "`journalctl -u conclave`",
                              strcmp(state, "active") != 0 ? "is not running" : "has no leader");
        if (waited_ms > MAJORITY_TIMEOUT_MS && has_pending)
            return adopt_check_not_left_behind(a) < 0
                       ? -1
                       : admin_result(adopt_result(a, "waiting", &pending),
                                      "Conclave runs here, and needs a majority. It waits for %s.\n"
                                      "Run `conclave adopt` there.",
                                      names);
        admin_waiting("Waiting for a leader.");
    }
}

/* ---- forward ---- */

static int copy_files(const struct adoption *a)
{
    FOR_EACH(file, a->copies.items, a->copies.count) {
        const char *original = file->key, *copy = file->value;
        CLEANUP(buf_fini) struct buf text = BUF_INIT;
        FILE *f = fopen(original, "re");
        int error = f == NULL ? errno : 0;
        size_t n;

        /* A credential of the unit disappears when that stops. */
        if (error == ENOENT && access(copy, F_OK) == 0)
            continue;
        while (f != NULL && (n = fread(buf_reserve(&text, BUFSIZ), 1, BUFSIZ, f)) > 0)
            text.len += n;
        if (f != NULL && ferror(f))
            error = errno;
        if (f != NULL)
            fclose(f);
        if (error != 0)
            return admin_fail_path(original, error);
        if (admin_write_file(copy, buf_bytes(&text), 0640) < 0)
            return -1;
    }
    return 0;
}

static int remove_record(void)
{
    if (unlink(admin_path(ADOPT_RECORD)) < 0)
        return admin_fail_path(admin_path(ADOPT_RECORD), errno);
    (void)standby_stop(); /* It would take the lock from the operator's next command. */
    return admin_systemctl("disable", UNIT_ADOPT);
}

static void remove_drop_in(const char *path)
{
    CLEANUP(freep) char *copy = xstrdup(admin_path(path));

    (void)unlink(copy);
    (void)rmdir(dirname(copy));
}

static void remove_drop_ins(void)
{
    remove_drop_in(DROP_IN);
    remove_drop_in(QUICK_DROP_IN);
}

/* Renewals go there, so it may have the only valid keys. */
static int set_files_aside(void)
{
    return files_set_aside(admin_path(ADOPT_FILES_DIR), admin_path(ADOPT_FILES_DIR "-"),
                           "Conclave's certificates and keys are");
}

/* The last step of the way back. The record goes last, so that a crash resumes here. */
static int hand_back(const struct adoption *a, bool start)
{
    adopt_data_discard_copy(a);
    tree_remove(admin_path(ADOPT_FILES_DIR));
    remove_drop_ins();
    /* etcd's start only ends when it has a quorum. */
    if (etcd_unit_unblock(a->unit) < 0 ||
        (start && admin_systemctl("start", "--no-block", a->unit) < 0))
        return -1;
    return remove_record();
}

/* A full disk must not stop the way back, so the mark may be missing. */
static int hand_back_undone(const struct adoption *a)
{
    (void)mknod(admin_path(ADOPT_ENDED), S_IFREG | 0644, 0);
    return hand_back(a, true);
}

static int stop_and_copy(const struct adoption *a)
{
    if (copy_files(a) < 0)
        return -1;
    admin_progress("Stopping %s.", a->unit);
    if (etcd_unit_block(a->unit) < 0)
        return -1;
    admin_progress("Copying %s to %s.", a->old_data_dir, a->data_dir);
    return adopt_data_copy(a);
}

static int write_drop_in(const struct adoption *a)
{
    return *a->drop_in != '\0' ? admin_write_file(admin_path(DROP_IN), bytes_str(a->drop_in), 0644)
                               : 0;
}

/* systemd sets the sandbox up for each command of the unit, while clients wait. The condition holds
 * for every file without a cluster block. */
static int write_quick_drop_in(void)
{
    static const char text[] = "[Service]\nExecCondition=\nExecStartPre=\n"
                               "ExecStartPost=-/bin/cp " ADMIN_CONFIG " " ADMIN_STARTED_CONFIG "\n";

    return admin_write_file(admin_path(QUICK_DROP_IN), bytes_str(text), 0644);
}

static int defer_switch(const struct adoption *a, const struct adopt_members *pending)
{
    CLEANUP(freep) char *names = adopt_members_describe(pending);

    if (standby_start() < 0)
        return -1;
    admin_result(adopt_result(a, "waiting", pending),
                 "This host is ready, and waits for %s.\n"
                 "etcd keeps running meanwhile, and " UNIT_ADOPT
                 " switches to Conclave together with the other hosts.",
                 *names != '\0' ? names : "etcd to pass that on");
    return DEFERRED;
}

/* All that is slow comes before the pause, such as the reload of systemd. */
static int follow_and_switch(struct adoption *a, struct follower *f, enum adopt_wait wait)
{
    bool is_decided = etcd_unit_is_blocked(a->unit);
    CLEANUP(adopt_members_fini) struct adopt_members pending = {0};
    CLEANUP(freep) char *why = NULL;
    int agreement;

    if (copy_files(a) < 0 || adopt_data_begin_live(a) < 0 || write_drop_in(a) < 0 ||
        write_quick_drop_in() < 0 || etcd_unit_prepare_kill(a->unit) < 0)
        return -1;
    if (is_decided)
        admin_warn("the switch was interrupted, and this member is down until its copy is ready");
    admin_progress("Converting %s to %s.", a->old_data_dir, a->data_dir);
    agreement = adopt_agree(a, f, is_decided ? ADOPT_WAIT_NOT : wait, &pending);
    if (agreement == AGREED_NOT_YET) {
        follower_stop(f);
        return defer_switch(a, &pending);
    }
    if (agreement < 0 || copy_files(a) < 0) /* They may have been renewed. */
        return -1;
    admin_progress("Switching from %s to Conclave.", a->unit);
    if (etcd_unit_kill(a->unit, &f->etcd_memory) < 0)
        return -1;
    why = follower_finish(f, a);
    if (why == NULL)
        return adopt_data_end_live(a);
    admin_warn(
        "the prepared copy is of no use: %s. All data is converted again, so for this member " ADOPT_LONG_PAUSE,
        why);
    follower_stop(f);
    a->is_live = false; /* A follower must not continue with the remains of that. */
    return adoption_save(a, ADOPT_COPY) < 0 ? -1 : adopt_data_copy(a);
}

/* etcd may have been upgraded since the plan, and cannot be asked once it has been killed. */
static int record_version(struct adoption *a)
{
    CLEANUP(freep) char *version = adopt_members_version(a, a->peer_url);

    if (*version == '\0')
        return 0;
    snprintf(a->etcd_version, sizeof(a->etcd_version), "%s", version);
    return adoption_save(a, ADOPT_COPY);
}

static int advise_to_follow(const struct adoption *a)
{
    CLEANUP(freep) char *command = adopt_command_to_follow(a);

    /* This etcd was in one cluster with the others', so it was not rolled back alone. */
    if (a->was_heard || a->is_agreed)
        (void)unlink(admin_path(ADOPT_UNDONE));
    return admin_fail("%s. This etcd cannot rejoin those that have: remove the cause, and run `%s`",
                      adopt_describe_switch(a), command);
}

/* After a failure that has been reported. */
static int give_up(struct adoption *a, struct follower *f)
{
    adopt_withdraw(a);
    follower_stop(f);
    if (adopt_is_stranded(a)) {
        admin_fail("what was copied to %s may be the last copy, and is kept. Bring etcd's "
                   "data back and repeat this command, or give up with `conclave adopt --undo`",
                   a->data_dir);
        return adopt_have_others_switched(a, a->was_heard)
                   ? admin_fail("%s", adopt_describe_switch(a))
                   : -1;
    }
    if (hand_back(a, a->was_running) == 0)
        admin_fail("nothing was adopted on this host, and %s %s as before", a->unit,
                   a->was_running ? "runs" : "is stopped");
    return adopt_have_others_switched(a, a->was_heard) ? advise_to_follow(a) : -1;
}

static int copy_data(struct adoption *a, struct follower *f, enum adopt_wait wait)
{
    int r = a->was_running ? record_version(a) : 0;

    if (r == 0)
        r = a->is_live ? follow_and_switch(a, f, wait) : stop_and_copy(a);
    if (r == DEFERRED)
        return r;
    if (r < 0)
        return give_up(a, f);
    if (a->members.count == 0)
        adopt_members_read(a);
    return adoption_save(a, ADOPT_INSTALL);
}

/* The package enables conclave.service, so the file is what lets it start. */
static int start_conclave(struct adoption *a, bool has_drop_in)
{
    if (!has_drop_in && *a->drop_in != '\0' &&
        (write_drop_in(a) < 0 || admin_systemctl("daemon-reload") < 0))
        return -1;
    (void)unlink(admin_path(ADOPT_UNDONE));
    if (!admin_config_exists() && admin_config_write(a->config) < 0)
        return -1;
    admin_progress("Starting " UNIT_MEMBER ".");
    remove_drop_in(QUICK_DROP_IN); /* It stays in effect until the next reload. */
    if (admin_systemctl("start", UNIT_MEMBER) < 0)
        return admin_fail("see `journalctl -u conclave`; then repeat this command, or go back "
                          "with `conclave adopt --undo`");
    /* The rest would compete with the member for the CPU and the disk while clients wait. */
    for (uint64_t began_ms = clock_monotonic_ms();
         !adopt_has_leader(admin_path(ADMIN_SOCKET)) &&
         clock_monotonic_ms() - began_ms < FIRST_LEADER_MS;)
        admin_sleep_ms(POLL_MS);
    adopt_forget_kill(a->unit);
    if (adopt_data_sync(a) < 0 || admin_systemctl("enable", "--now", UNIT_MEMBER) < 0 ||
        admin_systemctl("enable", "--now", UNIT_BACKUP_TIMER) < 0)
        return -1;
    return adoption_save(a, ADOPT_DONE);
}

/* A repetition must not count as a change. */
static int disable_unit(void)
{
    CLEANUP(freep) char *state = admin_unit_property(UNIT_ADOPT, "UnitFileState");

    return strcmp(state, "disabled") == 0 ? 0 : admin_systemctl("disable", UNIT_ADOPT);
}

static int go_forward(struct adoption *a, enum adopt_wait wait)
{
    CLEANUP(follower_stop) struct follower follower = {0};
    bool is_new = a->step != ADOPT_DONE, is_switch = a->step == ADOPT_COPY && a->is_live;
    int r = a->step == ADOPT_COPY ? copy_data(a, &follower, wait) : 0;

    if (r != 0)
        return r;
    /* If etcd has run since the copy, it may have acknowledged writes that the copy lacks. */
    if (a->step < ADOPT_DONE && !etcd_unit_is_blocked(a->unit))
        return admin_fail("%s is no longer kept from starting, so the copy of its data may be out "
                          "of date: run `conclave adopt --undo`, and begin again",
                          a->unit);
    if (a->step == ADOPT_INSTALL &&
        (adopt_data_install(a) < 0 || adoption_save(a, ADOPT_AWAIT_ETCD) < 0))
        return -1;
    if (a->step == ADOPT_AWAIT_ETCD) {
        /* A host that has missed the switch follows only when it sees Conclave on the others. */
        r = a->is_converted || a->is_live || is_switch ? 0 : await_others(a, wait);
        if (r != 0 || adoption_save(a, ADOPT_START) < 0)
            return r == DEFERRED ? r : -1;
    }
    if ((a->step == ADOPT_START && start_conclave(a, is_switch) < 0) || disable_unit() < 0)
        return -1;
    follower_stop(&follower);
    if (is_switch)
        warn_of_unreachable(a);
    return report_adopted(a, is_new);
}

/* ---- back ---- */

/* Without its file, the unit stays stopped across a reboot. */
static int retire_conclave(void)
{
    return admin_config_retire() < 0 ? -1
                                     : admin_systemctl("disable", "--no-reload", UNIT_BACKUP_TIMER);
}

/* This also stops units that require the member, whose revisions etcd will not have. */
static int stop_conclave(void)
{
    return retire_conclave() < 0 ? -1 : admin_systemctl("stop", UNIT_BACKUP_TIMER, UNIT_MEMBER);
}

/* A leader would wait for a successor among members that are stopping too. */
int adopt_kill_conclave(void)
{
    if (retire_conclave() < 0 || adopt_kill_unit(UNIT_MEMBER) < 0)
        return -1;
    adopt_forget_kill(UNIT_MEMBER);
    return admin_systemctl("stop", UNIT_BACKUP_TIMER);
}

bool adopt_is_stranded(const struct adoption *a)
{
    return (a->step == ADOPT_COPY || a->step == ADOPT_RETURN) && !adopt_data_has_original(a);
}

/* The copied data and keys may be the last ones. A blocked etcd stays so: it would start empty. */
static int abandon(const struct adoption *a)
{
    if ((a->step == ADOPT_COPY ? adopt_data_set_copy_aside(a) : adopt_data_set_aside(a)) < 0)
        return -1;
    if (a->step == ADOPT_COPY)
        remove_drop_ins();
    if (admin_systemctl("daemon-reload") < 0 || remove_record() < 0)
        return -1;
    return admin_result(
        adopt_result(a, "abandoned", NULL),
        "etcd's data in %s is gone, so %s. Nothing in %s was deleted.", a->old_data_dir,
        admin_unit_is_running(a->unit) ? "the adoption is given up" : "this host runs no member",
        a->data_dir);
}

int adopt_finish_undo(const struct adoption *a)
{
    if (adopt_is_stranded(a))
        return abandon(a);
    if (adopt_data_set_aside(a) < 0 || set_files_aside() < 0 || hand_back_undone(a) < 0)
        return -1;
    return admin_result(adopt_result(a, "undone", NULL), "%s is starting again %s in %s.", a->unit,
                        a->way_back.has_begun ? "with all writes" : "on its data", a->old_data_dir);
}

static int go_back(struct adoption *a, enum adopt_wait wait)
{
    if (a->step == ADOPT_AWAIT_CONCLAVE) {
        int r = stop_conclave();

        if (r == 0 && adopt_data_was_used(a))
            r = await_others(a, wait);
        if (r == 0 && adopt_data_was_used(a) && wait != ADOPT_WAIT_NOT)
            r = adopt_check_others_discard(a, wait == ADOPT_WAIT_HERE);
        if (r != 0)
            return r;
        if (!adopt_data_has_original(a))
            return admin_fail("etcd's data in %s is gone; `conclave adopt` starts Conclave again",
                              a->old_data_dir);
        if (adopt_data_was_used(a) &&
            admin_write_file(admin_path(ADOPT_UNDONE),
                             BYTES_LIT("This member has discarded a log that Conclave used.\n"),
                             0644) < 0)
            return -1;
        if (adoption_save(a, ADOPT_RETURN) < 0)
            return -1;
    }
    return adopt_finish_undo(a);
}

int adopt_continue(struct adoption *a, enum adopt_wait wait)
{
    /* An interruption of the first conversion harms nothing, and the operator may mean it. */
    bool is_serving = a->step == ADOPT_COPY && a->is_live && !etcd_unit_is_blocked(a->unit);
    int r;

    /* A reboot resumes from here on. */
    if (a->step != ADOPT_DONE &&
        ((!is_serving && standby_start() < 0) || admin_systemctl("enable", UNIT_ADOPT) < 0))
        return -1;
    r = a->step > ADOPT_DONE ? go_back(a, wait) : go_forward(a, wait);
    if (r == DEFERRED)
        return 0;
    (void)standby_stop();
    if (r < 0 && a->is_agreed && a->step > ADOPT_COPY && a->step < ADOPT_DONE &&
        a->members.count > 1)
        admin_fail("%s. Remove the cause, and run `conclave adopt` again",
                   adopt_describe_switch(a));
    return r;
}

int adopt_check_members(struct adoption *a, enum adopt_wait wait)
{
    if ((a->step != ADOPT_START && a->step != ADOPT_DONE) || adopt_members_ask(a))
        return 0;
    /* A member that has failed its first start has seen no membership change. */
    if (a->step == ADOPT_START || wait == ADOPT_WAIT_NOT)
        return 0;
    return admin_fail("cannot read the member list, and members that joined after the adoption "
                      "would keep serving beside etcd: start " UNIT_MEMBER " first, or stop it on "
                      "every member's host and add --skip-wait");
}

static int stop_waiting(const struct adoption *a)
{
    CLEANUP(freep) char *command = adopt_command_to_follow(a);

    if (hand_back_undone(a) < 0)
        return -1;
    if (adopt_have_others_switched(a, a->is_live))
        admin_warn(
            "%s, and this etcd cannot rejoin them: run `%s`. Undoing the adoption there instead loses the writes since the switch",
            adopt_describe_switch(a), command);
    return admin_result(adopt_result(a, "undone", NULL), "%s runs as before.", a->unit);
}

int adopt_undo(struct adoption *a, enum adopt_wait wait)
{
    if (a->step == ADOPT_COPY)
        adopt_withdraw(a);
    if (adopt_is_stranded(a))
        return abandon(a);
    if (a->step == ADOPT_COPY)
        return stop_waiting(a);
    /* For a change of mind: the file and the members as they are now. */
    if ((a->step == ADOPT_START || a->step == ADOPT_DONE) && admin_config_exists()) {
        free(TAKE(a->config));
        if (admin_config_read(&a->config) < 0)
            return -1;
    }
    if (adopt_check_members(a, wait) < 0)
        return -1;
    if (a->step <= ADOPT_DONE && adoption_save(a, ADOPT_AWAIT_CONCLAVE) < 0)
        return -1;
    return adopt_continue(a, wait);
}
