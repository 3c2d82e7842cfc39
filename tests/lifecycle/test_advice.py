"""Provokes the messages that suggest a command, and runs the commands as they are printed."""

import concurrent.futures
import functools
import glob
import json
import os
import random
import re
import shlex
import subprocess

from tests.cluster.shared.damage import flip
from tests.lib import TOP, Failure, expect, options, until
from tests.lib.harness import Cluster, Target
from tests.lib.wire import b64
from tests.lifecycle import suggestions
from tests.lifecycle.machine import PASSWORD, TIMEOUT_S, Machine, Refused, listing, succeed

KEYS = {f"key{i}": 1 for i in range(8)}

# Advice that needs systemd or another setup, by a phrase of the message, and the test that follows it.
ELSEWHERE = {
    "Run `conclave adopt": "hosts/adopt/hosts-are-adopted-one-by-one-under-load",
    "`conclave adopt --undo --discard-writes`": "hosts/adopt/undo-returns-to-etcd",
    "`conclave adopt` starts Conclave again": "hosts/adopt/undo-returns-to-etcd",
    "`conclave adopt` moves this member": "hosts/adopt-units/etcds-unit-that-runs-conclave-is-rescued",
    "`conclave adopt --skip-wait` switches": "hosts/adopt/majority-can-leave-a-host-behind",
    "`conclave adopt --undo`": "hosts/adopt-return/return-survives-kills-and-reboots",
    "and `conclave adopt` cancels.": "hosts/adopt-return/waiting-hosts-serve-and-can-cancel",
    "and `conclave adopt` cancels it": "hosts/adopt-return/freeze-that-no-host-remembers-is-canceled",
    "remove the cause, and run `conclave adopt`": "hosts/adopt-return/export-that-cannot-be-recorded-cancels-for-all",
    "cannot rejoin th": "hosts/adopt/host-that-fails-at-the-switch-is-told-how-to-follow",
    "Remove the cause, and run `conclave adopt` again": "hosts/adopt/host-that-fails-at-the-switch-is-told-how-to-follow",
    "add --from FILE": "hosts/adopt-return/lost-host-follows-later",
    "run `conclave adopt` again when": "hosts/adopt-return/freeze-that-no-host-remembers-is-canceled",
    "an alarm, which etcd would inherit": "hosts/adopt-return/refusals-change-nothing",
    "Next: %ssystemctl start": "hosts/life/cluster-forms",
    "systemctl daemon-reload; ": "hosts/life/data-lives-on-another-disk",
    "(systemctl stop conclave)": "hosts/life/backup-is-restored",
    "When all hosts are done": "hosts/life/backup-is-restored",
    "Once that is corrected": "hosts/upgrade/static/earlier-revision-is-upgraded",
    "conclavectl member list; conclavectl member remove ID": "hosts/life/member-is-purged-and-rejoins",
    "run conclave restore again": "cluster/storage/backups/restore-command",
    "run the v2 commands `user add root`": "cluster/security/closed/closed-v2-api",
    "use member remove and member add": "cluster/consensus/standby/standby-by-hand",
    "`member add` has not been run for it": "cluster/consensus/name-waits/join-names-the-differing-members",
    "add each new host with `member add`": "cluster/consensus/member-lists/block-longer-list-makes-no-second-cluster",
    "one start with --force-new-cluster": "cluster/consensus/forks/absent-member-stops-and-keeps-its-fork",
    "mktemp -d": "cluster/consensus/identity/identity-wal-of-another-keyspace",
    "`conclave clean NAME`": "cluster/operations/clean/only-copies-have-to-be-named",
    "run `conclave join` on the members of the other": "tests/hosts: the steps of docs/emergencies.md",
    "`conclave clean`": "cluster/operations/clean/only-copies-have-to-be-named",
    "To bootstrap an empty cluster instead": "cluster/consensus/second-bootstrap/refused-on-a-host-with-an-identity",
    "To start an empty cluster instead": "cluster/consensus/mismatch/packaged-host-bootstraps-once",
    "To move it there, run `conclavectl member update": "cluster/consensus/mismatch/changed-peer-url-names-member-update",
    "a longer list adds none": "cluster/consensus/mismatch/longer-list-makes-no-second-cluster",
    "That works only after `member add`": "cluster/consensus/mismatch/longer-list-makes-no-second-cluster",
    "Type on the host of each": "cluster/consensus/bootstrap/birth-by-endpoints",
    "or make another with `conclave token create": "tests/hosts: the steps of docs/guide.md",
    "use `conclave join` and `conclave remove` on its hosts": "tests/hosts: the steps of docs/operations.md",
    "`systemctl enable --now conclave-backup.timer`": "hosts/status/stale-backup-is-reported",
    "should have no part in the cluster": "hosts/status/former-member-keeps-the-ca-key",
    "writes ca.pem and host.pem again": "hosts/status/lost-files-are-written-again",
    "Get a new key with": "hosts/status/lost-files-are-written-again",
    "is missing. To write it again": "hosts/status/lost-files-are-written-again",
    "If the host is gone for good": "hosts/status/proxys-certificate-runs-out",
    "To join again as a new member": "hosts/commands/lost-data-is-replaced-as-the-log-says",
    "`conclave reset`": "hosts/addresses/member-moves-to-another-machine",
    "`conclave renumber ": "hosts/addresses/member-update-points-to-the-command",
    "has missed a removal. After another": "trust/commands/removal-beside-an-absent-member-is-refused",
    "`conclave leave`": "hosts/commands/abandoned-join-is-named-and-removed",
    "`conclave leave --force`": "hosts/commands/leave-needs-no-configuration",
    "If `conclave rescue` was interrupted": "hosts/commands-after-setup/killed-rescue-is-named-and-finished",
    "newest data with --force-new-cluster, and then": "cluster/consensus/auto-membership/old-majority-stops-after-a-rescue-known",
    "stop those members for good": "trust/rescues/former-members-do-not-take-hosts-back",
    "Recover that cluster on one of its members": "hosts/commands/second-rescue-gives-way",
    "gives it no certificate for a proxy": "trust/commands/removed-host-is-refused-before-any-change",
    "Its member is now stopped": "hosts/commands/second-rescue-gives-way",
    "Only the data directory was written": "hosts/commands/restore-names-its-other-form",
    "is still joining": "hosts/commands/abandoned-join-is-named-and-removed",
    "holds the data of an earlier member; move": "hosts/commands/init-refuses-and-changes-nothing",
    "`conclave rescue --expel": "hosts/commands-after-setup/rescue-names-the-newest-survivor",
    "systemctl stop conclave conclave-trust": "hosts/managed/backup-is-restored",
    "`conclave backup --to LOCATION`": "recovery/protection/restored-cluster-is-degraded-until-backups-run-or-are-switched-off",
    "or run `conclave backup --off`": "recovery/protection/restored-cluster-is-degraded-until-backups-run-or-are-switched-off",
    "on each other member, and paste": "hosts/guide/members-join-under-their-former-names",
    "on its host, and paste": "hosts/guide/cluster-forms",
    "get a token with `conclave token create`": "hosts/managed/cluster-grows-to-five",
    "`conclave secure --token-file -` on each other host": "hosts/secure/other-hosts-follow",
    "`conclave secure`": "hosts/secure/first-member-begins",
    "`conclave secure --token-file -`": "hosts/secure/other-hosts-follow",
    "Then run `conclave ca rotate --finish`": "trust/refusals/client-certificates-hold-a-rotation-open",
    "`%s` opens it": "recovery/pipes/snapshots",
    "`age-keygen -y`": "recovery/pipes/packing",
    "it is a v2 backup": "cluster/storage/takeover/takeover-v2-backup",
    "with a token of the rightful": "trust/rescues/host-that-cannot-return-serves-neither-side",
    "`conclave join` here, with this host's --proxy": "recovery/split-status/commands-describe-the-side-that-the-host-uses",
    "has become a member since": "trust/joining/standby-that-the-other-side-promoted-is-told-the-way-back",
    "was added again after `member remove`": "trust/departures/member-that-is-added-again-returns-as-the-log-says",
    "--cluster connects to each member directly": "cluster/security/managed/cluster-flag-asks-for-a-certificate",
    "Decide which side has the right data": "trust/rescues/host-that-cannot-return-serves-neither-side",
    "the snapshot lacks the v2 keys and users": "parity/migration-snapshots/snapshot-has-closed-v2-data-only-for-its-owner",
    "replace those that differ in": "parity/migration-rules/failed-write-does-not-succeed-in-the-replay",
    "start the member whose data is right": "parity/migration-rules/members-that-differ-serve-only-the-contents-of-a-majority-forced",
    "its snapshot could lack acknowledged": "degradation/joining/member-in-doubt-refuses-a-snapshot",
}
# Advice that no test follows, and why.
UNTESTED = {
    "`kubectl ": "needs a kubelet; recovery/pod runs the commands of Conclave that these name, and empties the volumes",
    "with `helm upgrade`": "names no complete command",
    "ExecStop=-+/bin/sh": "a line of a drop-in, and no message",
    "this host is adopted, but": "only reads",
    "`journalctl -u conclave-adopt`": "only reads",
    "`systemctl status conclave`": "only reads",
    "`systemctl status conclave-": "only reads",
    "run `conclave doctor`": "only reads",
    "un `conclave status` ": "only reads",
    "members that `conclave status` names": "only reads",
    "differs from another's: see `conclave doctor`": "only reads",
    "see conclave restore --config-file FILE --help": "only names a help page",
    "see `alarm list`": "only reads",
    "is read by `snapshot restore`": "only names the command for another kind of file",
    "joins by `member add`": "only names the procedure of docs/operations.md",
    "was it started with force-new-cluster?": "a question",
    "To move to etcd, run": "needs etcdutl, which Debian 12 does not have",
    "no successful trial restore is recorded": "only reads",
    "`ulimit -Hn`": "only reads",
    "If the alarm outlasts the repair": "needs a dispute; doctor-advice runs the same command under NOSPACE",
    "`timedatectl set-ntp true`": "would change the clock of the machine that runs the tests",
    "and takes no new %s yet": "only names the last step of `conclave secure`, which tests/hosts runs",
    "(systemctl edit)": "opens an editor",
}


