"""What clients that keep running see of `conclave restore` and `rescue`: revisions, watches, locks and logins."""

import json
import os
import shutil
import time
from pathlib import Path

import grpc

from tests.cluster.shared.backups import backup, ctl, must, restore
from tests.examples.support import Site
from tests.lib import Cluster, Failure, expect, expect_in, options, start_together, until, wire
from tests.lib.bucket import Bucket
from tests.lib.client import error_of
from tests.lib.wire.protobuf import msg
from tests.recovery.managed_host import PREFIX
from tests.recovery.test_admin import host
from tests.recovery.test_operator_search import operator

TTL_S = 30


def restore_all(cluster, path, wiped=()):
    cluster.stop()
    for member in cluster.members:
        if member in wiped:
            shutil.rmtree(member.data_dir)
        restore(member, path)
    start_together(cluster.members)


def test_revisions_rise_with_every_restore():
    """The same backup twice, an older one, and one on hosts that remember nothing."""
    with Cluster(3) as cluster:
        os.chdir(cluster.dir)
        cluster.start()
        first = cluster.members[0]
        with cluster.client() as client:
            client.put("key", "older")
            older = backup(first)
            client.put("key", "newer")
            newer = backup(first)
            for path, value, wiped in ((newer, b"newer", []), (newer, b"newer", [first]), (older, b"older", cluster.members)):
                seen = client.put("key", "lost").header.revision
                # Within a second of the last jump, a restore distrusts the clock and goes far ahead of it.
                until("the clock is a second past the revision", lambda seen=seen: time.time() > seen / 10**6 + 1)
                restore_all(cluster, path, wiped)
                for member in cluster.members:
                    with member.client() as own:
                        found = own.range("key")
                        expect(f"the value at {member}", found.kvs[0].value, value)
                        expect(f"{seen} < {found.header.revision} < 2^53", seen < found.header.revision < 2**53)
                        with own.watch("key", start_revision=seen + 1, timeout=30) as watch:
                            expect("the old watch is compacted", next(r for r in watch if r.canceled).compact_revision > seen)
                cluster.check_equal()
                expect("the formats", {Path(m.data_dir, "format").read_text() for m in cluster.members}, {"5\n"})
            last = client.put("key", "last").header.revision
            first.crash()
            first.start()
            cluster.check_equal()
            restore_all(cluster, backup(first))
            expect("the version in a backup of a restored cluster", client.get("key")[0].mod_revision, last)


def test_known_revision_counts_where_the_clock_is_behind():
    with Cluster(1) as cluster:
        os.chdir(cluster.dir)
        member, = cluster.start().members
        path = backup(member)
        member.stop()
        restore(member, path, f"--bump-revision={2**52}")
        member.start()
        with cluster.client() as client:
            seen = client.put("key").header.revision
            restore_all(cluster, path)
            expect("the revision has risen", client.put("key").header.revision > seen > 2**52)


def test_lock_that_has_changed_hands():
    with Cluster(1) as cluster:
        os.chdir(cluster.dir)
        member, = cluster.start().members
        with cluster.client() as client:
            deposed, expiry = client.grant(TTL_S), client.grant(3600)
            client.put(f"lock/{deposed:x}", lease=deposed)
            client.put("cached", lease=expiry)
            path = backup(member)
            must(0, "revoked", *ctl(member), "lease", "revoke", f"{deposed:x}")
            holder = client.grant(TTL_S)
            token = client.put(f"lock/{holder:x}", lease=holder).header.revision
            restore_all(cluster, path)
            expect("the keys of the lock", list(client.range("lock/", prefix=True).kvs), [])
            expect("a successor's lease", error_of(client.grant, TTL_S), "etcdserver: unhealthy cluster")
            expect("the TTLs of both holders", [client.keep_alive(lease) for lease in (deposed, holder)], [0, 0])
            expect("the lease of other data", client.get("cached")[0].lease, expiry)
            must(0, "", *ctl(member), "snapshot", "status", backup(member))
            successor = until("a lease is granted", lambda: client.grant(TTL_S), 120, despite=grpc.RpcError)
            expect("the next token is higher", client.put(f"lock/{successor:x}", lease=successor).header.revision > token)


