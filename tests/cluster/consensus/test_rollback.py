"""Two of three members return with older disks, and elect a leader before the newest member starts."""

import base64
import contextlib
import glob
import http.client
import json
import os
import pathlib
import re
import shutil
from collections.abc import Iterator, Sequence

from tests.cluster.shared.backups import ctl, must
from tests.cluster.shared.divergence import COPIED, SHORT_LOG, has_mark, leave_behind
from tests.cluster.shared.forks import FORKED, expect_kept
from tests.cluster.shared.identity import FORCE, holds, write
from tests.degradation.test_locks import without_stored
from tests.lib import Cluster, RpcError, expect, options, start_together, throughout, until
from tests.lib.cluster import Member
from tests.lib.load import Load
from tests.lib.wire.protobuf import msg

NOT_ETCD = "etcd does not detect a rollback"
NO_CAMPAIGN = ["--election-timeout=50000", "--initial-election-tick-advance=false"]
READY = "ready to serve"
BLIND_JOIN = "meets the leader's only at the compacted entry"
LOST_WRITES = 10
COMPACTS_SOON = [*SHORT_LOG, "--checkpoint-interval=100ms"]
LEASE = str(int.from_bytes(b"lease-id", "little"))
HASH = base64.b64encode(b"$2b$10$ozNew1eB8zH0ZZ18behFdOQIIE2Xo8do6y51B8n10XZWZ1axF2v8u").decode()
REQUESTS = {  # by their trace in the WAL
    b"lease-id": ("POST", "/v3/lease/grant", {"TTL": "600", "ID": LEASE}),
    b"last-key": ("POST", "/v3/kv/put", {"key": base64.b64encode(b"last-key").decode(), "lease": LEASE}),
    b"last-user": ("POST", "/v3/auth/user/add", {"name": "last-user", "hashedPassword": HASH}),
    b"last queue": ("POST", "/v2/keys/last%20queue/?dir=false&ttl=600", "value=%FF%00"),
    b"last-dir": ("PUT", "/v2/keys/last-dir?dir=true&prevExist=false", ""),
}


def begin_a_term(*members: Member) -> None:
    """The leader comes last, so that it hands over to nobody."""
    for member in members:
        member.stop()
    start_together(list(members))


def add_learner(cluster: Cluster) -> Member:
    learner = cluster.add_member(learner=True)
    learner.launch()
    learner.wait_state("learner")
    learner.wait_log(READY)
    return learner


def catch_up_by_snapshot(absent: Member, *others: Member) -> None:
    """The comparison of the copy appends an entry only when all members run."""
    leave_behind(absent, *others)
    absent.start()
    absent.wait_log(COPIED, absent.start_mark())


@contextlib.contextmanager
def rollback(flags: Sequence[str] = (), cuts_off_a_learner: bool = False,
             more_terms: int = 0, ends_with_a_snapshot: bool = False) -> Iterator[tuple[Member, Member, Member]]:
    """Yields the running leader and follower, and the stopped newest member. Both histories end in the same term."""
    with Cluster(3, list(flags)) as cluster:
        cluster.start()
        leader, (follower, newest) = cluster.leader(), cluster.followers()
        if cuts_off_a_learner:
            learner = add_learner(cluster)
            cluster.links.cut(learner)
            learner.wait_state("cut-off")
        if ends_with_a_snapshot:
            add_learner(cluster).stop()
        for member in (follower, newest, leader):
            member.stop()
            shutil.copytree(member.data_dir, member.data_dir + ".copy")
            member.flags = ["--election-timeout=3000"] if member is leader else NO_CAMPAIGN
        leader.flags = [*leader.flags, *COMPACTS_SOON * ends_with_a_snapshot]
        start_together([leader, follower, newest])
        for _ in range(LOST_WRITES):
            write(newest, "lost")
        for _ in range(more_terms):
            begin_a_term(follower, newest, leader)
        if ends_with_a_snapshot:
            catch_up_by_snapshot(newest, leader)
            del leader.flags[1:]
        term = leader.status().raftTerm
        for member in (follower, newest, leader):
            member.stop()
        for member in (leader, follower):
            shutil.rmtree(member.data_dir)
            os.rename(member.data_dir + ".copy", member.data_dir)
        # Later notes would refuse the older disks until those have outgrown them.
        shutil.copy(newest.data_dir + ".copy/member/known-logs", newest.data_dir + "/member")
        start_together([leader, follower])
        for _ in range(more_terms):
            begin_a_term(follower, leader)
        expect("the term of the second history", leader.status().raftTerm, term)
        yield leader, follower, newest


