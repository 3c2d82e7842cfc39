"""conclavectl revert and history, on Conclave and on etcd."""

import calendar
import gzip
import os
import pathlib
import random
import re
import subprocess
import time
import types

from tests.lib import Cluster, Target, error_of, expect, hold, options, pb, until
from tests.lib.harness import grpc
from tests.lib.ports import free_port
from tests.lib.wire.protobuf import msg
from tests.recovery.archiving import Site, new_key, way_to
from tests.recovery.reverting import (ALL, Ctl, Relay, compact, contents, delete, delete_op, fill, numbered, put_op, target,
                                      txn)
from tests.recovery.revision_times import YEAR_S, ask, set_clock

SERVERS = ("conclave", "etcd")
QUICK = ["--heartbeat-interval", "10", "--election-timeout", "100"]


def revert(members, prefix, *words, **settings):
    return Ctl(members, "revert", "--prefix", prefix, "-w", "json", *words, **settings)


def printed_import(run):
    return re.search(r"conclavectl (import .*)", run.err)[1].split()


def kinds_of_keys(cluster, client):
    held, lost = client.grant(600), client.grant(600)
    fill(client, {b"/k/same": b"1", b"/k/deleted": b"", b"/k/changed": b"1", b"/k/taken": b"1", b"/k0": b"outside"})
    client.put("/k/lock", "1", lost)
    before = client.put("/k/held", "1", held).header.revision
    txn(client, delete_op(b"/k/deleted"), delete_op(b"/k/lock"), delete_op(b"/k0"), put_op(b"/k/changed", b"2"),
        put_op(b"/k/same", b"1"), put_op(b"/k/new", b"2"),
        *(put_op(key, b"2", held) for key in (b"/k/taken", b"/k/held", b"/k/new-lock")))
    state, words = client.range("/k", prefix=True), ["revert", "--prefix", "/k/", "--to", before]

    shown = Ctl(cluster.members, *words, "--dry-run").end().out
    expect(f"the plan names keys and flags: {shown}", re.search(r'create +"/k/deleted"', shown) and "--overwrite" in shown)
    expect("the refusal without a terminal", "--yes" in Ctl(cluster.members, *words).end(1).err)
    asked = Ctl(cluster.members, *words, terminal=True)
    expect("a question", asked.wait_question())
    asked.answer("").end(1)
    expect("the revision after three runs that may not write", client.get("any")[1], state.header.revision)

    run = revert(cluster.members, "/k/", "--to", before, "--yes").end()
    expect("the plan", run.counts("plan"), {"create": 1, "keep_changed": 1, "keep_newer": 1, "skip_leased": 4, "unchanged": 1})
    now = {kv.key: kv.value for kv in state.kvs}
    expect("only the deleted key is back", contents(client, "/k"), {**now, b"/k/deleted": b""})
    for result in ({"written": 2}, {}):
        run = revert(cluster.members, "/k/", "--to", before, "--yes", "--overwrite", "--delete-newer").end()
        expect("the result", run.counts("result"), result)
    expect("the keys", {kv.key[3:]: (kv.value, kv.lease) for kv in client.range("/k", prefix=True).kvs},
           {b"same": (b"1", 0), b"deleted": (b"", 0), b"changed": (b"1", 0), b"taken": (b"2", held), b"held": (b"2", held),
            b"new-lock": (b"2", held)})


def forms_of_ranges(cluster, client):
    values = {b"\0": b"\0", b"a": b"\xff\n", b"a\0": b"", b"a\xff": b"x", b"b": b"\x1b[2J", b"\xff\xff": b"y"}
    before = fill(client, values)
    for words, keys in ((["a"], [b"a"]), (["a", "b"], [b"a", b"a\0", b"a\xff"]), (["--prefix", b"\xff"], [b"\xff\xff"]),
                        (["--from-key", "b"], [b"b", b"\xff\xff"]), (["--prefix", ""], values)):
        txn(client, delete_op(b"\0", b"\0"))
        Ctl(cluster.members, "revert", *words, "--to", before, "--yes").end()
        expect(f"the keys after {words}", {kv.key: kv.value for kv in client.call(
            "KV/Range", pb.RangeRequest(**ALL), pb.RangeResponse).kvs}, {key: values[key] for key in keys})
    for words, status, text in ((["--to", 1], 128, "KEY"), (["a"], 128, "--to"), (["", "--to", 1], 128, "empty"),
                                (["b", "a", "--to", 1], 128, "empty"), (["a", "--to", "soon"], 128, "soon"),
                                (["a", "--to", 1, "--identity", "x"], 128, "--from"), (["a", "--to", 10**9], 1, "not reached"),
                                (["a", "--to", 1, "-w", "table"], 4, "json")):
        expect(f"the error of {words} has {text!r}", text in Ctl(cluster.members, "revert", *words).end(status).err)