def follows(*phrases):
    """Gives the test a Scene. The messages that it has noted there must contain all these phrases."""
    def decorate(function):
        @functools.wraps(function)
        def test():
            with Cluster(Target.from_environment(), 0) as cluster:
                scene = Scene(cluster)
                function(scene)
                expect("messages that did not appear", [phrase for phrase in phrases if phrase not in scene.seen], [])
        test.phrases = phrases
        return test
    return decorate


class Scene:
    """A cluster with some keys. Its paths need quoting, and each member has a wal-dir if `has_wal_dir`."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.seen = ""

    def machine(self, has_wal_dir=True, name="", **settings):
        m = Machine(self.cluster, name or f"n{len(self.cluster.members) + 1}", has_wal_dir,
                    **{"strict-reconfig-check": "false", **settings})  # The check refuses changes for the first 5 s.
        m.data_dir = os.path.join(m.dir, "it's data")
        m.wal_dir = m.wal_dir and os.path.join(m.dir, "a $wal")
        return m

    def bootstrap(self, size, has_wal_dir=True, **settings):
        members = [self.machine(has_wal_dir, **settings) for _ in range(size)]
        for m in members:
            m.settings["initial-cluster"] = listing(members)
            m.launch()
        for m in members:
            insist(m.members, m)
        for key in KEYS:
            insist(lambda key=key: members[0].call("kv/txn", success=[{"request_put": {"key": b64(key)}}], compare=[
                {"key": b64(key), "target": "VERSION", "version": 0}]), members[0])
        expect_keys(*members)
        return members

    def note(self, text):
        self.seen += text
        return text

    def line(self, m, phrase):
        """Waits for the line of the member's log that contains the phrase."""
        return self.note(until(lambda: f"{m} logs '{phrase}':\n{m.said()[-2000:]}", lambda: next(
            (line for line in m.said().splitlines(keepends=True) if phrase in line and line.endswith("\n")), None)))

    def restart_to_hear(self, m, phrase):
        m.launch()
        line = self.line(m, phrase)
        m.halt()
        return line

    def backup(self, m):
        path = os.path.join(self.cluster.dir, "backup.db")
        succeed(m.ctl("snapshot", "save", path))
        return path


