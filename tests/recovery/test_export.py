"""conclavectl export and import. The round trip is a seeded search."""

import gzip
import json
import os
import random
import shutil
import subprocess

from tests.lib import Cluster, expect, options, pb
from tests.lib.wire.protobuf import msg

PIECES = [b"a", b"/", b" ", b'"', b"\\", b"\\u0041", b"\r\n", b"\n", b"\t", b"}", b"]", b",", "é世😀".encode(), "\ufeff".encode(),
          "\u2028".encode(), "\u00a0".encode()]
BINARY = [b"\0", b"\x1b", b"\x7f", b"\xc2\x85", b"\xff", b"\xc0\x80", b"\xed\xa0\x80", b"\xe4\xb8"]
HEAD = b'{"format":"conclave-export-1","keys":[\n{"key":"first","value":"1"},\n'


def run(member, *args, data=b"", status=0, program=None):
    program = program or os.path.join(os.environ["CONCLAVE_PREFIX"], "bin", "conclavectl")
    done = subprocess.run([program, "--endpoints", member.address, "--command-timeout=30s", *args], input=data,
                          capture_output=True, check=False, env={"ETCDCTL_API": "3"})
    expect(f"the status of {args} with {data[:200]}: {done.stderr}", done.returncode, status)
    return done


def contents(client):
    kvs = client.call("KV/Range", pb.RangeRequest(key=b"\0", range_end=b"\0"), pb.RangeResponse).kvs
    return {kv.key: (kv.value, kv.lease) for kv in kvs}


def clear(client):
    client.call("KV/DeleteRange", pb.DeleteRangeRequest(key=b"\0", range_end=b"\0"))


@options(seeds=[1], long_seeds=range(1, 11), needs=["install", "packages:npm"])
def test_round_trip(seed, keys=400):
    rnd = random.Random(seed)

    def text(least):
        return b"".join(rnd.choices(PIECES + BINARY if rnd.random() < 0.4 else PIECES, k=rnd.randint(least, 6)))

    wanted = {text(1): (text(0), 0) for _ in range(keys)} | {b"\0": (b"", 0), b"large": (rnd.randbytes(200_000), 0)}
    with Cluster(1, ["--max-txn-ops=50"]) as cluster, cluster.start().client() as client:
        m, items = cluster.members[0], list(wanted.items())
        for at in range(0, len(items), 50):
            client.call("KV/Txn", pb.TxnRequest(success=[pb.RequestOp(request_put=pb.PutRequest(key=key, value=value))
                                                         for key, (value, _) in items[at:at + 50]]))
        revision = client.put("lock", "held", lease=client.grant(600)).header.revision
        export = run(m, "export", "--prefix", "").stdout
        document = json.loads(export)
        rnd.shuffle(document["keys"])
        files = {"as it is": export, "BOM and CRLF": b"\xef\xbb\xbf" + export.replace(b"\n", b"\r\n"), "gzip": gzip.compress(export),
                 "reformatted": json.dumps(dict(reversed(document.items())), indent=2).encode(),
                 "get": run(m, "get", "--prefix", "", "-w", "json", "--hex").stdout,
                 "etcdctl": run(m, "get", "--prefix", "", "-w", "json", program=shutil.which("etcdctl") or "etcdctl").stdout}
        script = os.path.join(os.path.dirname(__file__), "exchange.mjs")
        expect("the console reads it, and writes the same bytes",
               subprocess.run(["node", script], input=export, stdout=subprocess.PIPE, check=True).stdout == export)
        for name, data in files.items():
            clear(client)
            run(m, "import", "-", "--yes", data=data)
            got = contents(client)
            expect(f"seed {seed}, {name}: wrong keys", [key for key in {*got, *wanted} if got.get(key) != wanted.get(key)][:3], [])

        path = os.path.join(m.dir, "export.json")
        run(m, "export", "--prefix", "", "--to", str(revision), "--output", path)
        client.call("KV/Compact", pb.CompactionRequest(revision=revision + 1))
        expect("a compacted revision", b"compacted" in run(m, "export", "a", "b", f"--rev={revision}", "-o", path, status=1).stderr)
        with open(path, "rb") as f:
            expect("an earlier revision, which a failed export leaves alone", f.read() == export)
        expect("files", [name for name in os.listdir(m.dir) if "export" in name], ["export.json"])
        expect("the mode", os.stat(path).st_mode & 0o777, 0o600)
        expect("one key", len(json.loads(run(m, "export", "large").stdout)["keys"]), 1)
        expect("no key", b"nothing to change" in run(m, "import", "-", data=run(m, "export", "none").stdout).stdout)
    return f"seed {seed}: {len(wanted)} keys"