def writes_during_the_question(cluster, client):
    values = numbered(b"/q/", 400)
    keys, before = sorted(values), fill(client, values)
    txn(client, delete_op(keys[0], keys[-1]), put_op(keys[-1], b"wrong"), put_op(b"/q/new", b"wrong"))
    run = revert(cluster.members, "/q/", "--to", before, "--overwrite", "--delete-newer", terminal=True)
    expect("a question", run.wait_question())
    theirs = {key: b"theirs" for key in (keys[0], keys[1], keys[200], keys[300], keys[-1], b"/q/new")}
    fill(client, theirs)
    delete(client, keys[300])
    run.answer().end(77)
    expect("the sample", len(run.keys("create")), 10)
    expect("the conflicts", run.keys("conflict"), sorted(theirs))
    expect("the result", run.counts("result"), {"written": 395, "conflict": 6})
    expect("the keys", contents(client, "/q/"), {k: v for k, v in {**values, **theirs}.items() if k != keys[300]})


def unknown_outcomes(cluster, client):
    values = numbered(b"/u/", 300)
    keys, before = sorted(values), fill(client, values)
    delete(client, b"/u/", prefix=True)
    with Relay(cluster.members[0]) as relay:
        relay.lose_response(lambda: txn(client, delete_op(keys[1]), put_op(keys[2], b"theirs")))
        run = revert([relay], "/u/", "--to", before, "--yes", "--list").end(77)
    expect("the list", run.keys("create"), keys)
    expect("the conflicts", run.keys("conflict"), keys[1:3])
    del values[keys[1]]
    expect("the keys", contents(client, "/u/"), {**values, keys[2]: b"theirs"})
    expect("the versions", [kv.key for kv in client.range("/u/", prefix=True).kvs if kv.version != 1], [keys[2]])


def second_runs(cluster, client):
    """Both commands that an interrupted run advises keep what others have written since its plan."""
    for way in ("revert", "import"):
        values = numbered(prefix := b"/2/%s/" % way.encode(), 300)
        keys, before = sorted(values), fill(client, values)
        fill(client, dict.fromkeys([*keys, prefix + b"new", prefix + b"newer"], b"wrong"))
        theirs = dict.fromkeys([keys[0], keys[1], keys[-1], prefix + b"new"], b"theirs")
        words = ["revert", "--prefix", prefix, "--overwrite", "--delete-newer"]
        with Relay(cluster.members[0]) as relay:
            def refuse(_, context):
                context.abort(grpc.StatusCode.PERMISSION_DENIED, "etcdserver: permission denied")

            def conflict(forward, _, key=keys[0]):
                client.put(key, "theirs")
                relay.hooks["Txn"] = refuse
                return forward()
            relay.hooks["Txn"] = conflict
            run = Ctl([relay], *words, "--to", before, "--yes").end(1)
        fill(client, {key: value for key, value in theirs.items() if key != keys[0]})
        if way == "revert":
            delete(client, keys[2])
            del values[keys[2]]
            again = Ctl(cluster.members, *words, *run.out.partition("again, with")[2].split(), "--yes", "-w", "json").end(0, 77)
        else:
            values[prefix + b"newer"] = b"wrong"
            again = Ctl(cluster.members, *printed_import(run), "--yes", "-w", "json").end()
        expect(f"the keys after the advised {way}", contents(client, prefix), {**values, **theirs})
        expect("what is reported", (again.keys("keep_recent")[:3], again.keys("conflict")),
               (sorted(theirs)[:3], [keys[2]] if way == "revert" else []))


