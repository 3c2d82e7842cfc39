"""Episodes that replace one side by a copy: snapshots in both directions, and the migration of etcd's directory."""

import shutil
import tempfile

from tests.cluster.shared.snapshots import restore
from tests.differential import api, maintenance
from tests.lib import expect, expect_in, until
from tests.parity.agreement import snapshot

V2_KEY, V2_VALUE = "/v2/keys/closed", "swordfish"


def _restore(search, source, destination):
    search.watches.close_journal()
    search.catch_up()
    with tempfile.TemporaryDirectory() as directory:
        path = shutil.move(snapshot(search.rng.choice(source.members)), directory)
        size, has_proxy = search.shape if destination is search.conclave else (1, False)
        destination.replace(size, search.credentials(), lambda cluster: restore(cluster, path), has_proxy)
    search.forget_sessions()
    search.watches.open_journal()
    search.compare_state()


def snapshot_from_etcd(search):
    _restore(search, search.etcd, search.conclave)


def snapshot_to_etcd(search):
    search.compare_state()  # Afterwards, both sides would share what Conclave has wrong.
    search.exported_compaction = search.model.compacted
    _restore(search, search.conclave, search.etcd)


def own_snapshot(search):
    _restore(search, search.conclave, search.conclave)


def _restart_etcd(search, flags):
    (member,) = search.etcd.members
    search.etcd.disconnect()
    member.stop()
    shutil.copy(f"{member.data_dir}/member/snap/db", f"{member.dir}/earlier.db")
    member.flags = flags
    member.start()
    search.forget_sessions()


def _v2_is_closed(member):
    status, text = member.http(V2_KEY)
    written, _ = member.http("/v2/keys/new", "value=1", headers={"Content-Type": "application/x-www-form-urlencoded"})
    return status >= 400 and V2_VALUE not in text and written >= 400


def _migrate(member, version, counts):
    """Without etcd's version, a log whose effect depends on it must be refused."""
    member.launch()
    until("the member serves or exits", lambda: not member.is_running or member.healthy(), 60)
    if member.is_running:
        member.stop()
    else:
        expect_in("migrate-from-version", member.log())
        member.environment["CONCLAVE_MIGRATE_FROM_VERSION"] = version
        counts["refused migrations"] += 1


def migration(search, steps=150):
    """etcd alone gets requests, including those that only it permits. Conclave then starts on a copy of its directory,
    with the database from before these requests, as after a crash. So they are only in the log."""
    search.enable_auth()
    (etcd,) = search.etcd.members
    search.must(api.PutRequest(key=b"c"))  # etcd 3.4 would repeat the entries after the last revision.
    search.watches.close_journal()
    with search.etcd_alone():
        _restart_etcd(search, ["--enable-v2"])
        status, _ = etcd.http(V2_KEY, f"value={V2_VALUE}", headers={"Content-Type": "application/x-www-form-urlencoded"})
        expect("the status of the v2 write", status, 201)
        _restart_etcd(search, [])
        expect("etcd keeps the v2 API closed", _v2_is_closed(etcd))
        search.watches.open_journal()
        # With etcd 3.4, a log is refused unless it shows that its first write has succeeded.
        search.must(api.AlarmRequest(action="DEACTIVATE", memberID=7, alarm="NOSPACE"))
        search.must(api.PutRequest(key=b"c"))
        search.random_steps(steps)
        maintenance.alarms(search, ["NOSPACE"])  # A log with writes during CORRUPT is refused.
        search.enable_auth()

    def copy(cluster):
        (member,) = cluster.members
        etcd.freeze()
        shutil.copytree(etcd.data_dir, member.data_dir, ignore=shutil.ignore_patterns("*.tmp"))
        etcd.thaw()
        shutil.copy(f"{etcd.dir}/earlier.db", f"{member.data_dir}/member/snap/db")
        _migrate(member, search.etcd.version(), search.counts)
    search.conclave.replace(1, search.credentials(), copy)
    search.forget_sessions()
    search.compare_state()
    if "v2" not in search.generator.without:
        expect("the migration keeps the v2 API closed", _v2_is_closed(search.conclave.members[0]))
