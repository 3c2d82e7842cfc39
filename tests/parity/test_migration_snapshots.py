"""After a migration, snapshots and reports show v2 data only to those who may read it, and a backup is whole or fails."""

import base64
import json
import pathlib
import subprocess
import tempfile
import urllib.error
import urllib.request

from tests.cluster.shared import snapshots
from tests.cluster.shared.v2 import NOBODY
from tests.lib import Cluster, Target, expect, expect_in, options, until
from tests.lib.ports import free_port
from tests.lib.wire.protobuf import msg

ELSEWHERE = "--runtime-dir=/nonexistent"  # as on a host without a member
WHOLE, PARTIAL, REFUSED = "whole", "partial", "refused"


def etcd_with_v2_key(cluster, *, users=(), v2_auth=False):
    member = cluster.start().members[0]
    NOBODY.must(member, "PUT", "keys/vault/old", "swordfish")
    NOBODY.must(member, "PUT", "keys/timed?ttl=900", "swordfish")
    for user in users:
        NOBODY.must(member, "PUT", f"auth/users/{user}", {"user": user, "password": "v2"})
    if v2_auth:
        NOBODY.must(member, "PUT", "auth/enable")
    with cluster.client() as client:
        client.put("key")
    return member


def etcd(tls=False):
    return Cluster(1, ["--bcrypt-cost=4", "--heartbeat-interval=30", "--election-timeout=300", "--enable-v2"],
                   tls=tls, target=Target("etcd"))


def run_conclave(cluster, *flags):
    member = cluster.members[0]
    member.stop()
    cluster.target = member.target = Target.from_environment()
    cluster.flags = [flag for flag in cluster.flags if flag != "--enable-v2"]
    member.flags = list(flags)
    member.environment.pop("RUNTIME_DIRECTORY", None)  # as without systemd
    member.start()


def conclavectl(address, *words):
    return subprocess.run([f"{Target.from_environment().program}ctl", f"--endpoints={address}", *words],
                          capture_output=True, text=True, timeout=60, check=False)


def kind_of(data):
    expect("whether a file without the keys has a v2 user", b"carol" in data and b"swordfish" not in data, False)
    return WHOLE if b"swordfish" in data else PARTIAL


def saved(address, *flags):
    """The result of both `snapshot save` and `snapshot backup`."""
    results = set()
    for words in ("save", "{}/1.db"), ("backup", "{}", "--min-free-mib=0"):
        with tempfile.TemporaryDirectory() as out:
            done = conclavectl(address, "snapshot", *(word.format(out) for word in words), *flags)
            files = list(pathlib.Path(out).glob("*.db"))
            expect(f"the files after {done}", len(files), int(done.returncode == 0))
            result = kind_of(files[0].read_bytes()) if files else REFUSED
        expect(f"whether {done} names the cause", "lacks the v2 keys" in done.stderr, result != WHOLE)
        results.add(result)
    expect("the number of different results", len(results), 1)
    return results.pop()


def saved_by_etcdctl(member, user=None):
    snapshots.ctl(member, "snapshot", "save", f"{member.dir}/etcdctl.db", user=user)
    return kind_of(pathlib.Path(member.dir, "etcdctl.db").read_bytes())


def wait_for_token(member):
    until("the token is valid", lambda: conclavectl(member.address, "snapshot", "save", f"{member.dir}/first.db").returncode == 0)


def get(url):
    try:
        with urllib.request.urlopen(url, timeout=30) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, ""


@options(cases=["keys", "v2-auth"], not_on_etcd="it only opens its own")
def test_snapshot_has_closed_v2_data_only_for_its_owner(case):
    with etcd() as cluster:
        member = etcd_with_v2_key(cluster, users=["root", "carol"], v2_auth=case == "v2-auth")
        admin = f"unix://{member.dir}/admin"
        run_conclave(cluster, f"--admin-socket={member.dir}/admin")
        wait_for_token(member)
        proxy = cluster.add_proxy()
        expect("etcdctl", saved_by_etcdctl(member), PARTIAL)
        member.wait_log("lacks the v2 keys")
        status, text = member.http("/v3/maintenance/snapshot", "{}")
        data = b"".join(base64.b64decode(json.loads(line)["result"]["blob"]) for line in text.splitlines())
        expect("JSON", (status, b"conclave" in data, kind_of(data)), (200, True, PARTIAL))
        status, text = member.http("/console/snapshot", "token=", headers={"Origin": member.client_url})
        expect(f"the console's download: {text[:300]}", (status >= 400, "lacks the v2 keys" in text), (True, True))

        def check(*login):
            for address in member.address, proxy.address:
                expect(f"on the member's host at {address}", saved(address, *login), WHOLE)
                expect(f"on another host at {address}", saved(address, ELSEWHERE, *login), REFUSED)
            expect("by consent", saved(member.address, ELSEWHERE, "--allow-missing-v2", *login), PARTIAL)
            expect("the admin socket", saved(admin, ELSEWHERE), WHOLE)

        check()
        expect("v2's root", saved(member.address, ELSEWHERE, "--user=root:v2"), REFUSED)
        cluster.enable_auth()  # Anybody can do this, as in etcd.
        root = ":".join(cluster.user)
        check(f"--user={root}")
        expect("etcdctl as v3's root", saved_by_etcdctl(member, root), PARTIAL)
        expect("the status with the token but no login",
               conclavectl(member.address, "snapshot", "save", f"{member.dir}/none.db").returncode != 0)
        run_conclave(cluster, "--enable-v2")
        expect("v3's root, who cannot read v2's password hashes", saved_by_etcdctl(member, root), PARTIAL)