def history_of_changes(cluster, client):
    lease = client.grant(600)
    first = client.put("/h/a", "x" * 100, lease).header.revision
    values = numbered(b"/h/n", 1100)
    fill(client, values)
    client.put("/h0", "outside")
    deletion = delete(client, b"/h/", prefix=True)
    client.put("/h/a", b"\x1b\n")

    def history(*words):
        return Ctl(cluster.members, "history", *words).end()
    lines = history("--prefix", "/h/", "-w", "json").lines()
    expect("the changes", [(line["type"], line["key"], line.get("value")) for line in lines],
           [("put", b"/h/a", b"x" * 100), *(("put", *item) for item in values.items()),
            *(("delete", key, None) for key in (b"/h/a", *values)), ("put", b"/h/a", b"\x1b\n")])
    expect("the lease", lines[0]["lease"], f"{lease:x}")
    shown = history("--prefix", "/h/", "--deletions").out.splitlines()
    expect(f"a large deletion is summed up: {shown}",
           len(shown) == 6 and shown[-1].endswith(f"1101 deleted; the state before is --to {deletion - 1}"))
    run = history("/h/a", "--since", first + 1, "--limit", 1, "-w", "json")
    expect("--since and --limit", [line["revision"] for line in run.lines()], [deletion])
    expect(f"the way to go on: {run.err}", f"--since {deletion + 1}" in run.err)
    expect("an empty history", history("/h/never").out, "")
    compact(client, deletion + 1)
    run = history("/h/a")
    expect(f"what is left: {run.out}", re.fullmatch(rf'(.*  )?{deletion + 1}  put     "/h/a"  "\\x1b\\n"\n', run.out))
    expect(f"the note on the rest: {run.err}", f"before revision {deletion + 1}" in run.err)


def history_through_a_proxy(cluster, client):
    """With old etcd behind it, only the probes of ctl/requests/event_reader.c can end this."""
    member = cluster.members[0]
    proxy = types.SimpleNamespace(address=f"127.0.0.1:{free_port()}")
    revision = client.put("/x/a").header.revision
    client.put("/x/b")
    with subprocess.Popen([Target.from_environment().program, "grpc-proxy", "start", "--endpoints", member.address,
                           "--listen-addr", proxy.address], cwd=member.dir, stderr=subprocess.DEVNULL) as process:
        try:
            lines = Ctl([proxy], "history", "/x/a", "-w", "json", "--command-timeout=20s").end().lines()
        finally:
            process.terminate()
    expect("the changes", [line["revision"] for line in lines], [revision])


def printed_times(cluster, client):
    client.put("/t", "1")
    hold("writes within a second share their time", 1.1)
    deletion = delete(client, b"/t")
    words = ["history", "/t", "--deletions"]
    (line,) = Ctl(cluster.members, *words, "-w", "json").end().lines()
    plans = [revert(cluster.members, "/t", "--to", moment, "--dry-run").end().lines("plan")[0]
             for moment in (line["time"], Ctl(cluster.members, *words).end().out.split("  ")[0])]
    expect(f"the time of a change means a state before it: {plans}", all(p["wanted_revision"] < deletion for p in plans))
    with Relay(cluster.members[0]) as relay:
        relay.hooks["Times"] = lambda _, context: context.abort(grpc.StatusCode.UNIMPLEMENTED, "an old member")
        expect("the client's clock is not used", "give a revision" in revert([relay], "/t", "--to", "0s ago").end(1).err)


def unknown_key(cluster):
    out = Ctl(cluster.members, "revert", "/t/forgotten", "--to", "0s ago").end().out
    expect(f"the hints for an unknown key: {out}", "--prefix" in out and "a moment before it" in out)


