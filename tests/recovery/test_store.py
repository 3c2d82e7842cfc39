"""The object stores: a directory, the tests' S3 server, and SeaweedFS."""

import concurrent.futures
import ctypes
import errno
import functools
import hashlib
import os
import pathlib
import random
import re
import stat
import subprocess
import sysconfig
import tempfile
import time

from tests.lib import TOP, Skip, expect, options, until
from tests.lib.bucket import SECRET_ACCESS_KEY, Bucket
from tests.lib.seaweedfs import S3, fill, seaweedfs, throttle
from tests.recovery.store_tool import WITH_TOOL, Tool

PART = 8 << 20
STEPS = 70  # of a search
ODD = "a b+c&<d>'\"%2F=é世@*~/x"
FAKETIME = f"/usr/lib/{sysconfig.get_config_var('MULTIARCH')}/faketime/libfaketimeMT.so.1"


@functools.cache
def large():
    return random.Random(1).randbytes(2 * PART + 1)


def put(tool, location, name, data):
    expect("the size and digest", tool("put", location, name, data=data).decode(),
           f"{len(data)} {hashlib.sha256(data).hexdigest()}")


def round_trip(tool, location, name, data):
    put(tool, location, name, data)
    expect(f"{name} has its {len(data)} bytes", tool("get", location, name) == data)


def search(seed, steps, tool, location, bucket=None):
    """Random calls, and with a bucket random faults, agree with a dict."""
    rng, model, start_ms = random.Random(seed), {}, time.time() * 1000
    names = [folder + name for folder in ("", "a/", "a/b/", "a0/", f"{ODD}/") for name in ("1", "10", "2", "z z", "é&")]
    for step in range(steps):
        name, action = rng.choice(names), rng.choice(["put"] * 4 + ["get", "delete", "list", "list"])
        if bucket and rng.random() < 0.15:
            bucket.inject(rng.choice(["drop", "lose", "throttle", "error", "cut"]), times=1)
        if action == "put":
            model[name] = rng.randbytes(rng.choice([0, 1, 1000, 200_000]))
            put(tool, location, name, model[name])
        elif action == "delete":
            model.pop(name, None)
            tool("delete", location, name)
        elif action == "get" and name in model:
            expect(f"seed {seed}, step {step}: the content", tool("get", location, name) == model[name])
        elif action == "get":
            tool.fails("absent", name, "get", location, name)
        else:
            prefix = rng.choice(["", name[:rng.randrange(len(name) + 1)]])
            count = rng.choice([1, 100, 100])
            expect(f"seed {seed}, step {step}: {prefix!r}",
                   [found[:2] for found in tool.objects(location, prefix, count)],
                   [(n, len(model[n])) for n in sorted(model) if n.startswith(prefix)][:count])
    found = tool.objects(location)
    expect("all names", [name for name, _, _ in found], sorted(model))
    expect("their times", all(start_ms - 2000 < time_ms < time.time() * 1000 + 2000 for _, _, time_ms in found))


def start_put(tool, location, has_begun):
    """Returns a put that waits for more input."""
    process = tool.start("put", location, "unfinished")
    process.stdin.write(large()[:PART + 1])
    process.stdin.flush()
    until("the put has begun", has_begun)
    return process


def count(bucket, pattern):
    return sum(bool(re.search(pattern, line)) for line in bucket.log)


def enter_sandbox():
    """UMask and RestrictSUIDSGID of conclave-archive.service, for the rest of this process."""
    unit = (TOP / "systemd/conclave-archive.service").read_text()
    os.umask(int(re.search(r"^UMask=(\d+)", unit, re.M)[1], 8))
    seccomp, allow, refuse, masked_equal = ctypes.CDLL("libseccomp.so.2"), 0x7fff0000, 0x50000 | errno.EPERM, 7
    seccomp.seccomp_init.restype = ctypes.c_void_p
    rules = ctypes.c_void_p(seccomp.seccomp_init(allow))
    has_setgid = (ctypes.c_uint64 * 3)(2 | masked_equal << 32, stat.S_ISGID, stat.S_ISGID)
    for call in (b"mkdirat", b"fchmodat"):
        number = seccomp.seccomp_syscall_resolve_name(call)
        expect("a rule", seccomp.seccomp_rule_add_array(rules, refuse, number, 1, has_setgid), 0)
    expect("the filter", seccomp.seccomp_load(rules), 0)


