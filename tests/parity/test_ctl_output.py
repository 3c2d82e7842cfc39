"""Released output keeps its columns, --wide has those of etcd 3.7, and sizes take units."""

import json
import os
import random
import subprocess
from fractions import Fraction

from tests.lib import Cluster, expect, expect_in, pb, until
from tests.load.clock import ClockedCluster
from tests.parity.commands import BIN, command_line, must

WIDE = ["ENDPOINT", "ID", "VERSION", "STORAGE VERSION", "DB SIZE", "IN USE", "PERCENTAGE NOT IN USE", "QUOTA", "IS LEADER",
        "IS LEARNER", "RAFT TERM", "RAFT INDEX", "RAFT APPLIED INDEX", "ERRORS", "DOWNGRADE TARGET VERSION",
        "DOWNGRADE ENABLED"]
RELEASED = [WIDE[i] for i in (0, 1, 2, 4, 8, 9, 10, 11, 12, 13)]
UNITS = {"B": 1, "kB": 10**3, "MB": 10**6, "GB": 10**9, "TB": 10**12, "KiB": 2**10, "MiB": 2**20, "GiB": 2**30,
         "TiB": 2**40, "Gi": 2**30}


def table(member, *words):
    rows = [[cell.strip() for cell in line.split("|")[1:-1]] for line in must(member, *words, "-w", "table").splitlines()]
    expect("the cells of the simple format", len(must(member, *words).split(", ")), len(rows[1]))
    return dict(zip(rows[1], rows[3], strict=True))


def fields(member, *words):
    return dict(line.replace('"', "").split(" : ") for line in must(member, *words, "-w", "fields").splitlines() if line)


def test_columns():
    with Cluster(1, ["--quota-backend-bytes=8GiB"]) as cluster:
        member = cluster.start().members[0]
        for words in (["put", "a", "1"], ["put", "a", "2"], ["put", "b", "1"], ["put", "c", "1"], ["del", "b"]):
            must(member, *words)
        status = ["endpoint", "status"]
        expect("the released columns", list(table(member, *status)), RELEASED)

        def read_wide():
            """The storage version is empty until the leader has set it, and in a status for which stored was too slow."""
            cells, named = table(member, *status, "--wide"), fields(member, *status, "--wide")
            whole = json.loads(must(member, *status, "--wide", "-w", "json"))[0]["Status"]
            return cells["STORAGE VERSION"] and named["StorageVersion"] and whole.get("storageVersion") and (cells, named, whole)
        wide, wide_fields, reported = until("each format has a storage version", read_wide)
        expect("the wide columns", list(wide), WIDE)
        expect("their cells", [wide[name] for name in ("QUOTA", "STORAGE VERSION", "IS LEADER", "DOWNGRADE ENABLED")],
               ["8.6 GB", reported["storageVersion"], "true", "false"])
        added = {name: wide_fields[name] for name in wide_fields.keys() - fields(member, *status).keys()}
        expect("the wide fields", added, {
            "StorageVersion": reported["storageVersion"], "DBSizeInUse": str(reported["dbSizeInUse"]),
            "DBSizeQuota": str(8 << 30), "DowngradeTargetVersion": "", "DowngradeEnabled": "false"})
        expect("hashkv", list(table(member, "endpoint", "hashkv")), ["ENDPOINT", "HASH"])
        expect("wide hashkv", table(member, "endpoint", "hashkv", "--wide")["HASH REVISION"], "6")
        snapshot = f"{cluster.dir}/snapshot"
        must(member, "snapshot", "save", snapshot)
        released = table(member, "snapshot", "status", snapshot)
        expect("the released summary counts records", (len(released), int(released["TOTAL KEYS"]) >= 5), (4, True))
        expect("the wide one counts keys", table(member, "snapshot", "status", "--wide", snapshot)["TOTAL KEYS"], "2")


