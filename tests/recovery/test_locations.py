"""The commands with locations as people have them: peculiar and busy buckets, NFS, and files of other programs."""

import base64
import ctypes
import gzip
import io
import json
import os
import shutil
import subprocess
import tempfile
import zipfile
from contextlib import contextmanager
from pathlib import Path

from tests.lib import Skip, expect, options, until
from tests.lib.bucket import Bucket, flipped
from tests.lib.ports import free_port
from tests.recovery.archiving import Site, archive, new_key, put, records, restored
from tests.recovery.reverting import CTL
from tests.recovery.store_tool import WITH_TOOL, Tool

CONCLAVE = Path(CTL).with_name("conclave")
END, CLUSTER_ID = 64, "cdf818194e3a8c32"
OWNER, GROUP = 4242, 4343


@contextmanager
def sample(bucket=None, release="0.3.0"):
    """A location that the release wrote, with its keys at three revisions. Never make it again."""
    with tempfile.TemporaryDirectory() as name:
        top = Path(name)
        subprocess.run(["tar", "-xof", Path(__file__).with_name(f"archive-{release}.tar.xz"), "-C", top], check=True)
        for path in top.glob("location/**/*"):
            if bucket and path.is_file():
                bucket.write(f"prod/{path.relative_to(top / 'location')}", path.read_bytes())
        yield top


def fetch(top, location, *words, **how):
    archive("fetch", location, "--output", top / "file.db", *words, **how)
    return (top / "file.db").read_bytes()


def refusal(top, location, status, env=None):
    return archive("fetch", location, "--output", top / "refused.db", status=status, env=env).stderr


def start_restore(top, source, *words, env=None):
    shutil.rmtree(top / "data", ignore_errors=True)
    peer = f"http://127.0.0.1:{free_port()}"
    return subprocess.Popen([CONCLAVE, "restore", source, "--yes", f"--data-dir={top}/data", "--name=n1", *words,
                             f"--initial-cluster=n1={peer}", f"--initial-advertise-peer-urls={peer}"],
                            env={"PATH": os.environ["PATH"], "CONCLAVE_ROOT": str(top), **(env or {})}, cwd=top, text=True,
                            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)


def finish(process, status=0):
    said = process.communicate()[0]
    expect(f"the status after {said}", process.returncode, status)
    return said


def expect_noted_keys(top, name, client):
    """The notes have lease IDs in floating point."""
    expect(f"the keys at {name}",
           [(kv.key, kv.value, kv.create_revision, kv.mod_revision, kv.version, float(kv.lease)) for kv in records(client)],
           [(base64.b64decode(kv["key"]), base64.b64decode(kv["value"]), kv["create_revision"], kv["mod_revision"],
             kv["version"], float(kv.get("lease", 0))) for kv in json.loads((top / f"keys-{name}.json").read_text())])


@options(cases=["0.3.0", "0.4.0"])
def test_a_stored_location_is_restored_and_continued(case):
    with Bucket(unsorted=True, empty_pages=True, slash_only=True, object_lock=True) as bucket, sample(bucket, case) as top:
        for revision in (20, 45):
            fetch(top, top / "location", "--to", revision)
            with restored(top / "file.db") as cluster, cluster.client() as client:
                expect_noted_keys(top, revision, client)
        newest = fetch(top, bucket.url(), env=bucket.environment())
        with restored(top / "file.db") as cluster, cluster.client() as client, Site(cluster, bucket, continues=CLUSTER_ID) as site:
            expect_noted_keys(top, "end", client)
            site.check(cluster.members[0])
            archiver = site.archiver(cluster.members[0]).start()
            archiver.reach(END)
            archiver.reach(put(client, "later"))
            expect("the new end", site.fetch()["revision"], END + 1)
            expect("the former end", site.fetch(None, "--timeline", 1) and site.fetched() == newest)
        for key in bucket.keys():
            bucket.write(key, None)
        expect("advice on delete markers", "--s3-version-at" in refusal(top, bucket.url(), 3, bucket.environment()))


def test_a_restore_outlasts_an_outage():
    with Bucket() as bucket, sample(bucket) as top:
        env = bucket.environment()
        faults = [bucket.inject(name, f"/segments/0+{first}-", times=6)
                  for name, first in (("throttle", 3), ("busy", 4), ("drop", 7), ("cut", 9))]
        with Bucket() as absent, Bucket() as portal:
            absent.down()
            portal.inject("portal")
            hopeless = [start_restore(top, other.url(), env=other.environment()) for other in (absent, portal)]
            expect("a note", "Waiting for the bucket" in finish(start_restore(top, bucket.url(), env=env)))
            for process in hopeless:
                expect("a wrong endpoint is not awaited", "Waiting" not in finish(process, 1))
        expect("the failures", [fault.hits for fault in faults], [6] * 4)
        expect("downloads of the backup", sum(line.endswith(".db.zst") for line in bucket.log), 1)
        busy = bucket.inject("busy", seconds=3600)
        process = start_restore(top, bucket.url(), "--timeout=500ms", env=env)
        until("the timeout ends the restore", lambda: process.poll() is not None)
        expect("the cause", "HTTP 429" in finish(process, 1))
        expect("Retry-After leaves only a last attempt", busy.hits <= 2)