def test_commands_wait_for_leases():
    reason = "grants no leases for up to a minute after a restore or rescue"
    with Site() as site:
        member = site.plan(1)
        os.chdir(site.cluster.start().dir)
        site.ctl("put", "--ttl=20", "session", "v")
        restore_all(site.cluster, backup(member))
        # The lock's TTL is shorter than the pause, so it must count from the attempt that succeeds.
        ending = [site.start("conclavectl", "--command-timeout=5m", *words.split()) for words in
                  ("lease grant 60", "put --ttl=60 k v", "lock --ttl=10 --wait-timeout=5m a sleep 1", "lock b true")]
        lasting = {"leads": site.start("conclavectl", "elect", "leads", "me"),
                   "registered": site.start("conclavectl", "--command-timeout=5m", "register", "service", "here")}
        hasty = {1: site.start("conclavectl", "--command-timeout=3s", "lease", "grant", "60"),
                 75: site.start("conclavectl", "lock", "--wait-timeout=3s", "c", "true")}
        for status, command in [*hasty.items(), *((0, command) for command in ending)]:
            expect(f"the status of {command.command}", command.status(), status)
        for word, command in lasting.items():
            command.wait_for(word)
        for command in [*ending, *lasting.values()]:
            expect(f"the reasons that {command.command} gives", command.output().count(reason), 1)


def test_logins_stay_on_and_revoked_users_need_a_choice():
    with Cluster(1) as cluster:
        os.chdir(cluster.dir)
        member, = cluster.start().members
        without_logins = backup(member)
        must(0, "", *ctl(member), "user", "add", "former:secret")
        cluster.enable_auth()
        root = [*ctl(member), "--user=" + ":".join(cluster.user)]
        with_former = backup(member, root[-1])
        must(0, "", *root, "user", "add", "later:secret")
        member.stop()
        for _ in range(2):  # Neither a new user nor an earlier restore revokes anything.
            restore(member, with_former)
        member.start()
        must(0, "", *root, "user", "delete", "former")
        member.stop()
        restore(member, with_former, status=1, says='the deleted user "former"')
        restore(member, with_former, "--allow-older-users")
        restore(member, without_logins, says="Logins stay on")
        member.launch()
        until("the member responds", lambda: must(1, "user name is empty", *ctl(member), "get", "key") == "", despite=Failure)
        must(2, "authentication failed", *ctl(member), "--user=root:!", "get", "key")


def v2(member, method, path):
    status, _, body = wire.http_call(member.endpoint(), method, f"/v2/keys/{path}")
    return status, json.loads(body)


def test_v2_index_rises_and_short_ttls_end():
    with Cluster(1) as cluster:
        os.chdir(cluster.dir)
        member, = cluster.start().members
        for query in "key?value=kept", "leader?value=deposed&ttl=180", "cached?value=kept&ttl=3600":
            expect(query, v2(member, "PUT", query)[0], 201)
        path = backup(member)
        for _ in range(2):
            seen = v2(member, "PUT", "key?value=lost")[1]["node"]["modifiedIndex"]
            restore_all(cluster, path)
            for _ in range(2):
                expect("the keys", sorted(n["key"] for n in v2(member, "GET", "")[1]["node"]["nodes"]), ["/cached", "/key"])
                expect("an old wait", v2(member, "GET", f"key?wait=true&waitIndex={seen + 1}")[1]["errorCode"], 401)
                member.crash()
                member.start()
            index = v2(member, "PUT", "key?value=new")[1]["node"]["modifiedIndex"]
            expect(f"{seen} < {index} < 2^53", seen < index < 2**53)
            expect("a stale swap", v2(member, "PUT", f"key?value=stale&prevIndex={seen}")[1]["errorCode"], 101)
            expect("a new wait", v2(member, "GET", f"key?wait=true&waitIndex={index}")[1]["node"]["value"], "new")
        restore_all(cluster, backup(member))
        expect("the value in a backup of a restored cluster", v2(member, "GET", "key")[1]["node"]["value"], "new")