def insist(attempt, m):
    def once():
        if not m.runs():
            raise Failure(f"{m} has exited: {m.last_words()}")
        return attempt()
    return until(f"{m} responds", once, TIMEOUT_S, 0.05, despite=Refused)


def expect_keys(*members):
    for m in members:
        expect(f"the keys of {m}", insist(lambda m=m: [m.versions()], m)[0], KEYS)


def commands(message, part=""):
    found = [command for command in re.findall(r"`([^`]+)`", message) if part in command]
    if not found:
        raise Failure(f"no command with '{part}' in: {message}")
    return found


def data_files(m):
    """The segments and tables, wherever they are on the member's disks, and the directories that may be mount points."""
    files = [path for disk in m.disks().values() for pattern in ("*.wal", "*.ldb", "*.log", "db")
             for path in glob.glob(f"{glob.escape(disk)}/**/{pattern}", recursive=True)]
    return {os.stat(path).st_ino for path in [*filter(os.path.isfile, files), *filter(os.path.isdir, m.disks().values())]}


def shell(m, command, environment=None, **blanks):
    """Runs a command as an operator does, who fills in the words in capitals. A stopped member must keep its files."""
    for word, value in blanks.items():
        command = re.sub(rf"\b{word}\b", lambda _, value=value: value, command)
    before = set() if m.runs() else data_files(m)
    env = {"PATH": f"{os.path.dirname(m.cluster.target.program)}:{os.environ['PATH']}", **(environment or {})}
    output = succeed(subprocess.run(["sh", "-ec", command], env=env, cwd="/", stdin=subprocess.DEVNULL, text=True,
                                    stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=60, check=False))
    if before and not before <= data_files(m):
        raise Failure(f"`{command}` has deleted files of {m}, or moved them off their disk")
    return output


