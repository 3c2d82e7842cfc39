"""The conversion of a running etcd (restore/follow.h), when etcd does more than append to its log.

tests/lifecycle/test_migrations.py has the seeded search, and tests/hosts/test_adopt.py runs the command.
"""

import concurrent.futures
import glob
import json
import os
import re
import shutil
import signal
import threading
import urllib.request

from tests.cluster.shared.snapshots import file_with_orphans, restore
from tests.lib import Cluster, Target, error_of, expect, hold, options, pb, throughout, until
from tests.lib.wire.protobuf import msg
from tests.lifecycle.follower import Follower


def etcd(size, *flags):
    return Cluster(size, ["--bcrypt-cost", "4", *flags], target=Target("etcd"))


def contents(member):
    with member.client() as client:
        revision = client.get("any")[1]
        hashed = client.call("Maintenance/HashKV", pb.HashKVRequest(revision=revision), pb.HashKVResponse)
        return revision, hashed.hash, hashed.compact_revision


def switch(cluster, followers):
    """Conclave must have what etcd had, and start from a checkpoint with a short log."""
    wanted = contents(cluster.wait_leader())
    for follower in followers:
        follower.await_ready()
    for member in cluster.members:
        member.crash()
    for follower in followers:
        expect("the error of the last step", follower.finish(), None)
        follower.install()
        expect("a checkpoint", os.path.exists(f"{follower.member.data_dir}/member/db/checkpoint"))
    cluster.target = Target.from_environment()
    for member in cluster.members:
        member.target = cluster.target
    cluster.start()
    for member in cluster.members:
        expect(f"the contents of {member}", contents(member), wanted)
        member.expect_not_logged("repairing")


def test_entries_that_each_host_has_converted_are_no_fork():
    """The log of etcd 3.4 has a new user's password, which each host hashes with its own salt."""
    with etcd(3) as cluster:
        cluster.start()
        cluster.remove_member(cluster.add_member(learner=True))  # Members look for forks only after a removal.
        followers = [Follower(member) for member in cluster.members]
        for follower in followers:
            follower.await_ready()
        with cluster.wait_leader().client() as client:
            client.put("key")  # The first entry only marks where the log begins.
            client.call("Auth/UserAdd", msg((1, "user"), (2, "password")))
        for member in cluster.members:
            contents(member)
        switch(cluster, followers)
        for member in cluster.members:
            member.expect_not_logged("have forked")


def test_first_logins_wait_for_the_first_leader():
    """Only a leader can commit the key with which a member vouches for a user."""
    with etcd(3) as cluster, concurrent.futures.ThreadPoolExecutor(1) as pool:
        cluster.start().enable_auth()
        first = cluster.followers()[0]
        others = [member for member in cluster.members if member is not first]
        login = json.dumps({"name": "root", "password": "secret"})
        for member in *others, first:
            until(f"{member} has the user", lambda m=member: m.http("/v3/auth/authenticate", login)[0] == 200)
        for member in first, *others:
            member.stop()
            member.target = Target.from_environment()
        first.launch()
        first.wait_state("in-doubt")

        def log_in():
            status, text = first.http("/v3/auth/authenticate", login, 120)
            return 'request timed out"' not in text and status

        waiting = pool.submit(until, "a response to the login", log_in, 120)
        throughout("the login waits", lambda: not waiting.done(), 1)
        for member in others:
            member.launch()
        expect("a login that has waited", waiting.result(), 200)


@options(cases=["resumed", "hidden-grant"])
def test_copy_keeps_a_key_that_is_older_than_its_lease(case):
    """The running etcd has not attached that key. The lease has another, so the revisions would not differ."""
    lease = 0x1122334402
    with etcd(1) as cluster:
        file_with_orphans(f"{cluster.dir}/file", [lease])
        restore(cluster, f"{cluster.dir}/file")
        with cluster.start().client() as client:
            client.call("Lease/LeaseGrant", msg((1, 600), (2, lease)))
            client.put("attached", lease=lease)
            if case == "hidden-grant":  # The log does not show that this branch is not taken.
                client.call("KV/Txn", msg((3, msg((2, msg((1, f"orphan{lease}"), (3, lease)))))))
            ordinary = client.grant(600)
            client.put("ordinary", lease=ordinary)
            client.call("Maintenance/Hash")  # makes etcd write its database
            follower = Follower(cluster.members[0])
            follower.await_ready()
            if case == "resumed":
                follower.kill()
                follower.start()
                follower.await_ready()
            follower.pause()
            client.call("Lease/LeaseRevoke", msg((1, ordinary)))
            revision = client.call("Lease/LeaseRevoke", msg((1, lease)), pb.LeaseRevokeResponse).header.revision
            put_many(client, 40, bytes(2000))  # The revocations are no longer on the last page.
            client.call("Maintenance/Hash")
            follower.resume()
            until("the copy is made again", lambda: f"at revision {revision}, etcd has revoked" in str(follower.remarks), 20)
        switch(cluster, [follower])