def compactions(cluster, client):
    values = numbered(b"/c/", 200)
    before = fill(client, values)
    delete(client, b"/c/", prefix=True)
    run = revert(cluster.members, "/c/", "--to", before, terminal=True)
    expect("a question", run.wait_question())
    client.put("/c/00007", "theirs")
    delete(client, b"/c/00007")
    client.put("/other")
    compact(client)
    expect("the result after a gap", run.answer().end(77).counts("result"), {"conflict": 200})
    expect("no key is created", contents(client, "/c/"), {})
    expect(f"the way to go on: {run.err}", "import the saved values" in run.err)
    Ctl(cluster.members, *printed_import(run), "--yes").end()
    expect("the saved values have outlived their history", contents(client, "/c/"), values)

    Ctl(cluster.members, "snapshot", "save", backup := pathlib.Path(cluster.dir, "gap.db")).end()
    deletion = delete(client, b"/c/", prefix=True)
    fill(client, numbered(b"/other/", 2), per_txn=1)
    compact(client)
    err = revert(cluster.members, "/c/", "--from", backup, "--unchanged-since", deletion, "--yes").end(77).err
    expect(f"a file's values are not saved: {err}", "again without --unchanged-since" in err and "saved values" not in err)
    err = revert(cluster.members, "/c/", "--from", backup, "--unchanged-since", deletion + 1000, "--yes").end(1).err
    expect(f"a future revision is refused: {err}", "future revision" in err and contents(client, "/c/") == {})
    revert(cluster.members, "/c/", "--from", backup, "--yes").end()
    expect("the keys after the second run", contents(client, "/c/"), values)

    before = delete(client, b"/c/", prefix=True) - 1
    with Relay(cluster.members[0]) as relay:
        relay.hooks["Txn"] = lambda forward, _: (forward(), client.put("/other"), compact(client))[0]
        revert([relay], "/c/", "--to", before, "--yes").end()
    expect("a compaction does not disturb a watch that is up to date", contents(client, "/c/"), values)

    before = client.get("any")[1]
    delete(client, b"/c/", prefix=True)
    with Relay(cluster.members[0]) as relay:
        relay.hooks["Range"] = lambda forward, _: (forward(), compact(client))[0]
        for _ in ("during the run", "before it"):
            expect("the error names the remedy", "--from" in revert([relay], "/c/", "--to", before, "--yes").end(1).err)
    expect("the keys", contents(client, "/c/"), {})