@options(cases=("idle", "shorter", "longer", "longer-with-a-later-term"), not_on_etcd=NOT_ETCD)
def test_second_leader_of_a_term(case: str) -> None:
    with rollback() as (leader, follower, newest):
        for _ in range({"idle": 0, "shorter": 1}.get(case, 2 * LOST_WRITES)):
            write(leader, "new")
        if case == "longer-with-a-later-term":
            leader.cluster.move_leader(follower)
            write(leader, "new")
        mark = len(newest.log())
        newest.launch()
        until(f"{newest} finds the fork or serves", lambda: re.search(f"{FORKED}|{READY}", newest.log(mark)))
        write(leader, "later")
        holds(follower, "lost", False)
        leader.wait_log(FORKED)
        must(1, "-> Members ignore each other", *ctl(leader), "doctor", "--sample=0")
        newest.stop()
        expect("it has served from its own history", READY in newest.log(mark), False)
        newest.flags = FORCE
        newest.start()
        holds(newest, "lost")


@options(not_on_etcd=NOT_ETCD)
def test_fork_outlasts_the_leader_that_found_it() -> None:
    with rollback(more_terms=1) as (leader, follower, newest):
        newest.flags = []
        newest.launch()
        mark = len(newest.wait_log(FORKED))  # A heartbeat may have named the leader before.
        follower.stop()
        leader.wait_log("no leader at term", leader.start_mark())
        throughout("the two sides elect nobody", lambda: "leader of term" not in newest.log(mark), 5)


def last_index(stopped: Member) -> int:
    mark = len(stopped.log())
    stopped.launch()
    said = stopped.wait_log("takes part at term", mark)
    stopped.stop()
    return int(re.findall(r"log \d+\.\.(\d+)", said)[0])


@options(cases=("plain", "with-a-learner-that-kept-running"), network=True, not_on_etcd=NOT_ETCD)
def test_snapshot_keeps_the_last_copy(case: str) -> None:
    with rollback(COMPACTS_SOON, cuts_off_a_learner=case != "plain") as (leader, follower, newest):
        index = leader.status().raftIndex
        leader.cluster.end_faults()
        for learner in leader.cluster.members[3:]:
            until(f"{learner} catches up", lambda m=learner: (seen := m.status()) and seen.raftIndex >= index)
        catch_up_by_snapshot(newest, leader, follower)
        holds(newest, "lost", False)
        expect_kept(newest, "lost")


@options(cases=("wal", "keyspace"), not_on_etcd=NOT_ETCD)
def test_repair_keeps_the_last_copy(case: str) -> None:
    """No alert would point the operator to db.corrupt."""
    with rollback(COMPACTS_SOON) as (leader, follower, newest):
        leave_behind(newest, leader, follower)
        if case == "wal":
            newest.lose_wal()
        else:
            pathlib.Path(newest.data_dir, "member/db/CORRUPT").write_text("the test says so")
        newest.launch()
        newest.wait_log("repair 1 of this member is complete")
        holds(newest, "lost", False)
        if case == "keyspace":  # Only the WAL is sure to be readable.
            entries = "".join(path.read_text() for path in pathlib.Path(newest.data_dir).glob("member/entries.kept-*"))
            expect("the kept writes", entries.count(base64.b64encode(b"lost").decode()) >= LOST_WRITES)
        expect_kept(newest, "lost")


def compact_beyond(leader: Member, index: int) -> None:
    def is_compacted() -> bool:
        write(leader, "filler")
        return leader.raft_log_start() > index
    until(f"{leader} compacts entry {index}", is_compacted, pause_s=0)