def put_many(client, count, value):
    with concurrent.futures.ThreadPoolExecutor(32) as pool:
        list(pool.map(lambda i: client.put(f"k{i % 500}", value), range(count)))


def test_copies_are_consistent_under_writes_and_compactions():
    with etcd(1) as cluster, cluster.start().client() as client:
        member, stopped = cluster.members[0], threading.Event()

        def churn():
            while not stopped.is_set():
                lease = client.grant(600)
                for i in range(40):
                    revision = client.put(f"k{i}", os.urandom(3000), lease * (i % 2)).header.revision
                client.call("Lease/LeaseRevoke", msg((1, lease)))
                if revision % 5 == 0:
                    client.call("KV/Compact", msg((1, revision)))

        put_many(client, 1000, "x" * 4000)
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            churning = pool.submit(churn)
            try:
                for _ in range(5):
                    follower = Follower(member)
                    follower.await_ready()
                    follower.kill()
                    os.remove(f"{follower.dir}/member/db.id")  # The next one must copy again.
                    expect(f"no difference in {follower.remarks}", not re.search("entry|page", str(follower.remarks)))
                follower = Follower(member)
                follower.await_ready()
            finally:
                stopped.set()
            churning.result()
        switch(cluster, [follower])


@options(cases=["held", "missed"], timeout_s=400)
def test_purged_segments(case):
    """A follower that keeps up needs no old segment, and one that has missed one converts again."""
    with etcd(1, "--snapshot-count", "5", "--max-wals", "1") as cluster, cluster.start().client() as client:
        member = cluster.members[0]
        follower = Follower(member)
        follower.await_ready()
        if case == "missed":
            follower.pause()
        for _ in range(135):
            client.call("KV/DeleteRange", msg((1, b"x" * 1000000)))  # This fills the log alone.
            client.put("key", "value")
        if case == "held":
            follower.pause()
            follower.resume()
            follower.await_ready()
        member.crash()
        member.start()  # etcd purges at its start, and then only twice a minute.
        until("two segments are purged", lambda: not glob.glob(f"{member.data_dir}/member/wal/000000000000000[01]-*"), 90)
        if case == "missed":
            follower.resume()
        switch(cluster, [follower])
        expect(f"a second conversion in {follower.remarks}", "Converting again" in str(follower.remarks), case == "missed")


@options(timeout_s=400)
def test_snapshot_from_the_leader():
    """It arrives while one process follows the log, and while another is in the middle of its conversion."""
    with etcd(3, "--snapshot-count", "500") as cluster:
        cluster.start()
        leader, lagging = cluster.wait_leader(), cluster.followers()[0]
        with leader.client() as client:
            put_many(client, 30, "x" * 100000)  # The conversion takes several steps.
        contents(lagging)
        followers = [Follower(member) for member in cluster.members]
        for follower in followers:
            follower.await_ready()
        converting = Follower(lagging, dir_name="second")
        until("the conversion has begun", lambda: glob.glob(f"{converting.dir}/member/*/CURRENT") or converting.status,
              60, pause_s=0.001)
        converting.proc.send_signal(signal.SIGSTOP)
        lagging.crash()
        with leader.client() as client:
            put_many(client, 6000, "value")  # etcd keeps 5,000 entries for a member that lags.
        lagging.start()
        until("the copy is made again", lambda: followers[cluster.members.index(lagging)].remarks)
        converting.proc.send_signal(signal.SIGCONT)
        converting.await_ready()
        converting.kill()
        switch(cluster, followers)