@options(needs=WITH_TOOL, seeds=[1], long_seeds=range(1, 6))
def test_directory(seed, steps=STEPS):
    with tempfile.TemporaryDirectory() as top:
        tool, location = Tool(), pathlib.Path(top, "mount/prod")
        tool.fails("transient", "is it mounted?", "create", location)
        location.parent.mkdir()
        tool.fails("transient", "is it mounted?", "put", location, "a")
        tool("create", location)
        for words in (["put", "a"], ["get", "a"], ["delete", "a"], ["list", "", 9], ["clean", "", 0]):
            tool.having("-m", "marker").fails("transient", "is it mounted?", words[0], location, *words[1:])
        expect("the bare mount point", os.listdir(location), [])
        put(tool, location, "marker", b"")
        round_trip(tool.having("-m", "marker"), location, "x/y/large", large())
        expect("the modes", [(location / p).stat().st_mode & 0o777 for p in ("", "x", "x/y/large")], [0o700, 0o700, 0o600])
        for name in ("../a", "a/../../b", "/a", ".partial-1", "a/", ""):
            tool.fails("failed", "invalid object name", "put", location, name)

        with start_put(tool, location, lambda: list(location.glob(".partial-*"))) as process:
            process.kill()
        (location / "lost+found").mkdir()
        (location / "lost+found/1").touch()
        expect("the objects", tool.names(location), ["marker", "x/y/large"])
        for age_s, left in (3600, 1), (0, 0):
            tool("clean", location, "", age_s)
            expect("partial files", len(list(location.glob(".*"))), left)
        with start_put(tool, location, lambda: list(location.glob(".partial-*"))) as process:
            process.terminate()
            expect("a cancelled put", process.communicate(large())[1].startswith(b"cancelled: "))
        for name in ("x/y/large", "marker"):
            tool("delete", location, name)
        expect("what is left", os.listdir(location), ["lost+found"])

        location.chmod(0o2770)
        for name in ("s/b", "s.b", "s0"):
            put(tool, location, name, b"")
        expect("the order", tool.names(location), ["s.b", "s/b", "s0"])
        expect("a group's modes", [(location / p).stat().st_mode & 0o7777 for p in ("s", "s/b")], [0o2770, 0o660])
        tool("create", location / ODD[:-2])
        search(seed, steps, tool, location / ODD[:-2])
        enter_sandbox()
        put(tool, location, "t/u/v", b"")
        expect("the same in the service", [(location / p).stat().st_mode & 0o7777 for p in ("t/u", "t/u/v")], [0o2770, 0o660])


@options(needs=WITH_TOOL, namespaces=True)
def test_directory_on_a_mount():
    with tempfile.TemporaryDirectory() as top:
        tool, mount, fstab = Tool(), f"{top}/mount", pathlib.Path(top, "fstab")
        os.mkdir(mount)
        fstab.write_text(f"tmpfs {mount} tmpfs size=6m,nofail 0 0\n")
        if subprocess.run(["mount", "--bind", fstab, "/etc/fstab"], check=False).returncode != 0:
            raise Skip("it cannot give its mount namespace an /etc/fstab")
        try:
            for location in (mount, f"{mount}/prod"):
                tool.fails("transient", f"{mount} is in /etc/fstab, but is not mounted", "create", location)
            subprocess.run(["mount", "-t", "tmpfs", "-o", "size=6m", "tmpfs", mount], check=True)
            tool("create", mount)
            put(tool, mount, "a", b"old")
            tool.fails("transient", "no space left", "put", mount, "a", data=large())
            expect("the files", os.listdir(mount), ["a"])
            expect("the object", tool("get", mount, "a"), b"old")
        finally:
            subprocess.run(["umount", "-q", mount, "/etc/fstab"], check=False)