def rejoin(m, advised, serializable=False, **blanks):
    """Runs the commands, and starts the member with the settings that `member add` prints."""
    output = "".join(shell(m, command, **blanks) for command in advised)
    for name, value in re.findall(r'^ETCD_(\w+)="(.*)"$', output, re.M):
        m.settings[name.lower().replace("_", "-")] = value
    m.launch()
    insist(lambda: m.versions(serializable=serializable) == KEYS, m)
    m.expect_not_logged("invalid file", m.log_start)  # about the files that were set aside


def force(m):
    m.halt()
    m.settings["force-new-cluster"] = "true"
    m.launch()


def member_path(m, *parts):
    return os.path.join(m.data_dir, "member", *parts)


def break_keyspace(m):
    with open(member_path(m, "db", "CURRENT"), "w", encoding="ascii") as f:
        f.write("rubbish")


def break_wal(m):
    flip(min(glob.glob(glob.escape(m.wal_dir or member_path(m, "wal")) + "/*.wal")))


def restore(s, m, phrase, backup):
    shell(m, commands(s.restart_to_hear(m, phrase), "conclave restore")[0], FILE=backup)
    m.start()
    expect_keys(m)
    m.halt()


# ---- the only voter ----

@follows("and start again to rebuild the keyspace", "No other voter has a copy", "conclave restore FILE --config-file= --name")
def test_corrupt_keyspace(s):
    m, = s.bootstrap(1, name="default")  # A restore derives no initial-cluster from this name.
    backup = s.backup(m)
    m.halt()
    break_keyspace(m)
    rebuild = commands(s.restart_to_hear(m, "The log is complete"), "conclave reset")[0]
    shell(m, rebuild)
    m.start()
    expect_keys(m)
    m.halt()
    break_keyspace(m)
    restore(s, m, "No other voter has a copy", backup)
    break_keyspace(m)
    refusal = shell(m, f"! {rebuild}")  # The WAL of a restored member begins after the backup.
    expect(refusal, ("cannot rebuild" in refusal, os.path.isdir(member_path(m, "db"))), (True, True))