class Unseekable(io.BytesIO):
    """Makes zipfile put the sizes after the data, as Go does for k3s."""

    def seek(self, *_):
        raise OSError


def zipped(*contents, kind=Unseekable, method=zipfile.ZIP_DEFLATED, is_64=False):
    with zipfile.ZipFile(output := kind(), "w", method) as file:
        for i, content in enumerate(contents):
            with file.open(f"snapshot-{i}", "w", force_zip64=is_64) as entry:
                entry.write(content)
    return output.getvalue()


def test_snapshots_under_any_name():
    with Bucket() as bucket, sample(bucket) as top:
        env, plain = bucket.environment(), fetch(top, top / "location")
        k3s = zipped(plain)
        files = {"etcd-snapshot-n1-1767175200": plain, "a.snap": plain, "a.gz": gzip.compress(plain),
                 "zstd": subprocess.check_output(["zstd"], input=plain),
                 "secret": subprocess.check_output(["age", "-r", new_key(top / "key")], input=k3s),
                 "sized": zipped(plain, kind=io.BytesIO), "large": zipped(plain, is_64=True), "k3s.zip": k3s}
        bucket.inject("deny", "list-type")
        for name, content in files.items():
            bucket.write(f"etcd/{name}", content)
            expect(name, fetch(top, bucket.url(f"etcd/{name}"), "--identity", top / "key", env=env) == plain)
        bucket.heal()
        said = refusal(top, bucket.url("etcd"), 3, env)
        expect(f"the newest file in {said}", f"there are:\n  {bucket.url('etcd/k3s.zip')}\n" in said)
        expect("a misspelled file", "no such object" in refusal(top, bucket.url("etcd/b.db"), 3, env))
        bucket.objects.update({key.replace("prod", "a.db"): bucket.objects[key] for key in bucket.keys("prod/")} | {"a.db": b"?"})
        expect("a location with the name of a file", fetch(top, bucket.url("a.db"), env=env) == plain)

        for content, cause in ((zipped(plain, plain), "several files"), (zipped(plain, method=zipfile.ZIP_STORED), "unzip -p"),
                               (flipped(k3s, k3s.rindex(b"PK\1\2") + 16), "wrong checksum"), (k3s[:20], "unzip -p"),
                               (k3s[:35], "truncated"), (k3s[:k3s.rindex(b"PK\1\2")], "truncated")):
            (top / "file").write_bytes(content)
            expect(cause, cause in refusal(top, top / "file", 3))
        (top / "file").write_bytes(k3s)
        finish(start_restore(top, "file"))


def squash_root():
    """Programs that start from now on get no more access to others' files than an NFS server gives to root."""
    capbset_drop, chown, dac_override, dac_read_search, fowner = 24, 0, 1, 2, 3
    libc = ctypes.CDLL(None)
    for capability in (chown, dac_override, dac_read_search, fowner):
        if libc.prctl(capbset_drop, capability, 0, 0, 0) != 0:
            raise Skip("root may not drop capabilities here")
    # Root's programs also get its inheritable capabilities, which some containers set.
    header, sets = (ctypes.c_uint32 * 2)(0x20080522, 0), (ctypes.c_uint32 * 6)()  # version 3, and this thread
    expect("capget", libc.capget(header, sets), 0)
    sets[2] = 0  # effective, permitted, inheritable
    expect("capset", libc.capset(header, sets), 0)


@options(root=True, needs=["install", *WITH_TOOL],
         cases={"private": (OWNER, OWNER, 0o700), "group": (1, GROUP, 0o2770), "open": (1, 1, 0o1777)})
def test_root_squash(case):
    with sample() as top:
        location, plain, tool = top / "export/location", fetch(top, top / "location"), Tool()
        location.parent.mkdir()
        (top / "location").rename(location)
        (location / "plain").write_bytes(plain)
        (backup,) = location.glob("*/backups/*.zst")
        for path in location.rglob("*"):
            os.chown(path, OWNER, OWNER)
            path.chmod(0o700 if path.is_dir() else 0o600)
        for path in (location, location.parent):
            os.chown(path, *case[:2])
            path.chmod(case[2])
        with restored(top / "file.db") as cluster:
            squash_root()
            expect("root is denied", subprocess.run(["cat", backup], capture_output=True, check=False).returncode, 1)
            expect("the listing", f"to {END} " in archive("list", location).stdout)
            expect("the data", fetch(top, location) == plain)
            for words in (["export/location"], [backup], [backup, "--to=20"], [location / "plain"]):
                finish(start_restore(top, *words))
                subprocess.run([CTL, f"--endpoints={cluster.members[0].address}", "revert", "--prefix", "dir/", "--dry-run",
                                "--from", *words], cwd=top, check=True, stdout=subprocess.DEVNULL)
        tool("put", location, "new/object", data=b"1")
        expect("the owners", [(location / name).stat().st_uid for name in ("new", "new/object")], [OWNER] * 2)
        tool("delete", location, backup.relative_to(location))
        expect("the deletion", not backup.exists())
