"""conclavectl import: the keys of an etcd 0.4 snapshot are copied into a running cluster."""

import datetime
import json
import os
import pathlib
import signal
import subprocess

from tests.cluster.shared.v2 import Keys
from tests.lib import Failure, expect, options
from tests.lib.harness import Cluster, Member

DAY_S = 86400


def node(content: str | dict, ttl_s: int | None = None) -> dict:
    """A key or a directory, as etcd writes it."""
    expires = "0001-01-01T00:00:00Z"
    if ttl_s is not None:
        zone = datetime.timezone(datetime.timedelta(hours=-7))
        expires = (datetime.datetime.now(zone) + datetime.timedelta(seconds=ttl_s)).isoformat()
    is_dir = isinstance(content, dict)
    return {"ExpireTime": expires, "Value": "" if is_dir else content, "Children": content if is_dir else None}


def snapshot(children: dict) -> str:
    return json.dumps({"Root": node(children), "CurrentIndex": 99, "CurrentVersion": 2})


def run_import(member: Member, text: str, *flags: str, general: tuple = ()) -> subprocess.CompletedProcess[str]:
    pathlib.Path(member.dir, "old.snap").write_text(text, encoding="utf-8")
    program = os.path.abspath(os.path.join(os.path.dirname(member.cluster.target.program), "conclavectl"))
    return subprocess.run([program, "--endpoints", member.client_url, "--timeout", "30s", "--total-timeout", "30s",
                           *general, "import", "--snap", "old.snap", *flags], env={"ETCDCTL_API": "2"}, cwd=member.dir,
                          capture_output=True, text=True, timeout=120, check=False)


def check_refusals(member: Member) -> None:
    good = {"a": node("1")}
    Keys(member).do("PUT", "/taken", {"dir": "true"})
    for text, flags, status, message in [
        ("", ["--snap", ""], 1, "no snapshot file provided (use --snap)"),
        ("", ["--snap", "missing"], 1, "cannot read snapshot file missing"),
        (snapshot(good)[:-9], [], 1, "not a JSON snapshot"),
        ("[" * 100000, [], 1, "not a JSON snapshot"),
        ("{}", [], 1, "no root directory"),
        (snapshot({**good, "..": node("x")}), [], 1, 'named ".."'),
        (snapshot({**good, "b": 7}), [], 1, "/b has no value"),
        (snapshot(good), ["-c", "0"], 1, "-c must be between"),
        (snapshot(good), ["--hidden", "/_none"], 4, "Key not found (/_none)"),
        (snapshot({"taken": node("x")}), [], 1, "failed to copy key /taken: 102: Not a file"),
        (snapshot({**good, "taken": node({}, DAY_S)}), [], 1, "/taken has a TTL in the snapshot, but exists without one"),
    ]:
        r = run_import(member, text, *flags)
        if r.returncode != status or message not in r.stdout + r.stderr or "finished" in r.stdout:
            raise Failure(f"expected status {status} and {message!r}: {r}")
    expect("a key of a refused file", Keys(member).do("GET", "/a")[0], 404)


@options(not_on_etcd="it is about conclavectl")
def test_v2_import(target):
    """Values, directories, TTLs and the named hidden keys arrive; a bad file writes nothing."""
    values = {f"k {i}?%é": f"{i} +&=\0\n" for i in range(20)}
    text = snapshot({"dir": node({name: node(value) for name, value in values.items()}),
                     "long": node("", DAY_S), "expired": node("x", -DAY_S), "_one": node("1"),
                     "empty": node({"inner": node({"_hidden": node("")})}), "brief": node({"sub": node({"key": node("3")}, -DAY_S)}, DAY_S),
                     "_two": node({"key": node("2")}, DAY_S), "_etcd": node({"config": node("{}")})})
    with Cluster(target, 1).start() as cluster:
        member = cluster.members[0]
        keys = Keys(member)
        check_refusals(member)
        for two in ("/_two/key", "/_two/"):
            r = run_import(member, text, "-c", "3", "--hidden", "_one", "--hidden", two)
            expect("import", (r.returncode, r.stdout),
                   (0, "starting to import snapshot old.snap with 3 clients\nfinished importing 25 keys\n"))
        expect("an empty directory", keys.do("GET", "/empty/inner")[1]["node"]["dir"], True)
        expect("values", {n["key"]: (n["value"], n.get("ttl")) for n in keys.do("GET", "/dir")[1]["node"]["nodes"]},
               {f"/dir/{name}": (value, None) for name, value in values.items()})
        expect("hidden keys", [keys.do("GET", key)[0] for key in ("/_one", "/_two/key", "/_etcd")], [200, 200, 404])
        for key, wanted in (("/long", DAY_S), ("/expired", 300), ("/brief", DAY_S), ("/brief/sub", 300), ("/_two", DAY_S)):
            ttl = keys.do("GET", key)[1]["node"]["ttl"]
            if not wanted - 250 < ttl <= wanted + 2:
                raise Failure(f"{key} has a TTL of {ttl} s, not {wanted} s")
        cluster.stop()
    return "25 keys"


@options(not_on_etcd="it is about conclavectl")
def test_v2_import_trusts_no_local_read(target):
    """A member that gets no entries still has a directory that the others have deleted."""
    with Cluster(target, 3).start() as cluster:
        leader = cluster.wait_leader()
        member = next(m for m in cluster.members if m is not leader)
        Keys(member).do("PUT", "/empty", {"dir": "true"})
        member.signal("raftd", signal.SIGSTOP)
        try:
            expect("the deletion", Keys(leader).do("DELETE", "/empty?dir=true")[0], 200)
            r = run_import(member, snapshot({"empty": node({})}), general=("--no-sync", "--total-timeout", "1s"))
        finally:
            member.signal("raftd", signal.SIGCONT)
        expect(f"the import does not succeed without the directory: {r.stdout}", r.returncode, 1)