def test_get_stream():
    with Cluster(1) as cluster:
        member = cluster.start().members[0]
        with member.client() as client:
            for i in range(80):
                client.put(f"k{i:02}", "v" * i)
        for output in ("simple", "json", "fields", "protobuf"):
            for words in (["k"], ["k", "--limit=35"], ["k", "--keys-only", "--rev=40"], ["none"]):
                whole, streamed = (subprocess.check_output(
                    [f"{BIN}/conclavectl", "--endpoints", member.client_url, "--command-timeout=60s", "get", "--prefix",
                     *words, "-w", output, f"--stream={stream}"]) for stream in (False, True))
                expect(f"{words} as {output}", streamed, whole)


def quota_of(text, way):
    """The number of bytes, or the error."""
    words = {"flag": [f"--quota-backend-bytes={text}"], "variable": [], "file": ["--config-file", "/dev/stdin"]}[way]
    done = subprocess.run([f"{BIN}/conclave", "--print-config", *words], capture_output=True, text=True, check=False,
                          input=f"quota-backend-bytes: {text}\n",
                          env={**os.environ, **({"ETCD_QUOTA_BACKEND_BYTES": text} if way == "variable" else {})})
    return int(json.loads(done.stdout)["settings"]["quota-backend-bytes"]) if done.returncode == 0 else done.stderr


def test_sizes():
    rng = random.Random(1)
    for way in ("flag", "variable", "file"):
        for unit, size in UNITS.items():
            number = f"{rng.randrange(1, 5000)}" + rng.choice(["", f".{rng.randrange(10**rng.randrange(1, 25))}"])
            text = number + rng.choice(["", " "]) + rng.choice([unit, unit.lower()])
            expect(f"{text} as a {way}", quota_of(text, way), int(Fraction(number) * size))
        for text, size in (("-1", -1), ("0x1B", 27), ("0GiB", 2 << 30), ("8388607TiB", 8388607 << 40)):
            expect(f"{text} as a {way}", quota_of(text, way), size)
        for text, error in (("8G", "ambiguous"), ("8GiBs", "such as 8GiB"), ("GiB", "such as"), ("-1GiB", "such as"),
                            ("1.GiB", "such as"), ("1,5GiB", "such as"), ("8388608TiB", "out of range"),
                            ("9" * 30 + "B", "out of range"), ("0.5B", "less than one byte")):
            got = quota_of(text, way)
            expect(f"{text} as a {way} gives {error!r}, not {got}", error in str(got))


def test_negative_lease_id_has_two_forms():
    with Cluster(1) as cluster, cluster.start().client() as client:
        member, printed = cluster.members[0], "-000000000000002"
        for form in printed, "fffffffffffffffe":
            client.call("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=-2, TTL=600))
            expect("the list", must(member, "lease", "list"), f"found 1 leases\n{printed}\n")
            must(member, "put", "key", "v", f"--lease={form}")
            expect("the key's lease", client.get("key")[0].lease, -2)
            for words, text in (["timetolive"], "granted"), (["keep-alive", "--once"], "keepalived"), (["revoke"], "revoked"):
                expect_in(f"lease {printed} {text}", must(member, "lease", *words, "--", form))


def test_keep_alive_succeeds_only_if_the_lease_has_ended():
    with ClockedCluster(1) as cluster:
        member = cluster.start().members[0]
        expect("an unknown lease", must(member, "lease", "keep-alive", "12"), "lease 0000000000000012 expired or revoked.\n")
        for outage in member.freeze, member.crash:
            member.wait_healthy()
            with cluster.clock.within(2):  # The lease has to last until its first keep-alive.
                lease = must(member, "lease", "grant", "4").split()[1]
                keeper = subprocess.Popen(command_line(member, "--dial-timeout=60s", "lease", "keep-alive", lease), text=True,
                                          stdout=subprocess.PIPE, stderr=subprocess.PIPE)
                expect_in("keepalived", keeper.stdout.readline())
            with keeper:
                outage()
                output, errors = keeper.communicate(timeout=60)
            expect(f"after {outage.__name__}: {errors}", (keeper.returncode, "cannot renew the lease" in errors), (2, True))
            expect(f"it claims to know the lease's fate: {output}", "expired or revoked" in output, False)
            if outage == member.freeze:
                member.thaw()