@follows("Or start once with --force-new-cluster", "No other voter is known to have a copy")
def test_corrupt_wal(s):
    m, = s.bootstrap(1, has_wal_dir=False)
    backup = s.backup(m)
    m.halt()
    break_wal(m)
    s.restart_to_hear(m, "Or start once with --force-new-cluster")
    force(m)
    expect_keys(m)
    m.halt()
    del m.settings["force-new-cluster"]
    break_wal(m)
    restore(s, m, "No other voter is known to have a copy", backup)


@follows("The keyspace cannot tell whether there are other members")
def test_corrupt_wal_and_keyspace(s):
    m, = s.bootstrap(1)
    backup = s.backup(m)
    m.halt()
    break_wal(m)
    break_keyspace(m)
    restore(s, m, "The keyspace cannot tell", backup)


# ---- a member of a cluster ----

REPLACE = "To replace this member"


def advice_to_replace(s, m):
    line = s.restart_to_hear(m, REPLACE)
    return commands(line[line.index(REPLACE):])


@follows(REPLACE, "with the settings that member add prints")
def test_lost_disk(s):
    """The first voter that the message names is down."""
    *others, m = s.bootstrap(5)
    m.halt()
    m.settings["initial-cluster-state"] = "existing"
    m.move_aside()
    advised = advice_to_replace(s, m)
    next(other for other in others if re.search(r"--endpoints=([^, ]+)", advised[0])[1] == other.client_url).halt()
    rejoin(m, advised)


@follows("instead of the removal")
def test_lost_disk_of_two(s):
    other, m = s.bootstrap(2)
    m.halt()
    m.move_aside()
    removal, *rest = advice_to_replace(s, m)
    expect("the first command is the removal", "member remove" in removal, True)
    force(other)
    expect_keys(other)
    rejoin(m, rest, URL_OF_ANOTHER_MEMBER=other.client_url)


@follows("restart that other member, not this one", "the repair needs a quorum of the other voters",
         "If this member is one of those")
def test_corrupt_wal_of_two(s):
    other, m = s.bootstrap(2)
    m.halt()
    break_wal(m)
    m.launch()
    s.line(m, "restart that other member")
    s.line(m, "the repair needs a quorum")
    force(other)
    expect_keys(other)
    line = s.line(m, "is in another incarnation")
    m.halt()
    rejoin(m, commands(line), URL_OF_ANOTHER_MEMBER=other.client_url)


@follows("To join as a new member", "A new member has been added at its peer URLs", "conclave reset --data-dir=")
def test_removed_member(s):
    first, _, m = s.bootstrap(3)
    for phrase in ("To join as a new member", "A new member has been added"):
        m.halt()
        insist(lambda: first.call("cluster/member/remove", ID=first.members()[m.peer_url]["ID"]), first)
        if "added" in phrase:
            succeed(first.ctl("member", "add", m.name, f"--peer-urls={m.peer_url}"))
        rejoin(m, commands(s.restart_to_hear(m, phrase)))