@options(network=True, not_on_etcd=NOT_ETCD)
def test_second_snapshot_of_a_process_keeps_the_last_copy() -> None:
    """Between the two snapshots, their receiver commits writes with a member whose disk is then rolled back."""
    with Cluster(3, COMPACTS_SOON) as cluster:
        cluster.start()
        sender, (older, newest) = cluster.leader(), cluster.followers()
        leave_behind(newest, sender, older)
        cluster.move_leader(sender)
        newest.start()
        newest.wait_log(COPIED, newest.start_mark())
        older.stop()
        shutil.copytree(older.data_dir, older.data_dir + ".copy")
        cluster.links.cut(sender)
        wait_connected(newest, sender, False)
        wait_connected(sender, newest, False)
        older.start()
        write(newest, "lost")
        holds(newest, "lost")
        end = newest.status()
        older.stop()
        cluster.links.cut(newest)
        shutil.rmtree(older.data_dir)
        os.rename(older.data_dir + ".copy", older.data_dir)
        cluster.links.reconnect(sender, older)
        older.flags = NO_CAMPAIGN
        older.start()
        while sender.status().raftTerm <= end.raftTerm:
            for via, to in (sender, older), (older, sender):
                with via.client(wait_for_ready=True) as client:
                    client.call("Maintenance/MoveLeader", msg((1, to.id)))
                write(to, "new")
        compact_beyond(sender, end.raftIndex + 100)
        older.stop()  # It opens its log beyond the point that the notes of the newest member have.
        older.start()
        compact_beyond(sender, sender.status().raftIndex)
        mark = newest.log_mark()
        cluster.links.heal()
        newest.wait_log(COPIED, mark)
        holds(newest, "lost", False)
        expect_kept(newest, "lost")


def commit_in_another_history(newest: Member, follower: Member) -> int:
    """The others run on, and remember nothing of it, like machines that are afterwards reset with their memory.
    Returns the last term of that history."""
    cluster, copy = newest.cluster, Member(newest.cluster, "copy")
    notes = pathlib.Path(newest.data_dir, "member/known-logs")
    newest.stop()
    earlier_notes = notes.read_bytes()
    cluster.links.cut([newest, copy], cluster.members)
    cluster.links.reconnect(newest, copy)
    cluster.others.append(copy)
    follower.freeze()
    shutil.copytree(follower.data_dir, copy.data_dir)
    follower.thaw()
    copy.name, copy.peer_url, copy.own_way = follower.name, follower.peer_url, cluster.way()
    with cluster.links.redirecting(newest, follower, copy):
        start_together([newest, copy])
        write(newest, "lost")
        holds(newest, "lost")
        term = newest.status().raftTerm
        copy.crash()  # A leader that stops would begin another term.
        newest.stop()
    notes.write_bytes(earlier_notes)  # Later notes would refuse the follower until it has outgrown them.
    return term


@options(network=True, not_on_etcd=NOT_ETCD)
def test_reset_with_memory_keeps_the_last_copy() -> None:
    with Cluster(3, COMPACTS_SOON) as cluster:
        cluster.start()
        leader, (follower, newest) = cluster.leader(), cluster.followers()
        term = commit_in_another_history(newest, follower)
        while leader.status().raftTerm <= term:  # Otherwise the newest member could win an election.
            cluster.move_leader(follower)
            cluster.move_leader(leader)
        compact_beyond(leader, 200)
        compact_beyond(follower, 200)
        cluster.links.heal()
        newest.start()
        newest.wait_log(COPIED, newest.start_mark())
        holds(newest, "lost", False)
        expect_kept(newest, "lost")


@options(cases=("follower", "leader"), not_on_etcd=NOT_ETCD)
def test_crash_under_load_leaves_no_copy(case: str) -> None:
    """The member has committed more than it has told the others."""
    with Cluster(3, COMPACTS_SOON) as cluster:
        cluster.start()
        absent = cluster.pick(case)
        others = [member for member in cluster.members if member is not absent]
        with Load(others):
            for _ in range(2):
                compact_beyond(absent, absent.status().raftIndex)
                absent.crash()
                for member in others:
                    compact_beyond(member, member.status().raftIndex + 100)
                absent.start()
                absent.wait_log(COPIED, absent.start_mark())
        expect("what it has kept", glob.glob(absent.data_dir + "/member/*.kept-*"), [])