def check_multipart(tool, bucket):
    location = bucket.url(ODD)
    round_trip(tool, location, "exact", large()[:PART])
    faults = [bucket.inject("throttle", "partNumber=2", times=1), bucket.inject("flip", "partNumber=3", times=1),
              bucket.inject("late", "^POST .*uploadId", times=1), bucket.inject("lose", "^POST .*uploadId", times=2),
              bucket.inject("cut", "^GET ", times=1)]
    round_trip(tool, location, "large", large())
    expect("faults that were met", [fault.hits for fault in faults], [1, 1, 1, 2, 1])

    aborts = count(bucket, "^DELETE .*uploadId")
    bucket.inject("deny", "partNumber=2", times=1)
    tool.fails("denied", "permission: The error is AccessDenied.", "put", location, "exact", data=large())
    expect("aborts", count(bucket, "^DELETE .*uploadId"), aborts + 1)
    expect("the old object", tool("get", location, "exact") == large()[:PART])

    with start_put(tool, location, lambda: count(bucket, "unfinished.partNumber")) as process:
        process.kill()
    expect("the objects", tool.names(location), ["exact", "large"])
    for place, prefix, age_s, more in ((location, "", 3600, 0), (bucket.url("other"), "", 0, 0), (location, "other/", 0, 0),
                                       (location, "", 0, 1), (location, "", 0, 0)):
        aborts = count(bucket, "^DELETE .*uploadId")
        tool("clean", place, prefix, age_s)
        expect(f"aborts in {place}/{prefix} after {age_s} s", count(bucket, "^DELETE .*uploadId") - aborts, more)


def check_clock_and_keys(tool, bucket):
    location = bucket.url("clock")
    for offset in ("+1h", "-1h", "+365d", "-365d"):
        before = len(bucket.log)
        put(tool.having(LD_PRELOAD=FAKETIME, FAKETIME=offset, FAKETIME_DONT_FAKE_MONOTONIC="1"), location, "a", b"1")
        expect(f"requests with a clock of {offset}", len(bucket.log) - before, 2)
    before = len(bucket.log)
    tool.having(AWS_SECRET_ACCESS_KEY="mistyped").fails("denied", "secret access key is wrong", "put", location, "a")
    tool.having(AWS_ACCESS_KEY_ID="AKIAOTHER").fails("denied", "does not know the access key", "get", location, "a")
    for words in (["get", "a"], ["list", "", 9]):
        tool.fails("failed", "the bucket does not exist", words[0], "s3://other/prod", *words[1:])
    expect("requests, none of them repeated", len(bucket.log) - before, 4)
    virtual = tool.having(AWS_ENDPOINT_URL=f"http://localhost:{bucket.port}/", AWS_S3_ADDRESSING_STYLE="virtual")
    round_trip(virtual, location, "virtual", b"2")
    expect("the path of a virtual host", bucket.log[-1], "GET /clock/virtual")
    expect("its listing", virtual.names(location, "v"), ["virtual"])


@options(needs=WITH_TOOL, seeds=[1], long_seeds=range(1, 11))
def test_s3_search(seed, steps=STEPS):
    with Bucket(region="eu-west-3", session_token="token/+=", page_size=3) as bucket:
        bucket.objects.update({"prod": b"", f"{ODD}2/a": b"", f"{ODD}/folder/": b""})
        tool = Tool(**bucket.environment())
        search(seed, steps, tool, bucket.url(ODD), bucket)
        expect("further pages", count(bucket, "continuation-token"))


@options(needs=WITH_TOOL, seeds=[1], long_seeds=range(1, 6))
def test_s3_peculiar_search(seed, steps=STEPS):
    with Bucket(page_size=2, unsorted=True, empty_pages=True, slash_only=True, object_lock=True, plain_keys=True) as bucket:
        tool = Tool(**bucket.environment())
        search(seed, steps, tool, bucket.url(ODD), bucket)
        expect("refused prefixes", 400 in bucket.statuses)
        round_trip(tool, bucket.url(), "parts", large()[:PART + 1])


@options(needs=WITH_TOOL)
def test_s3_control_character_in_a_name():
    """XML cannot hold one."""
    with Bucket() as bucket:
        bucket.objects.update({"prod/a": b"", "prod/b\x01": b"", "prod/c\0": b""})
        expect("the listing", Tool(**bucket.environment()).names(bucket.url("prod"), ""), ["a", "b\x01"])