def test_member_that_stopped_earlier_is_sent_entries():
    with etcd(3) as cluster:
        cluster.start()
        leader, lagging = cluster.wait_leader(), cluster.followers()[0]
        followers = [Follower(member) for member in cluster.members]
        for follower in followers:
            follower.await_ready()
        with leader.client() as client:
            put_many(client, 70, "x" * 100000)  # more than is kept
            contents(lagging)
            lagging.crash()
            put_many(client, 200, "value")
            client.put("leased", "value", client.grant(600))
        switch(cluster, followers)
        lagging.expect_not_logged("receiving the keyspace")


def test_token_of_etcd_makes_its_client_log_in_again():
    with etcd(1) as cluster:
        member = cluster.start().members[0]
        cluster.enable_auth()
        login = member.http("/v3/auth/authenticate", json.dumps(dict(zip(("name", "password"), cluster.user))))
        switch(cluster, [Follower(member)])
        status, text = member.http("/v3/kv/range", '{"key": "YQ=="}', headers={"Authorization": json.loads(login[1])["token"]})
        expect("the refusal", (status, json.loads(text)["message"]), (401, "etcdserver: invalid auth token"))


def add_writer(cluster):
    """The user may write "key", and nothing else."""
    cluster.enable_auth()
    with cluster.client() as root:
        root.call("Auth/UserAdd", msg((1, "writer"), (2, "secret")))
        root.call("Auth/RoleAdd", msg((1, "writer")))
        root.call("Auth/UserGrantRole", msg((1, "writer"), (2, "writer")))
        root.call("Auth/RoleGrantPermission", msg((1, "writer"), (2, msg((1, 1), (2, "key")))))


def test_entry_with_another_effect_is_noticed():
    """Some etcd releases apply a txn that returns a value which its user may not read. This one's is given wrongly."""
    with etcd(1) as cluster:
        member = cluster.start().members[0]
        add_writer(cluster)
        follower = Follower(member, etcd_version="3.7.1")
        follower.await_ready()
        with cluster.client(user=("writer", "secret")) as writer:
            put = pb.RequestOp(request_put=pb.PutRequest(key=b"key", value=b"value", prev_kv=True))
            is_applied = error_of(writer.call, "KV/Txn", pb.TxnRequest(success=[put])) is None
        if is_applied:
            until("the difference is noticed", lambda: "but the copy has" in str(follower.remarks))
        switch(cluster, [follower])
        return None if is_applied else "this etcd refuses it too"


def test_last_entry_whose_effect_is_uncertain_is_refused():
    with etcd(1, "--backend-batch-interval", "1h") as cluster:
        member = cluster.start().members[0]
        add_writer(cluster)
        follower = Follower(member)
        follower.await_ready()
        follower.pause()
        with cluster.client(user=("writer", "secret")) as writer:
            put = pb.RequestOp(request_put=pb.PutRequest(key=b"key", value=b"value", prev_kv=True))
            error_of(writer.call, "KV/Txn", pb.TxnRequest(success=[put]))
        member.crash()
        expect("the last step names the cause", "a txn that only some releases of etcd permit" in (follower.finish() or ""))


def test_last_txns_have_the_effect_that_they_had_in_etcd():
    """etcd is killed before its database has them, so no comparison can show a difference."""
    def put(key, **more):
        return pb.TxnRequest(success=[pb.RequestOp(request_put=pb.PutRequest(key=key, value=b"value", **more))])

    def state():
        with cluster.client() as root:
            found = root.call("KV/Range", pb.RangeRequest(key=b"a", range_end=b"z"), pb.RangeResponse)
            return found.header.revision, [(kv.key, kv.version, kv.mod_revision, kv.lease) for kv in found.kvs]

    with etcd(1, "--backend-batch-interval", "1h") as cluster:
        member = cluster.start().members[0]
        with cluster.client() as client:
            lease = client.grant(600)
            client.put("leased", "value", lease)
        add_writer(cluster)
        follower = Follower(member, etcd_version=json.loads(member.http("/version")[1])["etcdserver"])
        follower.await_ready()
        txns = [put(b"key", prev_kv=True), put(b"key", lease=lease),
                pb.TxnRequest(success=[pb.RequestOp(request_txn=put(b"nested"))]), put(b"forbidden"), put(b"key")]
        with cluster.client(user=("writer", "secret")) as writer:
            applied = [error_of(writer.call, "KV/Txn", txn) is None for txn in txns]
        expect("what all releases do", applied[-2:], [False, True])
        wanted = state()
        member.crash()
        expect("the error of the last step", follower.finish(), None)
        follower.install()
        cluster.target = member.target = Target.from_environment()
        cluster.start()
        expect("the keys", state(), wanted)
        expect("the remarks", follower.remarks, [])
        with cluster.client(user=("writer", "secret")) as writer:
            expect("new txns are checked in full", all(error_of(writer.call, "KV/Txn", txn) for txn in txns[:-1]))
        return f"etcd has applied {sum(applied)} of {len(txns)}"


