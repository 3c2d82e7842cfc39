"""conclavectl audit. The search's oracle is a watch of all keys."""

import gzip
import json
import os
import random
import subprocess
import tempfile

from tests.cluster.shared.audit_lines import FLAGS, path_of, read, request, wait_line
from tests.lib import Cluster, Failure, RpcError, error_of, expect, options, pb, until

PIECES = [b"/", b"a", b"b", b"\\", b"\\x41", b"A", b"\xff", b"\x01", b"\0", b'"', "é".encode()]
LONG = b"/" + b"l" * 1030  # The log cuts it.
NAMESPACE = b"a/"


def run(*args, data=b"", path=""):
    program = os.path.join(os.environ["CONCLAVE_PREFIX"], "bin", "conclavectl")
    return subprocess.run([program, "audit", *args], input=data, capture_output=True, check=False,
                          env={"TZ": "UTC", "PATH": path})


def audit(*args, status=0):
    done = run("-w", "json", *args)
    expect(f"the status of audit {args}: {done.stderr}", done.returncode, status)
    return json.loads(done.stdout)


def rows(*args):
    return [(c["line"].get("revision"), c["op"], c.get("doubt")) for c in audit(*args)["changes"]]


def prefix_end(prefix):
    stem = prefix.rstrip(b"\xff")
    return stem[:-1] + bytes([stem[-1] + 1]) if stem else b"\0"


def put_op(key, lease=0):
    return pb.RequestOp(request_put=pb.PutRequest(key=key, lease=lease))