@options(cases=["closed", "served"], not_on_etcd="it only opens its own")
def test_cluster_without_v2_keys_is_backed_up_from_anywhere(case):
    """etcd's own entries in its v2 store, such as its members and version, are no data of clients."""
    with etcd() as cluster:
        member = cluster.start().members[0]
        NOBODY.must(member, "GET", "auth/enable")
        run_conclave(cluster, *["--enable-v2"] * (case == "served"))
        for words in ("save", f"{member.dir}/1.db"), ("backup", f"{member.dir}/backups", "--min-free-mib=0"):
            done = conclavectl(member.address, "snapshot", *words, ELSEWHERE)
            expect(f"the result of {done}", (done.returncode, "Warning" in done.stderr), (0, False))


@options(not_on_etcd="it only opens its own")
def test_planted_token_does_not_stop_a_backup():
    with etcd() as cluster:
        member = etcd_with_v2_key(cluster, users=["root"], v2_auth=True)
        run_conclave(cluster, "--enable-v2", f"--runtime-dir={member.dir}")
        token = until("the token", lambda: list(pathlib.Path(member.dir).glob("*/snapshot-token")))[0].read_text()
        for name, text in ("!1", token + "0"), ("!2", token + "\r\n"), ("!3", token * 100):
            planted = pathlib.Path(member.dir, f"conclave-run-{name}")
            planted.mkdir(0o700)
            (planted / "snapshot-token").write_text(text)
        done = conclavectl(member.address, "snapshot", "backup", f"{member.dir}/backups", "--min-free-mib=0", f"--runtime-dir={member.dir}")
        expect(f"the status of {done}", done.returncode, 0)


@options(not_on_etcd="it only opens its own")
def test_token_does_not_displace_the_user_of_a_certificate():
    with etcd(tls=True) as cluster:
        member = cluster.start().members[0]
        expect("a v2 write", member.http("/v2/keys/queue?value=swordfish", "")[0], 201)
        run_conclave(cluster, f"--runtime-dir={member.dir}")
        cluster.enable_auth()
        with cluster.client() as client:
            client.call("Auth/UserAdd", msg((1, "somebody"), (2, "unused")))  # the certificate's name
            client.call("Auth/UserGrantRole", msg((1, "somebody"), (2, "root")))
        files = [f"--{flag}={cluster.tls.path(name)}" for flag, name in (("cacert", "bundle.pem"), ("cert", "client.pem"), ("key", "client.key"))]
        expect("the snapshot", saved(member.client_url, f"--runtime-dir={member.dir}", *files), WHOLE)


@options(not_on_etcd="it only opens its own")
def test_incomplete_backups_displace_no_whole_one():
    with etcd() as cluster:
        member = etcd_with_v2_key(cluster)
        run_conclave(cluster)
        wait_for_token(member)
        directory, consent = pathlib.Path(member.dir, "backups"), [ELSEWHERE, "--allow-missing-v2"]
        for flags, status, numbers in (([], 0, [1]), ([ELSEWHERE], 5, [1]), (consent, 0, [1, 2]), (consent, 0, [1, 2, 3]),
                                       (consent, 0, [1, 3, 4]), ([], 0, [1, 3, 4, 5]), (consent[1:], 0, [3, 4, 5, 6])):
            done = conclavectl(member.address, "snapshot", "backup", str(directory), "--keep=2", "--min-free-mib=0", *flags)
            files = sorted(directory.glob("*.db"))
            expect(f"the result of {done}", (done.returncode, [int(file.name.split("-")[1]) for file in files]), (status, numbers))
            for file in files:
                expect(file.name, kind_of(file.read_bytes()), PARTIAL if file.name.endswith("-without-v2.db") else WHOLE)


@options(not_on_etcd="it only opens its own")
def test_each_listener_shows_only_what_etcd_showed_there():
    with etcd() as cluster:
        member = etcd_with_v2_key(cluster)
        run_conclave(cluster)
        status, text = member.http("/conclave/space")
        expect(f"the names in {text}", (status, '"name":"k' in text, "vault" in text), (200, True, False))

        run_conclave(cluster, "--enable-v2")
        expect("a port with the v2 API", saved_by_etcdctl(member), WHOLE)
        expect_in("vault", member.http("/conclave/space")[1])

        http = f"http://127.0.0.1:{free_port()}"
        run_conclave(cluster, "--enable-v2", f"--listen-client-http-urls={http}", "--enable-grpc-gateway=false", "--console=off")
        wait_for_token(member)
        expect_in("swordfish", get(f"{http}/v2/keys/vault/old")[1])
        expect("the port for gRPC", saved_by_etcdctl(member), PARTIAL)
        expect("a backup there", saved(member.address), WHOLE)
        expect("names of keys at the port without a v3 API",
               [get(f"{http}/conclave/{report}")[0] for report in ("space", "activity")], [404, 404])


@options(not_on_etcd="it only opens its own")
def test_v2_root_gets_a_whole_snapshot_where_v2_is_served():
    with etcd() as cluster:
        member = etcd_with_v2_key(cluster, users=["root", "carol"], v2_auth=True)
        run_conclave(cluster, "--enable-v2")
        for login in [], ["--user=carol:v2"]:
            expect_in("v2 authentication protects this snapshot",
                      conclavectl(member.address, "snapshot", "save", f"{member.dir}/none.db", ELSEWHERE, *login).stderr)
        expect("v2's root", saved(member.address, ELSEWHERE, "--user=root:v2"), WHOLE)