@options(needs=WITH_TOOL)
def test_one_unreadable_object():
    with Bucket() as bucket, tempfile.TemporaryDirectory() as top:
        bucket.inject("archived")
        Tool(**bucket.environment()).fails("corrupt", "archive storage class", "get", bucket.url(), "a")
        os.symlink("/proc/self/mem", f"{top}/a")  # Nothing is mapped at its start.
        Tool().fails("corrupt", "input/output error", "get", top, "a")


@options(needs=WITH_TOOL)
def test_s3_multipart():
    with Bucket(page_size=2) as bucket:
        tool = Tool(**bucket.environment())
        check_multipart(tool, bucket)
        expect("open uploads", bucket.uploads, {})

        bucket.uploads.update({str(i): {"key": f"prod/{i // 3}", "time": time.time() - i * 1000} for i in range(7)})
        bucket.clock_offset_s = 86400
        tool("clean", bucket.url(), "", 86400 + 1500)
        expect("the uploads that are young by the server's clock", sorted(bucket.uploads), ["0", "1"])
        bucket.uploads.clear()

        put(tool, bucket.url(), "a", b"old")
        fault = bucket.inject("hang", "^POST .*uploadId")
        with concurrent.futures.ThreadPoolExecutor() as pool:
            result = pool.submit(tool.fails, "transient", "discarded", "put", bucket.url(), "a", data=large()[:PART])
            until("the put is completing", lambda: fault.hits)
            bucket.uploads.clear()
            bucket.heal()
            result.result()

        bucket.objects["prod/b"] = large()
        with tool.start("get", bucket.url(), "b") as process:
            process.stdout.read(1)
            put(tool, bucket.url(), "b", large()[::-1])
            expect("a mixture is refused", b"replaced while it was read" in process.communicate()[1])


@options(needs=WITH_TOOL)
def test_s3_memory_is_bounded():
    with Bucket() as bucket, Tool(**bucket.environment()).start("put", bucket.url(), "a") as process:
        peaks = []
        for _ in range(2):
            for _ in range(3):
                process.stdin.write(large()[:PART])
            peaks.append(int(re.search(r"VmHWM:\s*(\d+)", pathlib.Path(f"/proc/{process.pid}/status").read_text())[1]))
        expect(f"the peaks {peaks} (KiB) stay level", peaks[1] - peaks[0] < 4096)
        expect("the size", int(process.communicate()[0].split()[0]), 6 * PART)


@options(needs=WITH_TOOL)
def test_s3_outages():
    with Bucket() as bucket:
        tool, location = Tool(**bucket.environment()), bucket.url()
        fault, start = bucket.inject("throttle"), time.monotonic()
        tool.having("-a", "3").fails("transient", "throttles", "put", location, "a")
        expect("attempts", fault.hits, 3)
        expect("it has backed off", time.monotonic() - start >= 0.3)
        bucket.heal()
        once = tool.having("-a", "1")
        bucket.inject("portal", times=2)
        once.fails("transient", "not as an S3 server does", "list", location, "", 9)
        once.fails("failed", "without an ETag", "put", location, "a")
        bucket.inject("hang", times=1)
        round_trip(tool.having("-s", "1"), location, "a", b"after a stall")
        bucket.inject("garble", times=1)
        once.fails("transient", "not as an S3 server does", "list", location, "", 9)

        fault = bucket.inject("hang", "partNumber")
        with start_put(tool, location, lambda: fault.hits) as process:
            process.terminate()
            expect("a cancelled put", process.communicate()[1].startswith(b"cancelled: "))
        expect("open uploads", bucket.uploads, {})
        bucket.down()
        once.fails("transient", f"no response from 127.0.0.1:{bucket.port}", "get", location, "a")