def revoke(client, lease):
    return client.call("Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=lease), pb.LeaseRevokeResponse).header.revision


class Writer:
    def __init__(self, rnd):
        self.rnd, self.leases, self.used = rnd, [], [b"/"]

    def key(self):
        if self.rnd.random() < 0.4:
            self.used.append((LONG if self.rnd.random() < 0.03 else b"") + b"".join(self.rnd.choices(PIECES, k=self.rnd.randint(1, 3))))
            return self.used[-1]
        return self.rnd.choice(self.used[-12:])

    def put(self):
        way = self.rnd.random()
        return pb.PutRequest(key=self.key(), lease=self.rnd.choice(self.leases) if way < 0.5 and self.leases else 0,
                             ignore_lease=way > 0.75)

    def delete(self):
        key, way = self.key(), self.rnd.random()
        if way < 0.04:
            return pb.DeleteRangeRequest(key=b"\0", range_end=b"\0")
        return pb.DeleteRangeRequest(key=key, range_end=b"" if way < 0.5 else prefix_end(key) if way < 0.8 else self.key())

    def txn(self, depth=0):
        def op():
            way = self.rnd.random()
            return (pb.RequestOp(request_put=self.put()) if way < 0.6 or depth else
                    pb.RequestOp(request_delete_range=self.delete()) if way < 0.85 else pb.RequestOp(request_txn=self.txn(1)))
        return pb.TxnRequest(compare=[pb.Compare(key=self.key(), target=pb.Compare.VERSION, version=0)],
                             success=[op() for _ in range(self.rnd.randrange(3))], failure=[op() for _ in range(self.rnd.randrange(3))])

    def step(self, client):
        way = self.rnd.random()
        if way < 0.08:
            self.leases.append(client.grant(self.rnd.choice([1, 600])))
        elif way < 0.14 and self.leases:
            lease = self.rnd.choice(self.leases)
            revoke(client, lease)
            self.leases.remove(lease)
        elif way < 0.15:
            lease = self.rnd.choice([0, *self.leases])
            client.call("KV/Txn", pb.TxnRequest(success=[put_op(b"b%03d" % i, lease) for i in range(140)]))
            self.used += [b"b005", b"b135"]
        else:
            name, make = self.rnd.choice([("Put", self.put)] * 4 + [("DeleteRange", self.delete), ("Txn", self.txn), ("Txn", self.txn)])
            client.call("KV/" + name, make())


def as_earlier_release(line):
    """Earlier releases name no keys of leases, no ignore_lease and no bounds of omitted keys."""
    line = {name: value for name, value in line.items() if name not in ("deleted", "omitted_from", "omitted_to")}
    if line.get("method") == "LeaseRevoke":
        return {name: value for name, value in line.items() if name not in ("keys", "keys_omitted")}
    return {**line, "keys": [{n: v for n, v in key.items() if n != "ignore_lease"} for key in line.get("keys", [])]}


def check(what, found, real, is_complete):
    """`real` has the revision and the operation of each event."""
    said = [(c["line"]["revision"], c["op"], c.get("doubt")) for c in found["changes"]]
    expect(f"{what}: the order", [r for r, _, _ in said], sorted(r for r, _, _ in said))
    expect(f"{what}: invented changes", {(r, op) for r, op, doubt in said if not doubt} - real, set())
    missed = {(r, op) for r, op in real if not any(s[0] == r and s[1] in (op, "write") for s in said)}
    if is_complete or not found["warnings"]:
        expect(f"{what}: missed changes", missed, set())
    if is_complete and not any("key_bytes" in c or c.get("doubt") in ("cut", "omitted") for c in found["changes"]):
        expect(f"{what}: needless doubts", ([s for s in said if s[2]], found["warnings"]), ([], []))
    return missed


@options(seeds=[1], long_seeds=range(1, 11))
def test_search(seed, steps=240):
    rnd = random.Random(seed)
    writer, events = Writer(rnd), []
    with Cluster(2, [*FLAGS, "--max-txn-ops=200", "--gateway-count=2"]) as cluster:
        cluster.start()
        proxy = cluster.add_proxy(["--proxy-namespace=" + NAMESPACE.decode()])
        first, clients = cluster.members[0], [cluster.client(node) for node in (*cluster.members, proxy)]
        for _ in range(steps):
            try:
                writer.step(rnd.choice(clients))
            except RpcError as e:
                if not any(text in e.details() for text in ("lease not found", "key not found", "duplicate key", "denied")):
                    raise
        clients[0].put("expires", lease=clients[0].grant(1))
        until("the last short lease expires", lambda: clients[0].get("expires")[0] is None)
        for lease in writer.leases:
            error_of(revoke, clients[1], lease)
        with clients[0].stream("Watch/Watch", pb.WatchResponse, 60) as watch:
            watch.send(pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"\0", range_end=b"\0", start_revision=2)))
            last = clients[0].put("last").header.revision
            while not events or events[-1][0] < last:
                events += [(e.kv.mod_revision, "delete" if e.type else "put", e.kv.key) for e in next(watch).events]
        for client in clients:
            client.close()
        proxy.stop()
        cluster.stop()  # which writes the queues

        lines = [line for member in cluster.members for line in read(path_of(member))]
        expiries = {line["revision"] for line in lines if line["kind"] == "expiry"}
        earlier = os.path.join(first.dir, "earlier.log")
        with open(earlier, "w", encoding="utf-8") as f:
            f.writelines(json.dumps(as_earlier_release(line)) + "\n" for line in lines if line["kind"] != "expiry")
        logs = [f"--log={path_of(node)}" for node in (proxy, *cluster.members)]
        keys = sorted({key for _, _, key in events if b"\0" not in key})
        queries = [(b"expires", b""), (b"\0", b"\0"), (NAMESPACE, prefix_end(NAMESPACE))]
        for key in (rnd.choice([e[2] for e in rnd.sample(events, 50) if e[2] in keys] if i % 4 == 0 else
                               [k for k in keys if not k[-3:].isdigit()]) for i in range(steps // 8)):
            queries.append(rnd.choice([(key, b""), (key, b""), (key, prefix_end(key)), (key, max(key + b"a", rnd.choice(keys)))]))
        for key, end in queries:
            args = ["--from-key", "--", key.strip(b"\0")] if end == b"\0" else ["--", key, end] if end else ["--", key]
            real = {(r, op) for r, op, k in events if k == key or (key < k and (k < end or end == b"\0"))}
            what = f"seed {seed}: {key[:40]!r} to {end[:40]!r}"
            check(what, audit(*logs, *args), real, True)
            check(what + " in one log", audit(logs[1], *args), real, False)
            missed = check(what + " in older logs", audit("--log", earlier, *args), real, False)
            if not (end or key[-3:].isdigit() or len(key) > 1024):  # Its puts are listed in full.
                expect(what + ": what older logs miss, other than expiries", {r for r, _ in missed} - expiries, set())
            low, high = sorted(rnd.sample(range(2, last), 2))
            check(what + f" from {low} to {high}", audit(*logs, f"--since={low}", f"--until={high}", *args),
                  {(r, op) for r, op in real if low <= r <= high}, False)
        expect("an expiry is told", "expired" in run(*logs, "expires").stdout.decode())
    return f"seed {seed}: {len(events)} events, {len(expiries)} expiries, {len(queries)} queries"


def test_leases_v2_and_absent_members():
    with Cluster(2, FLAGS) as cluster:
        cluster.start()
        first, second = cluster.members
        config = os.path.join(first.dir, "conclave.yml")
        with open(config, "w", encoding="utf-8") as f:
            f.write(f"audit-log: {path_of(first)}\n")
        own = ["--config-file", config, "--endpoints", first.address, "--command-timeout=20s"]
        with first.client() as client, second.client() as other:
            lease = client.grant(600)
            for start in range(0, 2200, 100):  # stored deletes so many in steps, and names none.
                client.call("KV/Txn", pb.TxnRequest(success=[put_op(b"k%04d" % i, lease) for i in range(start, start + 100)]))
            kept = client.call("KV/Put", pb.PutRequest(key=b"k0001", ignore_lease=True), pb.PutResponse).header.revision
            left = client.put("k0002").header.revision
            revoked = revoke(client, lease)
            wait_line(first, method="LeaseRevoke", deleted=2199)
            expect("a key that kept the lease", rows(*own, "k0001"), [(2, "put", None), (kept, "put", None), (revoked, "delete", None)])
            expect("a key that left it", rows(*own, "k0002"), [(2, "put", None), (left, "put", None)])
            expect("warnings with an idle member", audit(*own, "k0002")["warnings"], [])
            other.call("KV/DeleteRange", pb.DeleteRangeRequest(key=b"\0", range_end=b"\0"))
            client.get("k0002")
            expect("the absent member is named", "member n2" in str(audit(*own, "k0002")["warnings"]))
        for method, path in ("PUT", "/d/%FF/k"), ("PUT", "/dd"), ("DELETE", "/d/%FF/k?prevIndex=999"), ("DELETE", "/d/?recursive=true"):
            request(first, method, "/v2/keys" + path, "value=v" if method == "PUT" else None)
        wait_line(first, method="DELETE", result="ok")
        for args, ops in ([b"d/\xff//k"], ["put", "delete"]), (["/dd"], ["put"]), (["--prefix", "/d/"], ["put", "delete"]):
            expect(f"v2 {args}", [op for _, op, _ in rows(*own, "--v2", *args)], ops)
        done = run(*own, "/dd")
        expect("v2 keys are separate", (done.stdout, b"--v2" in done.stderr), (b"", True))


def line_of(revision, minute, server="n1", **fields):
    return json.dumps({"time": f"2026-03-02T09:{minute:02}:00.000000Z", "server": server, "kind": "write", "user": "ann",
                       "client": "10.0.0.1", "protocol": "grpc", "method": "Put", "keys": [{"op": "put", "key": "k"}],
                       **({"revision": revision} if revision else {}), "result": "ok", **fields}).encode() + b"\n"


def test_files():
    def write(name, data):
        os.makedirs(os.path.dirname(os.path.join(top, name)), exist_ok=True)
        with open(os.path.join(top, name), "wb") as f:
            f.write(data)

    def warns(text, *args, status=0):
        found = audit("--log", top, *args, "k", status=status)
        if text not in str(found["warnings"]):
            raise Failure(f"no warning with {text!r}: {found['warnings']}")
        return [c["line"].get("revision") for c in found["changes"]]

    with tempfile.TemporaryDirectory() as top:
        write("n1/audit-2026-03-02T09-02-30.000.log.gz", gzip.compress(line_of(2, 2)))
        write("n1/audit.log.2.zst", subprocess.run(["zstd"], input=line_of(3, 3), capture_output=True, check=True).stdout)
        write("n1/audit.log.1", line_of(3, 3) + line_of(5, 5))
        write("n1/audit.log", line_of(0, 6, result="unknown") + line_of(0, 6, result="denied") + line_of(6, 7))
        write("n1/conclave.log", b"an ordinary log\n")
        expect("one member", warns("no line has revision 4"), [2, 3, 5, None, 6])
        expect("a file brings its rotations", rows("--log", f"{top}/n1/audit.log", "k"), rows("--log", top, "k"))
        expect("a gap before --since", audit("--log", top, "--since", "2026-03-02 09:06", "k")["warnings"], [])
        expect("times", rows("--log", top, "--since=2026-03-02 10:03 +01:00", "--until=2026-03-02 09:06", "k"),
               [(3, "put", None), (5, "put", None), (None, "put", "result")])
        write("n2/audit.log", b"\xef\xbb\xbf" + line_of(4, 0, "n2").replace(b"\n", b"\r\n"))
        expect("a time without its colon", audit("--log", top, "--since=1355", "k")["warnings"],
               ["the logs end at revision 6, and --since is revision 1355"])
        found = audit("--log", top, "k")
        expect("a slow clock", ([c["line"].get("revision") for c in found["changes"]], found["warnings"]), ([2, 3, 4, 5, None, 6], []))
        expect("an expanded *", b"taken as a key" in run("--log", f"{top}/n1/audit.log", f"{top}/n2/audit.log", "~").stderr)
        expect("a pipe", run("--log=-", "k", data=gzip.compress(line_of(2, 2))).stdout.decode().split("\n")[1].split(),
               ["2026-03-02", "09:02:00", "UTC", "2", "ann", "10.0.0.1", "Put", "put", '"k"'])

        write("n2/audit.log.1", line_of(7, 8, "n2")[:50] + b"\n" + line_of(0, 9, "n2", kind="dropped", lines=120))
        warns("1 torn or foreign lines; the first is line 1")
        warns("dropped 120 lines")
        write("n2/audit.log.1", line_of(5, 30, "n2"))
        expect("after a restore", warns("revisions repeat")[-2:], [6, 5])
        write("n2/audit.log.1", gzip.compress(line_of(7, 8))[:-6])
        warns("audit.log.1 cannot be read", status=1)
        write("bin/journalctl", b"#!/bin/sh\necho '" + line_of(2, 2).strip() + b"'\n")
        os.chmod(f"{top}/bin/journalctl", 0o700)
        expect("the journal", b'put "k"' in run("--log=journal", "k", path=f"{top}/bin").stdout)
        write("off.yml", b"name: n1\n")
        for args, text in ((["--log", f"{top}/none"], "cannot be read"), (["--log", f"{top}/n1/conclave.log"], "not an audit log"),
                           (["--config-file", f"{top}/off.yml"], "does not enable"), (["--config-file", f"{top}/none"], "--log"),
                           (["--log", top, "--since=10m"], "10m ago"), (["--log", top, "--since=5", "--until=4"], "after")):
            done = run(*args, "k")
            expect(f"{args}: {done.stderr}", (done.returncode != 0, text in done.stderr.decode()), (True, True))
