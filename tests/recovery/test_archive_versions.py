"""The objects that conclave-archive rewrites, in buckets that keep, limit or refuse their versions."""

import contextlib
import json
import re
import shutil
import signal

from tests.lib import expect, options, until
from tests.lib.bucket import Bucket
from tests.recovery.archiving import back_up, now_ms, put, running
from tests.recovery.reverting import compact, insist

WRITES_MAX, SHORT_PERIOD_S = 32, 0.05


def keys(bucket, pattern):
    return [key for key in bucket.keys() if re.search(pattern, key)]


def hurry(archiver):
    archiver.stop()
    archiver.period_s = SHORT_PERIOD_S
    archiver.start()


@contextlib.contextmanager
def lost(bucket, *names):
    saved = {name: bucket.objects.pop(name) for name in names}
    yield
    bucket.objects.update(saved)


def await_scheduled(site, archiver, revision):
    site.set(interval_s=1)
    archiver.start().wait("a scheduled backup, and the archive's error", lambda s: s["backup_revision"] == revision and s["error"])


@options(cases={"head": "head", "witness": "witness"})
def test_no_key_gathers_versions(name):
    with Bucket(object_lock=True, page_size=1000) as bucket, running(bucket, archive=name == "head") as (site, archiver, client):
        def has_moved_twice():
            put(client, "key")
            expect("the versions are bounded", max(map(len, list(bucket.versions.values()))) <= WRITES_MAX + 2)
            return all(len({key for key in list(bucket.versions) if re.search(rf"/{n}/.*json", key)}) > 1 for n in (name, "claim"))
        hurry(archiver)
        bucket.inject("hang", r"^PUT .*\.db\.zst$")
        archiver.proc.send_signal(signal.SIGUSR1)
        until("the objects move", has_moved_twice, 60)
        bucket.heal()
        until("the old keys are deleted", lambda: len(keys(bucket, f"/({name}|claim)/")) == 4)
        last = put(client, "last")
        archiver.proc.send_signal(signal.SIGUSR1)
        archiver.reach(last)
        expect("the newest state", site.fetch()["revision"], last)


def test_an_unversioned_bucket_keeps_one_head():
    with Bucket(page_size=1000) as bucket, running(bucket) as (_, archiver, client):
        hurry(archiver)
        archiver.reach(put(client, "key"))
        start = len(bucket.log)
        bucket.inject("deny", r"^PUT .*head\.json", times=1)
        until("many heads", lambda: put(client, "key") and sum(
            bool(re.match(r"PUT .*head\.json", line)) for line in bucket.log[start:]) > WRITES_MAX + 2, 60)
        expect("other keys", keys(bucket, "/head/"), [])


def test_every_key_is_at_the_limit():
    """Nothing can be rewritten or deleted, so the outdated heads stay."""
    with Bucket(max_versions=3, page_size=1000) as bucket, running(bucket) as (site, archiver, client):
        archiver.stop()
        for key, versions in bucket.versions.items():
            # A rehearsal may have left a note already. Its name has the time, so it is written once and never reaches the limit.
            if "/rehearsal-" not in key:
                versions += versions[-1:] * (bucket.max_versions - len(versions))
        site.check(archiver.member)
        hurry(archiver)
        for _ in range(3):
            back_up(archiver)
        for _ in range(4):
            archiver.reach(last := put(client, "key"))
        archiver.wait("no error", lambda s: not s["error"])
        archiver.stop()
        expect("the newest state", site.fetch()["revision"], last)
        with lost(bucket, keys(bucket, "/segments/")[-1]):
            for key in keys(bucket, r"/head\.json") + keys(bucket, "/head/")[-4:]:
                with lost(bucket, key):
                    site.refusal()
        del bucket.objects[keys(bucket, r"/head/.*json")[-1]]
        expect("no older head counts", "missing or corrupt" in site.refusal())
        archiver.start().reach(last := put(client, "key"), now_ms())
        expect("a lost head is replaced", site.fetch()["revision"], last)


def test_the_plain_head_of_an_earlier_release_is_read():
    """0.4.0 has emptied head.json after a move, and 0.3.0 has written only there."""
    with Bucket(versioned=True, page_size=1000) as bucket, running(bucket) as (site, archiver, client):
        hurry(archiver)
        until("the head moves", lambda: put(client, "key") and keys(bucket, r"/head/.*json"), 60)
        archiver.reach(last := put(client, "key"))
        archiver.stop()
        numbered = keys(bucket, r"/head/.*json")[-1]
        plain, head = numbered.partition("/head/")[0] + "/head.json", json.loads(bucket.objects[numbered])
        bucket.write(plain, b'{"moved": true}')
        expect("the numbered head counts", site.fetch()["revision"], last)
        bucket.write(plain, json.dumps(head | {"revision": last + 1}).encode())
        site.refusal()  # The segments end before this head.


@options(cases={"head": r"head\.json", "segments": r"\.seg"})
def test_backups_go_on_without(pattern):
    with Bucket() as bucket, running(bucket) as (site, archiver, client):
        archiver.reach(put(client, "key"))
        archiver.stop()
        bucket.inject("deny", f"^PUT .*{pattern}")
        last = [put(client, "key") for _ in range(3)][-1]
        compact(client, last)
        await_scheduled(site, archiver, last)
        expect("the newest state", site.fetch()["revision"], last)
        bucket.heal()
        last = put(client, "key")
        archiver.wait("the archive resumes", lambda s: s["archive_revision"] == last and not s["error"])


@options(cases={"shorter": 1, "longer": 3})
def test_a_rollback_to_a_stuck_head_displaces_nothing(writes):
    with Bucket() as bucket, running(bucket, keep=1) as (site, archiver, client):
        member, saved = archiver.member, f"{site.dir}/saved"
        archiver.reach(common := put(client, "common"))
        bucket.inject("deny", r"^PUT .*head\.json")
        member.stop()
        shutil.copytree(member.data_dir, saved)
        member.start()
        archiver.reach(last := [insist(put, client, f"original{i}") for i in range(2)][-1])
        archiver.stop()
        expect("the head", json.loads(bucket.objects[keys(bucket, r"head\.json")[0]])["revision"], common)
        member.crash()
        shutil.rmtree(member.data_dir)
        shutil.copytree(saved, member.data_dir)
        member.start()
        await_scheduled(site, archiver, [insist(put, client, f"other{i}") for i in range(writes)][-1])
        back_up(archiver)
        archiver.stop()
        site.fetch(last, "--timeline", 1)
        expect("the original history", b"original1" in site.fetched() and b"other" not in site.fetched())
        site.fetch()
        expect("the new history", b"other0" in site.fetched() and b"original" not in site.fetched())
