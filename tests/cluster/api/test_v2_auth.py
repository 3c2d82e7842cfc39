"""Users of API 2: on every member, through deaths and restores, and named by their certificates."""

import json
import os
import ssl

from tests.cluster.shared.snapshots import restore, run, started
from tests.cluster.shared.v2 import NOBODY, ROOT, User
from tests.lib import expect, until
from tests.lib.certificates import Certs
from tests.lib.harness import Cluster

DENIED = (401, 110)


def flags(target):
    return ["--enable-v2"] if target.is_etcd else ["--bcrypt-cost=4"]


ANN = User("ann", "a")


def add_users(member):
    """root; ann, who has /ann; guests read /open and no more."""
    NOBODY.must(member, "PUT", "auth/roles/ann", {"role": "ann", "permissions": {
        "kv": {"read": ["/ann/*"], "write": ["/ann/*"]}}})
    NOBODY.must(member, "PUT", "auth/users/root", {"user": "root", "password": "pw"})
    NOBODY.must(member, "PUT", "auth/users/ann", {"user": "ann", "password": "a", "roles": ["ann"]})
    NOBODY.must(member, "PUT", "auth/roles/guest", {"role": "guest", "permissions": {
        "kv": {"read": ["/open"], "write": []}}})
    NOBODY.must(member, "PUT", "keys/open", "1")
    NOBODY.must(member, "PUT", "auth/enable")


def rights_hold(member, password="a"):
    ann = User("ann", password)
    until("the member knows the users",
          lambda: ann.ask(member, "PUT", "keys/ann/k", "1")[0] in (200, 201))
    for who, method, path, wanted in (
            (NOBODY, "GET", "keys/open", (200, "1")), (NOBODY, "PUT", "keys/open", DENIED),
            (NOBODY, "GET", "keys/ann/k", DENIED), (ann, "GET", "keys/ann/k", (200, "1")),
            (ann, "GET", "keys/open", DENIED), (User("ann", "x"), "GET", "keys/ann/k", DENIED),
            (ROOT, "GET", "keys/ann/k", (200, "1")), (ann, "GET", "auth/users", (401, None))):
        expect(f"{method} {path}", who.ask(member, method, path, "2" if method == "PUT" else None), wanted)


def test_v2_users(target):
    """Rights are the same on every member, after deaths, and in what a backup becomes."""
    with Cluster(target, 3, flags(target)).start() as cluster, Cluster(target, 1, flags(target)) as other:
        first, second = cluster.members[:2]
        add_users(first)
        for m in cluster.members:
            rights_hold(m)
        poll = ANN.open(second, "GET", "keys/ann/event?wait=true")
        if not target.is_etcd:
            second.kill("stored")  # and ann goes on waiting as herself
        ROOT.must(first, "PUT", "auth/users/ann", {"user": "ann", "password": "new"})
        # no write by the old password succeeds anywhere once the new one was confirmed
        if not target.is_etcd:
            for m in cluster.members:
                until("the member answers", lambda m=m: ROOT.ask(m, "GET", "keys/open")[0] == 200)
                expect(f"the old password at {m.name}", ANN.ask(m, "PUT", "keys/ann/k", "x"), DENIED)
        User("ann", "new").must(first, "PUT", "keys/ann/event", "done")
        with poll:
            expect("what the poll heard", json.loads(poll.read())["node"]["value"], "done")
        cluster.stop()
        cluster.start()
        for m in cluster.members:
            rights_hold(m, "new")
        if not target.is_etcd:  # which leaves API 2 out of its backups
            path = os.path.join(cluster.dir, "snap")
            run([target.program + "ctl", "--endpoints", first.address, "--user=root:pw", "snapshot", "save", path])
            restore(other, path)
            started(other, None)
            rights_hold(other.members[0], "new")
            other.stop()
        ROOT.must(first, "DELETE", "auth/enable")
        expect("a write by nobody", NOBODY.ask(second, "PUT", "keys/open", "2")[0], 200)
        cluster.stop()
    return "3 members, a restore"


def test_v2_common_name(target):
    """With client-cert-auth and no password, the certificate's name is the user; others are guests."""
    with Certs() as certs, Cluster(target, 1, certs.flags + flags(target), tls=certs) as cluster:
        for user in ("root", "ann", "ghost"):
            certs.sign(user, "ca", user)

        def by(name, *login):
            context = ssl.create_default_context(cafile=certs.path("bundle.pem"))
            context.load_cert_chain(certs.path(name + ".pem"), certs.path(name + ".key"))
            return User(*(login or [None]), context=context)

        cluster.start()
        member = cluster.members[0]
        boss, ann, ghost = by("root"), by("ann"), by("ghost")
        boss.must(member, "PUT", "auth/users/root", {"user": "root", "password": "pw"})
        boss.must(member, "PUT", "auth/roles/guest", {"role": "guest", "permissions": {
            "kv": {"read": ["/open"], "write": []}}})
        boss.must(member, "PUT", "keys/open", "1")
        boss.must(member, "PUT", "auth/enable")
        boss.must(member, "PUT", "auth/users/ann", {"user": "ann", "password": "a"})
        expect("the guest", ghost.ask(member, "GET", "keys/open"), (200, "1"))
        expect("the guest's write", ghost.ask(member, "PUT", "keys/open", "2"), DENIED)
        expect("ann, who has no role", ann.ask(member, "GET", "keys/open"), DENIED)
        expect("ann's certificate, root's password",
               by("ann", "root", "pw").ask(member, "PUT", "keys/open", "2"), (200, "2"))
        boss.must(member, "DELETE", "auth/enable")
        cluster.stop()
    return "3 certificates"