def test_rules():
    def file_of(*entries):
        return json.dumps({"format": "conclave-export-1", "keys": entries}).encode()

    with Cluster(1, ["--bcrypt-cost=4"]) as cluster, cluster.start().client() as client:
        m, lease = cluster.members[0], client.grant(600)
        for key, key_lease in ("changed", 0), ("leased", lease), ("other", 0):
            client.put(key, "old", key_lease)
        before = contents(client)
        for command in "export", "history":
            expect(f"{command} of a prefix as a key", b"add --prefix" in run(m, command, "chan").stderr, True)

        entry = b'{"key":"k","value":"v"}'
        for data, says in (
                (b"", "is empty"), (b"key,key_encoding\r\n", "CSV"), (b"\\x6b\n\\x76\n", "--hex"), (b'{"a":1}', "neither"),
                (HEAD.replace(b"-1", b"-2") + entry + b"]}", "neither"), (HEAD + entry + b"]}{}", "line 3, column 26: expected the end"),
                (HEAD + entry + entry, "line 3, column 24: expected ','"), (HEAD + b"]}", "line 3, column 1"),
                (HEAD + b'{"key":"k",\n "value":x}]}', "line 4, column 10"), (HEAD + b'{"key":"k"}]}', "either"),
                (HEAD + b'{"key":"k","value":7}]}', "either"), (HEAD + b'{"key":"","value":""}]}', "key is empty"),
                (HEAD + b'{"key":"k","value":"","value_base64":""}]}', "either"), (HEAD + b'{"key":"k","value_base64":"!"}]}', "base64"),
                (HEAD + b'{"key":"k","value":"\\ud800"}]}', "line 3"), (HEAD + b'{"key":"k","value":"\xe9"}]}', "UTF-8"),
                (HEAD + b'{"key_base64":"Zmlyc3Q=","value":""}]}', 'line 3: the key "first" occurs twice'),
                (file_of().decode().encode("utf-16-le"), "UTF-8"), (file_of().decode().encode("utf-16"), "UTF-16"),
                (b'{"header":{},"count":3}', "--count-only"),
                (run(m, "get", "--prefix", "", "--keys-only", "-w", "json").stdout, "--keys-only"),
                (run(m, "get", "--prefix", "", "--limit=1", "-w", "json").stdout, "only 1 of 3"),
                *(((HEAD + entry + b"]}")[:cut], "truncated") for cut in range(1, len(HEAD + entry) + 2, 3))):
            said = run(m, "import", "-", "--yes", data=data, status=3).stderr.decode(errors="replace")
            expect(f"{says!r} in {said!r} for {data}", says in said)

        data = file_of({"key": "changed", "value": "new", "lease": "1"}, {"key": "leased", "value": "new"}, {"key": "lock", "value": "new", "lease": "1"},
                       {"key": "new", "value": ""}, {"key": "ttl", "value": "new", "ttl": 5})
        plan = json.loads(run(m, "import", "-", "--dry-run", "-w", "json", data=data).stdout.splitlines()[-1])
        expect("the plan", [plan[kind] for kind in ("create", "overwrite", "skip_leased")], [1, 2, 2])
        expect("without a terminal", b"--yes" in run(m, "import", "-", data=data, status=1).stderr)
        expect("nothing is written so far", contents(client), before)
        run(m, "import", "-", "--yes", "--overwrite=false", data=data)
        expect("only created", contents(client), before | {b"new": (b"", 0)})
        run(m, "import", "-", "--yes", data=data)
        after = before | {b"new": (b"", 0), b"changed": (b"new", 0), b"leased": (b"new", lease)}
        expect("existing keys keep their leases", contents(client), after)
        run(m, "import", "-", "--yes", "--with-leased", data=data)
        expect("--with-leased", contents(client), after | {b"lock": (b"new", 0), b"ttl": (b"new", 0)})

        client.call("Auth/UserAdd", msg((1, "ann"), (2, "secret")))
        client.call("Auth/RoleAdd", msg((1, "ann")))
        client.call("Auth/UserGrantRole", msg((1, "ann"), (2, "ann")))
        for key in "a", "z":
            client.call("Auth/RoleGrantPermission", msg((1, "ann"), (2, msg((1, 2), (2, key)))))
        cluster.enable_auth()
        own = [{"key": "a", "value": "1"}, {"key": "z", "value": "2"}]
        said = run(m, "import", "-", "--yes", "--user=ann:secret", data=file_of(*own, {"key": "m", "value": ""}), status=1).stderr
        expect(f"the denied key in {said}", b'"m"' in said)
        expect("a password before the file", b"Changed 2 of 2" in run(m, "import", "-", "--yes", "--user=ann", data=b"secret\n" + file_of(*own)).stdout)
