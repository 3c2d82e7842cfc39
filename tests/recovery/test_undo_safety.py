"""revert and import never raise NOSPACE, and no compaction takes the values that they write or replace."""

import bisect
import json
import os
import pathlib
import random
import re
import urllib.request

from tests.lib import Cluster, expect, options, pb
from tests.lib.harness import grpc
from tests.lib.wire.protobuf import msg
from tests.recovery.reverting import Ctl, Relay, compact, contents, delete, fill, numbered, target

QUOTA = 4_000_000
FLAGS = ["--heartbeat-interval=10", "--election-timeout=100", "--bcrypt-cost=4", f"--quota-backend-bytes={QUOTA}"]


def share(percent, letter=b"v", prefix=b"/q/", size=4000):
    return dict.fromkeys(numbered(prefix, QUOTA * percent // 100 // size), letter * size)


def file_of(cluster, values):
    path = pathlib.Path(cluster.dir, "keys.json")
    path.write_text(json.dumps({"format": "conclave-export-1",
                                "keys": [{"key": k.decode(), "value": v.decode()} for k, v in values.items()]}))
    return path


def expect_no_alarm(client):
    client.put("/other", "x" * 1000)
    expect("the alarms", list(client.call("Maintenance/Alarm", pb.AlarmRequest(), pb.AlarmResponse).alarms), [])


def expect_refusal(way, client, *words):
    revision = client.get("any")[1]
    dry = Ctl([way], *words, "--dry-run", "-w", "json").end()
    expect(f"the dry run's advice: {dry.err}", "quota-backend-bytes" in dry.err and dry.counts("plan")["missing_bytes"])
    run = Ctl([way], *words, "--yes").end(1)
    expect("the revision after a refusal", client.get("any")[1], revision)
    expect_no_alarm(client)
    return run.err


@options(cases=("conclave", "etcd"))
def test_limited_user(kind):
    with Cluster(1, FLAGS, target=target(kind)) as cluster, cluster.start().client() as setup:
        setup.call("Auth/UserAdd", msg((1, "app"), (2, "secret")))
        setup.call("Auth/RoleAdd", msg((1, "app")))
        setup.call("Auth/UserGrantRole", msg((1, "app"), (2, "app")))
        setup.call("Auth/RoleGrantPermission", msg((1, "app"), (2, msg((1, 2), (2, "/q/"), (3, "/q0")))))
        way, user = cluster.add_proxy([]) if kind == "conclave" else cluster.members[0], "--user=app:secret"
        cluster.enable_auth()
        with cluster.client() as client:
            expect_refusal(way, client, "import", file_of(cluster, share(101)), user)
            if kind == "etcd":  # These values fill half of their pages.
                expect_refusal(way, client, "import", file_of(cluster, share(60, size=2100)), user)
            values = share(96 if kind == "conclave" else 85)
            Ctl([way], "import", path := file_of(cluster, values), user, "--yes").end()
            before = delete(client, b"/q/", prefix=True) - 1
            advice = expect_refusal(way, client, "revert", "--prefix", "/q/", "--to", before, user)
            expect(f"the advice: {advice}", f"export --to {before}" in advice and "--physical" in advice)
            Ctl([way], "export", "--prefix", "/q/", "--to", before, "-o", path, user).end()
            client.call("KV/Compact", pb.CompactionRequest(revision=client.get("any")[1], physical=True))
            if kind == "etcd":
                client.call("Maintenance/Defragment", pb.DefragmentRequest())
            Ctl([way], "import", path, user, "--yes").end()
            expect("the advice brings back all values", contents(client, "/q/") == values)
            expect_no_alarm(client)


@options(seeds=[1, 2], long_seeds=range(1, 25))
def test_what_fits_in_etcd_is_written_whole(seed):
    """The largest plan that is accepted. etcd's file grows most if it commits often, and a compaction leaves holes in it."""
    rng = random.Random(seed)
    size, commit_ms = [100_000, 300_000, 30_000, 5000][seed % 4], rng.choice([1, 5, 100])
    values = [(key, b"v" * (size if seed % 3 else rng.randint(1, size))) for key in share(200, size=size)]
    with Cluster(1, [*FLAGS, f"--backend-batch-interval={commit_ms}ms"], target=target("etcd")) as cluster, cluster.start().client() as client:
        fill(client, old := share(rng.choice([1, 10]), prefix=b"/old/"))
        for key in list(old)[::2]:
            delete(client, key)
        client.call("KV/Compact", pb.CompactionRequest(revision=client.get("any")[1], physical=True))
        client.call("Maintenance/Hash", b"")  # It forces a commit.

        def run(count, flag):
            return Ctl(cluster.members, "import", file_of(cluster, dict(values[:count])), flag, "-w", "json").end()
        count = bisect.bisect(range(1, len(values)), False, key=lambda n: "do not fit" in run(n, "--dry-run").err)
        expect("the result", run(count, "-y").counts("result"), {"written": count})
        for _ in range(4):
            client.call("Maintenance/Hash", b"")
            expect_no_alarm(client)


def test_quota_raised_on_one_member():
    with Cluster(2, FLAGS[2:]) as cluster:
        cluster.members[0].flags += [f"--quota-backend-bytes={2 * QUOTA}", "--quota-auto-compaction"]
        cluster.start().enable_auth()
        with cluster.client() as client:
            expect_refusal(cluster.members[0], client, "import", file_of(cluster, share(101)), "--user", ":".join(cluster.user))
            fill(client, share(60))
            expect_refusal(cluster.members[0], client, "import", file_of(cluster, share(60, b"w")), "--user", ":".join(cluster.user))


def test_unknown_quota_and_v2_login():
    with Cluster(3, [*FLAGS[2:], "--enable-v2"]) as cluster:
        way = cluster.start().members[0]
        for path, body in (("users/root", {"user": "root", "password": "x"}), ("enable", {})):
            urllib.request.urlopen(urllib.request.Request(f"http://{way.address}/v2/auth/{path}", json.dumps(body).encode(), method="PUT")).close()
        urllib.request.urlopen(urllib.request.Request(f"http://{way.address}/v2/auth/roles/guest", method="DELETE",
                                                      headers={"Authorization": "Basic cm9vdDp4"})).close()
        expect("v2 is reported as unchecked", "not checked" in Ctl([way], "export", "/none").end().err)
        cluster.members[2].stop()
        for percent, warns in ((1, False), (30, True)):
            run = Ctl([way], "import", file_of(cluster, share(percent)), "--dry-run").end()
            expect(f"the warning at {percent}%", "not all members" in run.err, warns)
        words = ["import", file_of(cluster, share(30)), "--yes"]
        expect("the advice", f"which is {QUOTA}" in Ctl([way], *words).end(1).err)
        Ctl([way], *words, f"--quota-bytes={QUOTA}").end()


def test_quotas_of_etcd_behind_a_grpc_relay():
    with Cluster(2, FLAGS[2:], target=target("etcd")) as cluster:
        cluster.members[0].flags += [f"--quota-backend-bytes={2 * QUOTA}"]
        with cluster.start().client() as client, Relay(cluster.members[0]) as relay:
            for way in (relay, cluster.members[0]):
                expect_refusal(way, client, "import", file_of(cluster, share(101)))
            Ctl([relay], "import", file_of(cluster, share(30)), "--yes").end()

            def wrong_id(*_):
                return msg((2, msg((1, 7), (4, cluster.members[0].client_url))))

            def deny_always(_, context):
                relay.hooks["Status"] = deny_always
                context.abort(grpc.StatusCode.UNKNOWN, "auth: permission denied")
            for i, (hooks, quota, error) in enumerate((
                    ({}, 0, "--quota-bytes with"), ({}, 1000, "do not fit"), ({}, "1KiB", "do not fit"), ({}, QUOTA, ""),
                    ({"Status": deny_always}, QUOTA, "--quota-bytes=-1"), ({"Status": deny_always}, -1, ""))):
                relay.hooks = {"MemberList": wrong_id, **hooks}
                run = Ctl([relay], "import", file_of(cluster, {b"/%d" % i: b"v"}), "--yes", f"--quota-bytes={quota}").end(int(bool(error)))
                expect(f"case {i}: {run.err}", (error in run.err, len(contents(client, f"/{i}"))), (True, int(not error)))


def test_early_compaction():
    with Cluster(1, [*FLAGS, "--quota-auto-compaction"]) as cluster, cluster.start().client() as client:
        way, values = cluster.add_proxy(["--proxy-namespace", "/ns"]), share(70, prefix=b"/ns/q/")
        before = fill(client, values)
        delete(client, b"/ns/", prefix=True)
        Ctl([way], "revert", "--prefix", "/q/", "--to", before, "--yes").end()
        run = Ctl([way], "import", file_of(cluster, share(70, b"w")), "--yes").end()
        Ctl([way], "import", re.search(r"replaced values remain in (\S+)", run.err)[1], "--yes").end()
        expect("the overwritten values are back", contents(client, "/ns/") == values)
        expect_refusal(way, client, "import", file_of(cluster, share(30, prefix=b"/r/")))


def test_others_fill_the_store():
    with Cluster(1, FLAGS) as cluster, cluster.start().client() as client, Relay(cluster.members[0]) as relay:
        run = Ctl([relay], "import", file_of(cluster, share(90)), "-w", "json", terminal=True)
        expect("a question", run.wait_question())
        fill(client, share(20, prefix=b"/a/"))
        expect("the result after a late answer", run.answer().end(1).counts("result"), {"unfinished": 900})
        run = Ctl([relay], "import", file_of(cluster, share(60)), "-w", "json", terminal=True)
        expect("a question", run.wait_question())
        relay.hooks["Txn"] = lambda forward, _: (fill(client, share(76, prefix=b"/b/"), 32), forward())[1]
        result, written = run.answer().end(1).counts("result"), len(contents(client, "/q/"))
        expect("the result", result, {"written": written, "unfinished": 600 - written})
        expect_no_alarm(client)


def test_copies():
    with Cluster(1, FLAGS) as cluster, cluster.start().client() as client, Relay(cluster.members[0]) as relay:
        old = numbered(b"/q/", 300)
        new = dict.fromkeys(old, b"new")
        for command in ("revert", "import"):
            before = fill(client, old)
            fill(client, new)
            os.mkfifo(pipe := pathlib.Path(cluster.dir, command))
            words = ["--prefix", "/q/", "--to", before] if command == "revert" else [pipe]
            run = Ctl([relay], command, *words, "--overwrite", terminal=True)
            if command == "import":
                pipe.write_text(file_of(cluster, old).read_text())
            expect("a question", run.wait_question())
            relay.hooks["Txn"] = lambda forward, _, run=run: (forward(), run.process.kill())[0]
            run.answer().end(-9)
            compact(client)
            for name, values in (("revert", old), ("replaced", new)):
                path = re.search(rf"\S+conclave-{name}-\S+", run.err)
                expect(f"a file is named: {run.err}", path)
                done = Ctl([relay], "import", path[0], "--yes").end()
                expect(f"the keys from {path[0]}", contents(client, "/q/"), values)
                expect("the files after a complete run", list(pathlib.Path(done.scratch.name).iterdir()), [])

        before = delete(client, b"/q/00000") - 1
        client.put("/q/00001", "default")
        words = ["revert", "--prefix", "/q/", "--to", before, "--yes"]
        out = Ctl([relay], *words).end().out
        expect(f"the result names what was kept: {out}", "1 more kept" in out.partition("Changed")[2])
        relay.hooks["Txn"] = lambda forward, _: (forward(), compact(client))[0]
        expect("a copy outlasts a foreign compaction", "replaced values remain" in Ctl([relay], *words, "--overwrite").end().err)