def test_reopening_v2_needs_a_choice():
    with Cluster(1) as cluster:
        os.chdir(cluster.dir)
        member, = cluster.start().members
        expect("a v2 write", v2(member, "PUT", "key?value=secret")[0], 201)
        cluster.enable_auth()
        login = ":".join(cluster.user)
        closed = backup(member, f"--user={login}")

        def mark(verb):
            must(0, "", "env", "ETCDCTL_API=2", *ctl(member)[:3], "--timeout=30s", "--total-timeout=30s", f"--username={login}",
                 "role", verb, "conclave-closed")

        mark("remove")
        opened = backup(member, f"--user={login}")
        member.stop()
        restore(member, opened)
        member.start()
        expect("an anonymous get", v2(member, "GET", "key")[0], 200)
        mark("add")
        member.stop()
        restore(member, opened, status=1, says="anonymous clients to the v2 API")
        restore(member, closed)
        restore(member, opened, "--allow-older-users")


def test_one_host_keeps_logins_on_for_all_and_closes_v2():
    with Cluster(3) as cluster:
        os.chdir(cluster.dir)
        knowing, *wiped = cluster.start().members
        expect("a v2 write", v2(knowing, "PUT", "key?value=secret")[0], 201)
        until("it is applied everywhere", lambda: all(v2(m, "GET", "key")[0] == 200 for m in wiped))
        path = backup(knowing)
        cluster.enable_auth()
        cluster.stop()
        for member in wiped:
            shutil.rmtree(member.data_dir)
            restore(member, path)
        for _ in range(2):
            restore(knowing, path, says="Logins stay on")

        def expect_closed(member):
            def refuses():
                with member.client(user=None) as client:
                    error = error_of(client.get, "key")
                expect("an anonymous get fails", bool(error))
                return error == "etcdserver: user name is empty"
            until(f"{member} wants a login", refuses)
            expect("an anonymous v2 get", v2(member, "GET", "key")[0], 401)

        for member in knowing, wiped[0]:
            member.launch()
        expect_closed(wiped[0])
        wiped[1].launch()
        expect_closed(wiped[1])
        knowing.crash()
        knowing.launch()
        expect_closed(knowing)
        for member in cluster.members:
            member.expect_not_logged("differ")


def test_archive_is_consulted_where_the_host_remembers_nothing():
    with host() as h, Bucket() as bucket:
        def upload(*words):
            h.run("backup", "--to", bucket.url(), "--no-encryption", *words, env=bucket.environment())

        def wipe():
            h.member.stop()
            shutil.rmtree(h.member.data_dir)

        with h.member.client() as client:
            client.call("Auth/UserAdd", msg((1, "former"), (2, "secret")))
            header = client.put("key", "kept").header
            upload()
            client.put("other")
            client.call("Auth/UserDelete", msg((1, "former")))
            h.run("backup", "--now")
        wipe()
        h.refuses(1, "add --allow-older-users", "restore", bucket.url(), "--to", header.revision)
        h.cluster.start()
        upload("--continue", f"{header.cluster_id:x}")
        wipe()
        h.refuses(1, "may therefore lack your data", "restore", bucket.url())
        h.run("restore", bucket.url(), "--timeline=1")
        expect("the value", h.value(), b"kept")


@options(namespaces=True)
def test_managed_host_resumes_its_backups_and_is_rescued():
    with operator() as o:
        o.lose()
        new = o.new_host()
        command = f"{PREFIX}/bin/conclave restore {o.bucket.url()} --identity {o.dir}/key --name n9 --address {new.address}"
        said = new.execute("sh", "-c", f"printf 'y\\ny\\n' | script -qec '{command}' /dev/null")
        expect_in("CA:           included", said.partition("Resume the off-host backups now?")[2])
        said = new.execute("sh", "-c", f"{PREFIX}/bin/conclave restore {o.bucket.url()} --identity {o.dir}/key --yes -w json 2>{o.dir}/said")
        expect("the reported revision", json.loads(said)["revision"], new.ctl("--admin", "get", "key")["header"]["revision"])
        expect_in("a mistake, use:\n  --timeline 0001", (o.dir / "said").read_text())
        seen = new.ctl("--admin", "put", "key", "kept")["header"]["revision"]
        lost = new.ctl("--admin", "member", "add", "lost", "--peer-urls=https://127.0.0.1:1")["member"]["ID"]
        until("the rescue", lambda: new.conclave("rescue", "--yes", f"--expel={lost:x}"), 60, 1, despite=Failure)
        found = new.ctl("--admin", "get", "key")
        expect("the revisions", (found["kvs"][0]["mod_revision"], found["header"]["revision"] > seen + 1000000), (seen, True))