def term_of(m):
    return int(insist(lambda: m.call("kv/range", key=b64("any")), m)["header"]["raft_term"])


def stopped_image(m):
    path = os.path.join(m.dir, "image")
    m.halt()
    m.save_disks(path)
    m.start()
    return path


@follows("may have the last copy", "Its log says how to keep them")
def test_learner_ahead_of_the_only_voter(s):
    """Both ways out: the first learner keeps the write, and the second one follows the voter again."""
    voter, = s.bootstrap(1, **{"max-learners": 2})
    learners = [s.machine(), s.machine()]
    for m in learners:
        rejoin(m, [f"conclavectl --endpoints={voter.client_url} member add {m.name} --learner --peer-urls={m.peer_url}"],
               serializable=True)
    image = stopped_image(voter)
    for i in range(10):
        insist(lambda i=i: voter.call("kv/put", key=b64(f"late{i}")), voter)
    for m in learners:
        insist(lambda m=m: "late9" in m.versions(serializable=True), m)
    voter.halt()
    voter.load_disks(image)
    voter.launch()
    s.line(voter, "Its log says how to keep them")
    keeper, follower = learners
    s.line(keeper, "may have the last copy")
    line = s.line(follower, "may have the last copy")
    for m in learners:
        m.halt()
    succeed(voter.ctl(*re.search(r"\((member remove \w+)\)", line)[1].split()))
    rejoin(follower, commands(line), serializable=True)
    voter.halt()
    force(keeper)
    expect("the write is kept", "late9" in insist(keeper.versions, keeper), True)


@follows("so it can be part of no quorum", "keep its files when you replace it")
def test_all_disks_rolled_back(s):
    *members, newest = s.bootstrap(3)
    images = {}
    for m, other in (members, reversed(members)):
        images[m] = stopped_image(m)
        other.halt()  # Without it, `newest` has to hear of the progress of `m`.
        for _ in range(3):
            insist(lambda m=m: m.call("kv/deleterange", key=b64("none")), m)
        other.launch()
    for m in (newest, *members):
        m.halt()
    newest.launch()
    for m in members:
        m.load_disks(images[m])
        m.launch()
        s.line(m, "waiting for a quorum")

    def position(member):
        return [int(n) for n in re.search(r"term (\d+), entry (\d+)", s.line(member, "(here: term")).groups()]
    if max((newest, *members), key=position) is not newest:
        raise Failure("the advice chooses an older disk")
    force(newest)
    expect_keys(newest)
    for m in members:
        line = s.line(m, "is in another incarnation")
        m.halt()
        rejoin(m, commands(line), URL_OF_ANOTHER_MEMBER=newest.client_url)


@follows("as after a rollback of the other members' disks")
def test_majority_rolled_back(s):
    """The older disks elect a leader before the newest starts. Its copy takes one way out, and it takes the other."""
    *older, m = members = s.bootstrap(3)
    for other in older:
        other.halt()
    for other in older:
        other.save_disks(f"{other.dir}/image")
        other.launch()
    for i in range(10):
        insist(lambda i=i: m.call("kv/put", key=b64(f"late{i}")), m)
    for other in older:
        other.halt(is_crash=True)
    m.halt()
    last_term = max(int(term) for other in members for term in re.findall(r"leader of term (\d+)", other.said()))
    os.unlink(member_path(m, "known-logs"))  # Its notes would refuse the leader, unless they were not saved yet.
    for other in older:
        other.load_disks(f"{other.dir}/image")
        os.unlink(member_path(other, "known-logs"))
        other.launch()

    def is_a_term_ahead():
        """Two histories that end in one term are a fork (cluster/consensus/rollback)."""
        if term_of(older[0]) > last_term:
            return True
        for other in older:
            other.halt()
        for other in older:
            other.launch()
        return False
    until("restarts raise the term", is_a_term_ahead, 4 * TIMEOUT_S)
    expect_keys(*older)
    line = s.restart_to_hear(m, "may have the last copy")
    expect("it has served from its own history", "ready to serve" in m.said(), False)
    m.save_disks(f"{m.dir}/image")
    rejoin(m, commands(line))
    for other in members:
        other.halt()
    m.load_disks(f"{m.dir}/image")
    force(m)
    expect("the write is kept", "late9" in insist(m.versions, m), True)