@options(needs=WITH_TOOL)
def test_s3_settings():
    with Bucket(region="eu-west-3", session_token="right-token") as bucket:
        tool, location = Tool(**bucket.environment()), bucket.url()
        check_clock_and_keys(tool, bucket)
        tool.having(AWS_REGION="").fails("failed", "in the region eu-west-3, not us-east-1", "get", location, "a")
        tool.having(AWS_SESSION_TOKEN="stale-token").fails("denied", "session token", "get", location, "a")
        round_trip(tool, "s3://backups/", "top", b"1")
        expect("the key without a prefix", bucket.objects["top"], b"1")

        before = len(bucket.log)
        tool.having(AWS_SECRET_ACCESS_KEY="").fails("denied", "no credentials", "get", location, "a")
        tool.having(AWS_ACCESS_KEY_ID="AKIA\r").fails("denied", "line break", "get", location, "a")
        for url, text in ((f"s3://id:{SECRET_ACCESS_KEY}@backups/prod", "must not contain credentials"),
                          (f"s3://backups/prod?key={SECRET_ACCESS_KEY}", "must not contain credentials"),
                          (f"ftp://id:{SECRET_ACCESS_KEY}@localhost/", "s3://BUCKET/PREFIX or a directory"),
                          ("s3:/backups", "or a directory"), ("s3://", "or a directory"), ("s3:///a", "s3://BUCKET"),
                          ("s3://localhost:9000/a", "AWS_ENDPOINT_URL"), ("s3://backups/a/../b", "the prefix")):
            tool.fails("failed", text, "get", url, "a")
        for endpoint, text in ((f"http://id:{SECRET_ACCESS_KEY}@127.0.0.1:{bucket.port}", "must not contain credentials"),
                               (f"127.0.0.1:{bucket.port}", "must be https://")):
            tool.having(AWS_ENDPOINT_URL=endpoint).fails("failed", text, "get", location, "a")
        expect("requests with invalid settings", bucket.log[before:], [])


@options(needs=WITH_TOOL)
def test_s3_tls():
    with tempfile.TemporaryDirectory() as top:
        files = f"{top}/cert", f"{top}/key"
        subprocess.run(["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=s3", "-days", "2",
                        "-addext", "subjectAltName=IP:127.0.0.1", "-out", files[0], "-keyout", files[1]],
                       check=True, capture_output=True)
        with Bucket(tls=files) as bucket:
            tool, location = Tool(**bucket.environment()), bucket.url()
            tool.fails("failed", "check the endpoint and the CA bundle", "put", location, "a")
            tool.having(AWS_CA_BUNDLE=f"{top}/no").fails("failed", "cannot read the CA bundle", "put", location, "a")
            tool = tool.having(AWS_CA_BUNDLE=files[0])
            tool.having(AWS_ENDPOINT_URL=f"https://localhost:{bucket.port}").fails("failed", "TLS", "put", location, "a")
            tool.having(LD_PRELOAD=FAKETIME, FAKETIME="+365d").fails("failed", "clock", "put", location, "a")
            expect("requests to an unverified server", bucket.log, [])
            round_trip(tool, location, "a", large()[:PART + 1])
            round_trip(tool.having(AWS_CA_BUNDLE=pathlib.Path(files[0]).read_text()), location, "a", b"1")


@options(needs=WITH_TOOL, seeds=[1], network=True, timeout_s=400)
def test_seaweedfs(seed, steps=STEPS):
    with seaweedfs() as bucket:
        tool = Tool(**bucket.environment())
        search(seed, steps, tool, bucket.url(f"search/{ODD}"), bucket)
        bucket.heal()
        check_multipart(tool, bucket)
        check_clock_and_keys(tool, bucket)

        direct, names = tool.having(AWS_ENDPOINT_URL=f"http://{S3}"), [f"{i // 600}/{i:04}" for i in range(1010)]
        round_trip(direct, bucket.url("direct"), "large", large())
        fill(bucket, (f"pages/{name}" for name in names))
        for prefix in "", "1/", "0/05":
            expect(f"the names with {prefix!r}", tool.names(bucket.url("pages"), prefix),
                   [name for name in names if name.startswith(prefix)])
        expect("further pages", count(bucket, "continuation-token"))

        def are_throttled():
            bucket.statuses.clear()
            with concurrent.futures.ThreadPoolExecutor() as pool:
                list(pool.map(lambda name: round_trip(tool.having("-a", "20"), bucket.url(), name, large()[:PART // 2]), "abcd"))
            return {429, 503} & set(bucket.statuses)
        throttle()
        return f"puts succeeded after HTTP {until('the server throttles', are_throttled, 60)}"