@options(not_on_etcd=NOT_ETCD)
def test_crash_during_an_activation_leaves_no_copy() -> None:
    """The member returns with a log that has no entries, and has never acknowledged the snapshot."""
    with Cluster(3, COMPACTS_SOON) as cluster:
        cluster.start()
        leader, (other, member) = cluster.leader(), cluster.followers()
        for attempt in range(4):  # The crash may come too late.
            member.stop()
            for each in (leader, other):
                compact_beyond(each, each.status().raftIndex + 10)
            mark = member.log_mark()
            member.launch()
            until("the activation begins", lambda m=mark: has_mark(member, "db.old") or COPIED in member.log(m), pause_s=0)
            member.crash()
            write(leader, f"later-{attempt}")
            member.start()
            holds(member, f"later-{attempt}")
        expect("what it has kept", glob.glob(member.data_dir + "/member/*.kept-*"), [])


def launch_compacted_to(leader: Member, end: int) -> None:
    """That entry becomes the last compacted one. All members must be stopped."""
    length = last_index(leader)
    leader.flags = [*leader.flags, f"--snapshot-count={length}", f"--snapshot-catchup-entries={length - end - 1}"]
    leader.launch()
    leader.wait_log(f"the log begins at {end + 1} ")


@options(not_on_etcd=NOT_ETCD)
def test_logs_that_meet_at_the_last_compacted_entry() -> None:
    with rollback() as (leader, follower, newest):
        for _ in range(3 * LOST_WRITES):
            write(leader, "new")
        for member in (follower, leader):
            member.stop()
        launch_compacted_to(leader, last_index(newest))
        follower.flags = [*follower.flags, "--snapshot-count=1", "--snapshot-catchup-entries=1"]
        follower.start()
        newest.start()
        newest.wait_log(BLIND_JOIN, newest.start_mark())
        holds(newest, "lost", False)
        expect_kept(newest, "lost")


@options(network=True, not_on_etcd=NOT_ETCD)
def test_late_proof_costs_no_keyspace() -> None:
    """The leader's keyspace may be a wrong copy, so it must not replace one that only lacks entries."""
    with Cluster(3, ["--checkpoint-interval=100ms"]) as cluster:
        cluster.start()
        leader, (witness, member) = cluster.leader(), cluster.followers()
        write(member, "old")
        member.stop()
        for _ in range(LOST_WRITES):
            write(leader, "ahead")
        for each in (witness, member, leader):
            each.stop()
            each.flags = ["--election-timeout=3000"] if each is leader else NO_CAMPAIGN
        launch_compacted_to(leader, last_index(member))
        witness.start()
        holds(leader, "ahead")
        cluster.links.cut(member, witness)  # Only the witness still has the member's last entry.
        with without_stored(witness), without_stored(leader):  # The member then waits for as long as it takes.
            member.launch()
            member.wait_log("until another member has a healthy keyspace", member.start_mark())
            cluster.links.heal()
            member.wait_log("leader of term", member.start_mark())
        write(member, "new")
        holds(member, "ahead")
        member.expect_not_logged("receiving the keyspace")


@options(not_on_etcd=NOT_ETCD)
def test_log_that_ends_with_a_snapshot() -> None:
    with rollback(ends_with_a_snapshot=True) as (leader, _, newest):
        end = int(re.findall(r"the keyspace is now at index (\d+)", newest.log())[-1])
        while leader.status().raftIndex <= end:
            write(leader, "new")
        with leader.client() as client:
            client.call("KV/DeleteRange", msg((1, "lost")))  # This must not reach the kept keyspace.
        write(leader, "later")
        newest.launch()
        with newest.client(wait_for_ready=True) as client:
            read, _ = until(f"{newest} responds", lambda: client.get("lost"), despite=RpcError)
        expect("what it has read of its own history", read, None)
        holds(newest, "later")
        expect_kept(newest, "lost")


@contextlib.contextmanager
def blind_join_of_one_history() -> Iterator[tuple[Member, Member, Member]]:
    """Yields the running leader, a stopped follower, and a stopped member whose log ends with a snapshot."""
    with Cluster(3, COMPACTS_SOON) as cluster:
        cluster.start()
        leader, (absent, member) = cluster.leader(), cluster.followers()
        add_learner(cluster).stop()
        for each in (absent, member, leader):
            each.stop()
            each.flags = ["--election-timeout=3000"] if each is leader else NO_CAMPAIGN
        start_together([absent, member, leader])
        catch_up_by_snapshot(member, leader)
        member.stop()
        write(leader, "ahead")  # Equal hashes before the election would prove the history.
        absent.stop()
        yield leader, absent, member