@follows("as after a restore without --wal-dir")
def test_restore_without_wal_dir(s):
    m, = s.bootstrap(1)
    backup = s.backup(m)
    m.call("kv/put", key=b64("late"))
    m.halt()
    m.move_aside(["data"])
    succeed(m.tool("conclavectl", "snapshot", "restore", backup, f"--name={m.name}", f"--data-dir={m.data_dir}",
                   f"--initial-cluster={listing([m])}", f"--initial-advertise-peer-urls={m.peer_url}"))
    shell(m, commands(s.restart_to_hear(m, "without --wal-dir"))[0])
    m.start()
    expect_keys(m)


# ---- other programs ----

@follows("stop the proxy, run `conclave reset ")
def test_proxy_of_a_replaced_cluster(s):
    m, = s.bootstrap(1)
    proxy = s.machine(False, **{"proxy": "on", "initial-cluster": listing([m]), "proxy-refresh-interval": 100})
    proxy.start()
    expect_keys(proxy)
    until("the proxy saves its cluster", lambda: os.path.exists(f"{proxy.data_dir}/proxy/cluster"))
    backup = s.backup(m)
    m.halt()
    m.move_aside()
    m.settings["initial-cluster-token"] = "another"
    m.start()
    line = s.line(proxy, "refusing the member")
    proxy.halt()
    shell(proxy, commands(line)[0])
    proxy.start()
    expect(f"the keys, which are left only in {backup}", insist(lambda: [proxy.versions()], proxy)[0], {})


@follows("To migrate by snapshot instead")
def test_migration_by_snapshot(s):
    m = s.machine()
    conclave, s.cluster.target = s.cluster.target, Target("etcd")
    m.start()
    s.cluster.target = conclave
    for key in KEYS:
        insist(lambda key=key: m.versions().get(key) or m.call("kv/put", key=b64(key)), m)
    early = m.tool("conclave", *s.machine().args()[1:], f"--data-dir={m.data_dir}", f"--wal-dir={m.wal_dir}")
    save, load = commands(s.note(early.stdout))
    backup = os.path.join(s.cluster.dir, "backup.db")
    shell(m, save, {"ETCDCTL_ENDPOINTS": m.client_url}, FILE=backup)
    m.halt()
    shell(m, load, FILE=backup, FLAGS_OF_THE_MEMBER=shlex.join(m.args()[1:]))
    m.start()
    expect_keys(m)


@follows("Keep the newer package")
def test_package_downgrade(s):
    m, = s.bootstrap(1)
    backup = s.backup(m)
    m.halt()
    os.rename(m.data_dir, os.path.join(m.dir, "a b"))
    m.data_dir = os.path.join(m.dir, "a b")
    script = suggestions.read(TOP / "debian/conclave.preinst").replace("#DATA_FORMAT#", "4")
    script = script.replace("data_directories |", f"echo '{m.data_dir}' |")

    def preinst():
        return subprocess.run(["sh", "-c", script, "preinst", "upgrade"], capture_output=True, text=True, check=False)
    shell(m, commands(s.note(preinst().stderr))[0])
    succeed(preinst())
    succeed(m.tool("conclave", "restore", backup, "--config-file=", *m.args()[1:]))
    m.start()
    expect_keys(m)


def doctor(s, m, check, *flags):
    checks = json.loads(m.ctl("doctor", "-w", "json", *flags).stdout)["checks"]
    return s.note(checks[check].get("advice", "") if isinstance(checks, dict) else next(
        c.get("advice", "") for c in checks if c["name"] == check))