def snapshots(cluster, client):
    directory, values = pathlib.Path(cluster.dir), numbered(b"/s/", 300)
    early = fill(client, {key: b"early" for key in values})
    fill(client, {**values, b"/s/gone": b"x"})
    delete(client, b"/s/gone")
    client.put("/s/lock", "x", client.grant(600))
    path = directory / "backup.db"
    Ctl(cluster.members, "snapshot", "save", path).end()
    data = path.read_bytes()
    (directory / "backup.gz").write_bytes(gzip.compress(data, 1))
    (directory / "bad.db").write_bytes(data.replace(b"value 17", b"value 71"))
    (directory / "cut.db").write_bytes(data[:len(data) // 2])
    (directory / "bare.db").write_bytes(data[:-32])
    delete(client, b"/s/", prefix=True)
    compact(client)
    for words in ([directory / "bad.db"], [directory / "bare.db"], [directory / "cut.db"], [directory / "none"],
                  [path, "--to", 10**9], [path, "--to", 1]):
        revert(cluster.members, "/s/", "--yes", "--from", *words).end(1)
    expect("the keys after bad input", contents(client, "/s/"), {})
    with subprocess.Popen(["cat", path], stdout=subprocess.PIPE) as cat:
        for words, wanted in (([path], values), ([directory / "backup.gz"], values), (["-"], values),
                              ([directory / "bare.db", "--skip-hash-check"], values),
                              ([path, "--to", early], dict.fromkeys(values, b"early"))):
            delete(client, b"/s/", prefix=True)
            run = revert(cluster.members, "/s/", "--yes", "--from", *words, stdin=cat.stdout).end()
            expect(f"the keys from {words}", contents(client, "/s/"), wanted)
            expect(f"no warning: {run.err}", "another cluster" not in run.err)
    (directory / "other.db").write_bytes(data[:-32].replace(own := b"%x" % cluster.members[0].id, b"f" * len(own)))
    run = revert(cluster.members, "/s/", "--dry-run", "--skip-hash-check", "--from", directory / "other.db").end()
    expect(f"a backup with other members: {run.err}", "another cluster" in run.err)
    delete(client, b"/s/", prefix=True)
    words = ["--yes", "--skip-hash-check", "--from", directory / "other.db"]
    expect("the refusal", "--allow-other-cluster" in revert(cluster.members, "/s/", *words).end(1).err)
    expect("the keys after it", contents(client, "/s/"), {})
    revert(cluster.members, "/s/", "--allow-other-cluster", *words).end()
    expect("the keys after the choice", contents(client, "/s/"), values)


def own_permissions(cluster, client):
    values = numbered(b"/p/", 200)
    before = fill(client, {**values, b"/r/a": b"1"})
    txn(client, delete_op(b"/p/", b"/r0"))
    client.call("Auth/UserAdd", msg((1, "app"), (2, "secret")))
    client.call("Auth/RoleAdd", msg((1, "app")))
    client.call("Auth/UserGrantRole", msg((1, "app"), (2, "app")))
    for kind, key, end in ((2, "/p/", "/p0"), (0, "/r/", "/r0"), (0, "/one", "")):
        client.call("Auth/RoleGrantPermission", msg((1, "app"), (2, msg((1, kind), (2, key), (3, end)))))
    cluster.enable_auth()
    for prefix, status in (("/", 1), ("/r/", 1), ("/p/", 0)):
        run = revert(cluster.members, prefix, "--to", before, "--yes", "--user=app:secret").end(status)
        expect(f"{prefix} is denied: {run.err}", "permission denied" in run.err, status == 1)
    for words, status, count in ((["--prefix", "/p/"], 0, 600), (["--prefix", "/"], 1, 0), (["/one"], 0, 0)):
        run = Ctl(cluster.members, "history", *words, "--user=app:secret", "-w", "json").end(status)
        expect("the changes", len(run.lines()), count)
    with cluster.client() as root:
        expect("the keys", {**contents(root, "/p/"), **contents(root, "/r/")}, values)


@options(cases=SERVERS)
def test_commands(kind):
    with Cluster(1, [*QUICK, "--bcrypt-cost", "4"], target=target(kind)) as cluster, cluster.start().client() as client:
        for part in (forms_of_ranges, kinds_of_keys, writes_during_the_question, unknown_outcomes, second_runs,
                     history_through_a_proxy, history_of_changes, compactions, snapshots, own_permissions):
            part(cluster, client)


def test_etcds_proxy_is_refused():
    with Cluster(1, QUICK, target=target("etcd")) as cluster, cluster.start().client() as client:
        (member,) = cluster.members
        proxy = types.SimpleNamespace(address=f"127.0.0.1:{free_port()}")
        before = client.put("/x/a").header.revision
        delete(client, b"/x/a")
        with subprocess.Popen([cluster.target.program, "grpc-proxy", "start", "--endpoints", member.address,
                               "--listen-addr", proxy.address], cwd=member.dir, stderr=subprocess.DEVNULL) as process:
            try:
                for words in (["history", "--prefix", ""], ["revert", "/x/a", "--to", before, "--yes"]):
                    err = Ctl([proxy], *words, "--command-timeout=20s").end(1).err
                    expect(f"the cause: {err}", "etcd's grpc-proxy" in err)
            finally:
                process.terminate()
        expect("the keys", contents(client, "/x/"), {})


def test_a_newer_proxy_of_etcd_is_refused():
    """The proxies of current releases refuse a negative revision by themselves, with an empty header."""
    def watch(requests, _):
        for _ in requests:
            yield msg((1, b""), (3, 1), (4, 1))

    with Cluster(1, QUICK, target=target("conclave")) as cluster, Relay(cluster.start().members[0]) as relay:
        relayed = relay.service
        relay.service = lambda details: (grpc.stream_stream_rpc_method_handler(watch) if details.method.endswith("/Watch")
                                         else relayed(details))
        with cluster.client() as client:
            client.put("/x/a")
        err = Ctl([relay], "history", "/x/a").end(1).err
        expect(f"the cause: {err}", "etcd's grpc-proxy" in err)


def source_is_compacted(cluster, client, kind):
    """The revert dies after its first write, and a compaction follows."""
    values = {key: key * (2400 if kind == "conclave" else 700) for key in numbered(b"/q/", 200)}
    before = fill(client, values, per_txn=1)
    delete(client, b"/q/", prefix=True)
    os.mkdir(directory := pathlib.Path(cluster.dir, "tmp"))
    run = revert(cluster.members, "/q/", "--to", before, "--dry-run").end()
    expect(f"the warning of the quota: {run.err}", "quota" in run.err, kind == "conclave")
    with Relay(cluster.members[0]) as relay:
        def kill(forward, _):
            relay.hooks["Txn"] = kill  # The first transactions are refused as too large.
            response = forward()
            run.process.kill()
            return response
        relay.hooks["Txn"] = kill
        run = revert([relay], "/q/", "--to", before, "--yes", env={"TMPDIR": directory})
        run.end(-9)
    compact(client)
    (copy,) = directory.iterdir()
    expect("the mode of the copy", copy.stat().st_mode & 0o777, 0o600)
    Ctl(cluster.members, *printed_import(run), "--yes").end()
    expect("the printed command brings back all values", contents(client, "/q/") == values)
    copy.unlink()
    before = delete(client, b"/q/", prefix=True) - 1
    if kind == "etcd":  # It has room for another round.
        expect("a copy", "import" in revert(cluster.members, "/q/", "--to", before, "--yes", env={"TMPDIR": directory}).end().err)
        expect("the files after a complete run", os.listdir(directory), [])


@options(cases=SERVERS)
def test_limits(kind):
    flags = [*QUICK, "--max-txn-ops", "5", "--max-request-bytes", "20000", "--quota-backend-bytes", str(8 << 20)]
    with Cluster(1, flags, target=target(kind)) as cluster, cluster.start().client() as client:
        values = {**numbered(b"/l/", 40), **{b"/l/big%d" % i: bytes([i]) * 19800 for i in range(5)}}
        fill(client, values, per_txn=1)
        # A transaction has the key twice.
        long_key = b"/l/" + b"k" * 2000
        before = client.put(long_key, b"v" * 17000).header.revision
        delete(client, b"/l/", prefix=True)
        run = revert(cluster.members, "/l/", "--to", before, "--yes").end(77)
        expect("what does not fit", run.keys("too_large"), [long_key])
        expect("the keys", contents(client, "/l/"), values)
        expect("no warning of the quota", "quota" not in run.err)
        source_is_compacted(cluster, client, kind)

        before = delete(client, b"/l/", prefix=True) - 1
        client.put("/l/new", "x")
        client.call("Maintenance/Alarm", pb.AlarmRequest(action="ACTIVATE", memberID=cluster.members[0].id, alarm="NOSPACE"))
        expect("a put is refused", error_of(client.put, "any"))
        run = revert(cluster.members, "/l/", "--to", before, "--yes", "--delete-newer").end(1)
        expect(f"the cause: {run.err}", "space exceeded" in run.err)
        expect("nothing is deleted", contents(client, "/l/"), {b"/l/new": b"x"})


def large_data(cluster, client, directory):
    """Pages that were sized for small values meet large ones, and the plan goes to a file."""
    values = {**numbered(b"/b/a", 200), **{b"/b/b%02d" % i: random.Random(i).randbytes(1_500_000) for i in range(12)}}
    fill(client, {k: v for k, v in values.items() if len(v) < 100})
    before = fill(client, {k: v for k, v in values.items() if len(v) >= 100}, per_txn=1)
    delete(client, b"/b/", prefix=True)
    run = revert(cluster.members, "/b/", "--to", before, "--yes", env={"TMPDIR": f"{directory}/none"}).end(1)
    expect(f"the cause: {run.err}", "TMPDIR" in run.err)
    run = revert(cluster.members, "/b/", "--to", before, terminal=True, env={"TMPDIR": directory})
    expect("a question", run.wait_question())
    expect("the temporary files with a name", os.listdir(directory), [])
    run.answer().end()
    expect("all values are back", contents(client, "/b/") == values)


def cut_within_a_revision(cluster, client):
    values = numbered(b"/f/" + b"k" * 4000, 1000)
    deletion = fill(client, values) + 1
    delete(client, b"/f/", prefix=True)
    with Relay(cluster.members[0]) as relay:
        def fail(_, context):
            context.abort(grpc.StatusCode.DEADLINE_EXCEEDED, "context deadline exceeded")

        def cut(response):
            if len(response) > 100_000:
                relay.hooks["Times"] = fail
            return len(response) > 100_000
        relay.cut_watch_at = cut
        lines = Ctl([relay], "history", "--prefix", "/f/", "--since", deletion, "-w", "json").end().lines()
        expect("the watch was cut, and a request for times failed", (relay.cut_watch_at, relay.hooks), (None, {}))
    expect("each deletion once, with its time", [line["key"] for line in lines if "time" in line] == sorted(values))


def killed_fetch(cluster):
    program, note = pathlib.Path(cluster.dir, "conclave-archive"), pathlib.Path(cluster.dir, "fetched")
    program.write_text(f'#!/bin/sh\necho secret >"$4"\nln -s "$4" {note}\nexec sleep 600\n')
    program.chmod(0o755)
    run = revert(cluster.members, "/", "--from", cluster.dir, env={"CONCLAVE_LIBEXECDIR": cluster.dir})
    until("a file is being fetched", note.exists)
    directory = note.resolve().parent
    expect("its directory's mode", directory.stat().st_mode & 0o777, 0o700)
    run.process.kill()
    run.end(-9)
    until("nothing is left", lambda: not directory.exists())


def namespace(cluster, client):
    proxy, path = cluster.add_proxy(["--proxy-namespace", "/ns/"]), f"{cluster.dir}/ns.db"
    values = numbered(b"/ns/", 300)
    before = fill(client, {**values, b"/nt": b"outside"})
    Ctl(cluster.members, "snapshot", "save", path).end()
    for words in (["--to", before], ["--from", path, "--namespace", "/ns/"]):
        txn(client, delete_op(b"/ns/", b"/nu"))
        revert([proxy], "", *words, "--yes").end()
        expect(f"the keys after {words}", contents(client, "/n"), values)
    expect("the history", [line["type"] for line in Ctl([proxy], "history", "00007", "-w", "json").end().lines()],
           ["put", "delete", "put", "delete", "put"])


def test_files_and_proxies():
    with Cluster(1, QUICK) as cluster, cluster.start().client() as client:
        os.mkdir(directory := f"{cluster.dir}/tmp")
        namespace(cluster, client)
        killed_fetch(cluster)
        large_data(cluster, client, directory)
        cut_within_a_revision(cluster, client)
        printed_times(cluster, client)
        unknown_key(cluster)


def test_times_and_locations():
    with Cluster(1, QUICK) as cluster:
        (member,) = cluster.members
        member.flags = way_to(member)
        set_clock(member, -YEAR_S)
        key = f"{cluster.dir}/key"
        with cluster.start().client() as client, Site(cluster, recipients=[new_key(key)]) as site:
            site.check(member)
            archiver = site.archiver(member).start()
            values = numbered(b"/t/", 300)
            before = fill(client, values)
            archiver.reach(before)
            until("a whole second belongs to that revision",
                  lambda: (times := ask(client, [before])).now_ms > times.times_ms[0] + 2100)
            deletion = delete(client, b"/t/", prefix=True)
            berlin = {"TZ": "CET-1"}
            shown = Ctl([member], "history", "/t/00001", "--deletions", env=berlin).end().out.partition("  ")[0]
            expect(f"{shown} has its zone", "+01:00" in shown)
            run = revert([member], "/t/", "--to", shown, "--dry-run").end()
            expect(f"what was understood: {run.err}", re.fullmatch(rf"At .* UTC the revision was {before}.\n", run.err))
            expect("the changes since then", {line["revision"] for line in Ctl(
                [member], "history", "--prefix", "/t/", "--since", shown, "-w", "json").end().lines()}, {deletion})
            err = revert([member], "/t/", "--to", "100d ago").end(1).err
            named = calendar.timegm(time.strptime(re.search(r"\d{4}-\d\d-\d\d", err)[0], "%Y-%m-%d"))
            expect(f"it counts from the cluster's clock, and names a remedy: {err}",
                   abs(time.time() - YEAR_S - 100 * 86400 - named) < 2 * 86400 and "--from" in err)

            archiver.reach(deletion)
            compact(client)
            words = ["--from", site.location, "--to", before, "--yes"]
            expect("the missing key is named", "--identity" in revert([member], "/t/", *words).end(1).err)
            expect("no warning", "another cluster" not in revert([member], "/t/", *words, "--identity", key).end().err)
            expect("the keys", contents(client, "/t/"), values)