def test_revocations_without_a_login_have_the_effect_that_they_had_in_etcd():
    def remaining():
        with cluster.client() as root:
            return [root.time_to_live(lease) > 0 for lease in leases]

    with etcd(1) as cluster:
        member = cluster.start().members[0]
        with cluster.client() as client:
            leases = [client.grant(600) for _ in range(3)]
            client.put("leased", "value", leases[1])
        cluster.enable_auth()
        follower = Follower(member)
        follower.await_ready()
        with cluster.client(user=None) as stranger:
            for lease in leases[:2]:
                error_of(stranger.call, "Lease/LeaseRevoke", msg((1, lease)))
        wanted = remaining()
        expect("what all releases keep", wanted[1:], [True, True])
        switch(cluster, [follower])
        expect("the leases", remaining(), wanted)
        expect("the remarks", follower.remarks, [])
        with cluster.client(user=None) as stranger:
            expect("a new request is refused", error_of(stranger.call, "Lease/LeaseRevoke", msg((1, leases[2]))) is not None)
        return "this etcd refuses it too" if wanted[0] else None


def test_directory_that_etcd_has_left_is_noticed():
    with etcd(1) as cluster:
        member = cluster.start().members[0]
        follower = Follower(member)
        follower.await_ready()
        follower.pause()
        was_locked = follower.ask(b"a").get("locked")
        member.crash()
        os.rename(member.data_dir, f"{member.dir}/left")
        shutil.copytree(f"{member.dir}/left", member.data_dir)
        with cluster.start().client() as client:
            client.put("key", "value")
        is_locked = follower.ask(b"a").get("locked")
        member.stop()
        expect("the error of the last step", follower.finish(), "etcd's database is ahead of the log that was followed")
        expect("the lock before and after", (was_locked, is_locked), (True, False))


@options(cases=["snap", "wal"])
def test_copy_outlasts_etcds_data(case):
    with etcd(1) as cluster:
        member = cluster.start().members[0]
        follower = Follower(member)
        follower.await_ready()
        follower.pause()
        member.crash()
        shutil.rmtree(f"{member.data_dir}/member/{case}")
        follower.resume()
        until("the follower gives up", lambda: "error" in follower.status)
        follower.proc.wait()
        expect("the copy", os.path.exists(f"{follower.dir}/member/db/CURRENT"))


def test_note_that_is_read_late_does_not_count():
    with etcd(1) as cluster, cluster.start().client() as client:
        member = cluster.members[0]
        follower = Follower(member)
        follower.await_ready()
        sender = int(follower.status["member"], 16)
        note = msg((100, msg((1, 0x636f000000000001))), (10, msg((2, sender))))  # lib/etcd/adopt_note.h
        request = urllib.request.Request(
            f"{member.peer_url}/raft", msg((1, 2), (2, sender), (3, sender), (7, msg((4, note)))),
            {"X-Etcd-Cluster-ID": follower.status["cluster"], "X-Server-Version": "3.4.0", "X-Min-Cluster-Version": "3.0.0"})

        def is_ready_after(seconds):
            urllib.request.urlopen(request, timeout=30).close()
            client.put("key", "value")  # The note is in the WAL before this.
            hold("the note ages", seconds)
            return follower.ask(b"a")["members"][0]["ready"]

        follower.pause()
        expect("a note that is older than its life of 3 s", is_ready_after(3.1), False)
        until("a recent note counts", lambda: is_ready_after(0))
        follower.kill()