@follows("largest prefixes with `conclavectl top`", "discards the history before that revision", "See what is written with")
def test_doctor_advice(s):
    m, = s.bootstrap(1, **{"quota-backend-bytes": 1 << 20})
    flags = {"ETCDCTL_ENDPOINTS": m.client_url}

    def put(size):
        try:
            return m.call("kv/put", key=b64("/hot/key"), value=b64(random.randbytes(size).hex()))
        except Refused:
            return None

    def while_writing(action):
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            result = pool.submit(action)
            until("the command ends", lambda: put(1) and result.done(), 60)
            return result.result()
    watch = commands(while_writing(lambda: until("a hot prefix", lambda: doctor(
        s, m, "hot-prefixes", "--hot-rate=1", "--sample=300ms"))))[0]
    expect("the events", while_writing(lambda: shell(m, f"{watch} | head -n 2", flags, PREFIX="/hot/")), "PUT\n/hot/key\n")
    until("the quota is reached", lambda: not put(50_000))
    advice = until("an alarm", lambda: doctor(s, m, "alarms", "--sample=1ms"))
    revision = m.call("kv/deleterange", key=b64("/hot/key"))["header"]["revision"]
    for command in commands(advice):
        shell(m, command, flags, REVISION=revision)
    expect("a write succeeds", bool(put(1)), True)


@follows()
def test_wal_moves_to_another_disk(s):
    """The procedure of docs/reference/files.md."""
    m, = s.bootstrap(1, has_wal_dir=False)
    m.halt()
    m.wal_dir = os.path.join(m.dir, "ssd")
    os.mkdir(m.wal_dir)
    shell(m, f"mv {shlex.quote(member_path(m, 'wal'))}/*.wal {m.wal_dir}")
    m.start()
    expect_keys(m)


@follows("which the check would delete")
def test_check_on_a_used_prefix(s):
    m, = s.bootstrap(1)
    flag = commands(s.note(m.ctl("check", "datascale", "--prefix=key").stdout))[0]
    succeed(m.ctl("check", "datascale", "--prefix=key", flag))
    expect_keys(m)


@follows("please use its ID")
def test_v2_removal_by_name(s):
    first, _, last = s.bootstrap(3, **{"enable-v2": "true"})
    flags = {"ETCDCTL_API": "2", "ETCDCTL_ENDPOINTS": first.client_url}
    shell(first, s.note(shell(first, f"! conclavectl member remove {last.name}", flags)).splitlines()[1], flags)
    until(f"{last} exits", lambda: not last.runs())


@follows("revoke the permissions of the role guest")
def test_anonymous_v2_access(s):
    m, = s.bootstrap(1, **{"enable-v2": "true"})
    v2 = {"ETCDCTL_API": "2", "ETCDCTL_ENDPOINTS": m.client_url}
    succeed(m.ctl("user", "add", f"root:{PASSWORD}"))
    root = f"conclavectl --username=root:{PASSWORD}"
    shell(m, f"conclavectl set open yes; conclavectl user add root:{PASSWORD}; conclavectl auth enable", v2)
    refusal = m.ctl(f"--user=root:{PASSWORD}", "auth", "enable")
    shell(m, f"{root} {commands(s.note(refusal.stdout))[0]}", v2)
    succeed(m.ctl(f"--user=root:{PASSWORD}", "auth", "enable"))
    expect("anonymous clients are refused", "Insufficient credentials" in shell(m, "! conclavectl get open", v2), True)


@options(needs=[])
def test_every_suggestion_is_followed():
    followed = [phrase for test in globals().values() for phrase in getattr(test, "phrases", ())]
    if complaints := suggestions.audit([*ELSEWHERE, *UNTESTED, *followed]):
        raise Failure("\n".join(["", *complaints]))