@options(not_on_etcd=NOT_ETCD)
def test_blind_join_of_one_history() -> None:
    """The quorum needs the member that replaces its keyspace."""
    with blind_join_of_one_history() as (leader, _, member):
        begin_a_term(member, leader)
        member.wait_log(BLIND_JOIN, member.start_mark())
        write(member, "new")
        holds(member, "ahead")
        expect("the new keyspace is marked", has_mark(member, "db/KEEP"), False)


@options(not_on_etcd=NOT_ETCD)
def test_blind_join_leaves_the_last_usable_keyspace() -> None:
    with blind_join_of_one_history() as (leader, follower, member):
        begin_a_term(follower, leader)
        with without_stored(follower), without_stored(leader):
            member.launch()
            member.wait_log("takes part at term", member.start_mark())
            throughout("the keyspace stays usable", lambda: not has_mark(member, "db/CORRUPT"), 5)
            member.wait_log("until another member has a healthy keyspace", member.start_mark())
        write(member, "new")
        holds(member, "ahead")


def wait_connected(member: Member, to: Member, is_connected: bool) -> None:
    member.wait_metric(f'etcd_network_active_peers{{Local="{member.id:x}",Remote="{to.id:x}"}}', int(is_connected))


def send(member: Member, method: str, path: str, request: str | dict) -> http.client.HTTPConnection:
    connection = http.client.HTTPConnection(member.address, timeout=30)
    connection.request(method, path, request if isinstance(request, str) else json.dumps(request),
                       {"Content-Type": "application/x-www-form-urlencoded"})
    return connection


def crash_with_uncommitted_requests(leader: Member) -> None:
    """The followers are out of reach. After a rollback of their disks, acknowledged requests look the same."""
    segment, = pathlib.Path(leader.data_dir).glob("member/wal/*.wal")
    for trace, request in REQUESTS.items():
        with contextlib.closing(send(leader, *request)):
            until(f"the WAL has {request}", lambda t=trace: t in segment.read_bytes())
    leader.crash()


@options(cases=("append", "snapshot", "voter-that-kept-running"), network=True, not_on_etcd=NOT_ETCD)
def test_replaced_entries_are_kept(case: str) -> None:
    with Cluster(3, [*COMPACTS_SOON, "--election-timeout=3000", "--enable-v2"]) as cluster:
        newest, one, other = cluster.members
        newest.flags = NO_CAMPAIGN  # It then also leads that long without a quorum.
        cluster.start()
        cluster.move_leader(newest)
        until("the v2 API takes a write", lambda: newest.http("/v2/keys/old", "")[0] == 201)
        write(one, "old")
        if case == "voter-that-kept-running":
            cluster.links.cut(other)
            wait_connected(newest, other, False)  # TCP would otherwise deliver the write later.
        else:
            other.crash()
        one.crash()
        crash_with_uncommitted_requests(newest)
        if other.is_running:
            wait_connected(other, newest, False)
            cluster.links.heal()
            newest.launch()
            wait_connected(other, newest, True)
        start_together(member for member in (one, other) if not member.is_running)
        if case == "snapshot":
            leave_behind(newest, one, other)
        if not newest.is_running:
            newest.start()
        holds(newest, "last-key", False)
        kept, = pathlib.Path(newest.data_dir).glob("member/entries.kept-*")
        requests = [(entry["method"], entry["path"], entry["request"]) for entry in map(json.loads, kept.read_text().splitlines())]
        expect("the last kept requests", requests[-len(REQUESTS):], list(REQUESTS.values()))
        for request in REQUESTS.values():
            with contextlib.closing(send(one, *request)) as connection:
                expect(f"the repeated {request} succeeds", connection.getresponse().status in (200, 201))
        must(1, "requests in member/entries.kept-*", *ctl(newest), "doctor", "--sample=0")


@options(not_on_etcd=NOT_ETCD)
def test_rolling_restart_leaves_no_copy() -> None:
    with Cluster(6, COMPACTS_SOON) as cluster:  # One voter may stall on a busy machine.
        cluster.start()
        absent, *others = cluster.members
        write(absent, "old")
        absent.stop()
        for member in others:
            member.stop()
            member.start()
        catch_up_by_snapshot(absent, *others)
        expect("the kept keyspaces", glob.glob(absent.data_dir + "/member/db.kept-*"), [])
