"""While only v2 authentication is enabled, nothing leads around it or gives its secrets away."""

import glob
import os
import socket
import subprocess
import tempfile
import threading

from tests.cluster.shared.backups import PATIENT
from tests.cluster.shared.logins import ctl, must, proxy_of
from tests.cluster.shared.v2 import NOBODY
from tests.lib import expect, options, until
from tests.lib.harness import Cluster, Member, Target

OTHER_UID = 65534


def enable_v2_auth(m: Member) -> None:
    NOBODY.must(m, "PUT", "auth/users/root", {"user": "root", "password": "v2"})
    NOBODY.must(m, "PUT", "auth/users/ann", {"user": "ann", "password": "a"})
    NOBODY.must(m, "PUT", "auth/roles/guest", {"role": "guest"})
    NOBODY.must(m, "PUT", "auth/enable")


@options(not_on_etcd="its snapshots have no v2 keys")
def test_only_v2_root_enables_v3_auth(target: Target) -> None:
    with Cluster(target, 1, ["--bcrypt-cost=4"]).start() as cluster, proxy_of(cluster) as proxies:
        m = cluster.members[0]
        enable_v2_auth(m)
        must(m, "user", "add", "root:mine")
        for node in m, proxies.members[0]:
            for flags in [], ["--user=root:mine"], ["--user=ann:a"]:
                status, text = ctl(node, *flags, "auth", "enable")
                expect(f"auth enable {flags}: {text}", status != 0 and "only a v2 user with the role root" in text)
            expect("a snapshot", ctl(node, "--user=root:mine", "snapshot", "save", f"{cluster.dir}/s.db")[0] != 0)
        must(proxies.members[0], "--user=root:v2", "auth", "enable")
        must(m, "--user=root:mine", "auth", "enable")
        must(m, "--user=root:mine", "snapshot", "save", f"{cluster.dir}/s.db")


def listen_as(uid: int) -> socket.socket:
    os.seteuid(uid)
    try:
        return socket.create_server(("127.0.0.1", 0))
    finally:
        os.seteuid(0)


def relay(listener: socket.socket, port: int) -> None:
    def copy(source: socket.socket, sink: socket.socket) -> None:
        with source:
            while data := source.recv(1 << 16):
                sink.sendall(data)

    while True:
        client, member = listener.accept()[0], socket.create_connection(("127.0.0.1", port))
        threading.Thread(target=copy, args=(client, member), daemon=True).start()
        threading.Thread(target=copy, args=(member, client), daemon=True).start()


@options(not_on_etcd="its snapshots have no v2 keys", root=True)
def test_backup_token_stays_with_its_user(target: Target) -> None:
    """A relay reports the right cluster ID, whoever runs it. The backup succeeds only if the token passes it."""
    with tempfile.TemporaryDirectory() as run, Cluster(target, 1, [f"--runtime-dir={run}", "--bcrypt-cost=4"]).start() as cluster:
        m = cluster.members[0]
        enable_v2_auth(m)
        until("the token", lambda: glob.glob(f"{run}/*/snapshot-token"))
        for uid in 0, OTHER_UID:
            listener = listen_as(uid)
            threading.Thread(target=relay, args=(listener, m.client_port), daemon=True).start()
            done = subprocess.run([f"{target.program}ctl", f"--endpoints=127.0.0.1:{listener.getsockname()[1]}", *PATIENT, "snapshot",
                                   "backup", f"{cluster.dir}/backups", "--min-free-mib=0", f"--runtime-dir={run}"],
                                  capture_output=True, text=True, check=False)
            expect(f"through a relay of user {uid}: {done.stderr}", (done.returncode == 0, "token is not sent" in done.stderr),
                   (uid == 0, uid != 0))


@options(not_on_etcd="etcdctl prints it")
def test_v2_debug_hides_a_new_password(target: Target) -> None:
    with Cluster(target, 1, ["--bcrypt-cost=4"]).start() as cluster:
        status, text = ctl(cluster.members[0], "--debug", "user", "add", 'ann:se"same\\', ETCDCTL_API="2")
        expect(text, (status, "same" in text, r'\"password\":\"***\",\"roles\"' in text), (0, False, True))
