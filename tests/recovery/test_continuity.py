"""Whether the archiver tells a restart from a copy of the disk that has written the same keys at the same revisions."""

import contextlib
import json
import os
import random
import re
import shutil
import signal
import subprocess

from tests.corruption import bolt
from tests.lib import Cluster, expect, links, options, pb, until
from tests.lib.harness import start_together
from tests.lib.wire.protobuf import fields_of, msg
from tests.recovery.archiving import ARCHIVE, CTL, Site, back_up, grant, now_ms, put, read, rehearsed, replace_json, restart, running
from tests.recovery.reverting import insist
from tests.recovery.revision_times import set_clock

QUICK = ["--heartbeat-interval=20", "--election-timeout=200"]


def fetched_values(site, *words):
    site.fetch(*words)
    return [fields_of(record)[5][0].decode() for _, record in bolt.buckets(site.fetched())[b"key"]]


def write_up_to(cluster, values, count, value):
    """The list has the value of each revision after the first."""
    with cluster.client(*(m for m in cluster.members if m.is_running)) as client:
        while len(values) < count:
            values += [value] * (insist(put, client, "key", value) - 1 - len(values))


def copy_disks(cluster, to):
    for member in cluster.members:
        shutil.copytree(member.data_dir, f"{to}/{member.name}")


def replace_disks(cluster, saved):
    for member in cluster.members:
        shutil.rmtree(member.data_dir)
        shutil.copytree(f"{saved}/{member.name}", member.data_dir)


def halt(cluster, how):
    for member in cluster.members:
        if member.is_running or member.is_paused:
            getattr(member, how)()


def await_record(site, archivers, revision):
    """Returns the timeline whose head or witness has that revision."""
    def find():
        timelines = {archiver.status().get("timeline") for archiver in archivers}
        records = [json.loads(read(path)) for timeline in timelines for path in site.files(f"{timeline}/[hw]*.json")]
        has_backup = all(archiver.status().get("backup_ms") for archiver in archivers)
        return has_backup and len(timelines) == 1 and any(record["revision"] == revision for record in records) and timelines.pop()
    return until(lambda: f"revision {revision} is recorded: {[a.status() for a in archivers]}", find, 60)


def process_of(member):
    return json.loads(member.http("/conclave/view")[1])["process"]


def antedate(site, by_ms, **changes):
    """The newest head or witness then describes a revision that the members have made again since."""
    (path,) = site.files("*/[hw]*.json")
    replace_json(path, (record := json.loads(read(path))) | {"made_ms": record["made_ms"] - by_ms, **changes})


def start_with_a_wrong_clock(cluster):
    set_clock(cluster.members[2], 60)
    return cluster.start()


def search(rng, size, archive, rounds):
    with Cluster(size, QUICK) as cluster, Site(cluster.start(), archive=archive) as site:
        site.check(cluster.members[0])
        archivers, values, histories = [site.archiver(m).start() for m in cluster.members], [], {}
        for archiver in archivers:
            archiver.reach(1)
        timeline = archivers[0].status()["timeline"]
        for i in range(rounds):
            saved, common, rolls_back = f"{site.dir}/saved{i}", len(values), i % 2 == 0
            how = rng.choice(["stop", "crash", "freeze"])
            cluster.settle()
            halt(cluster, how)
            copy_disks(cluster, saved)
            if how == "freeze":
                halt(cluster, "thaw")
            else:
                cluster.start()
            if size > 1 and rng.random() < 0.5:  # Its disk will vouch for nothing.
                rng.choice(cluster.members).crash()
            write_up_to(cluster, values, common + rng.randint(1, 3), f"a{i:03}")
            expect("the timeline after a restart", await_record(site, archivers, len(values) + 1), timeline)
            histories[timeline] = list(values)
            is_paused = rng.random() < 0.5
            for archiver in archivers:
                archiver.proc.send_signal(signal.SIGSTOP) if is_paused else archiver.stop(signal.SIGKILL)
            halt(cluster, rng.choice(["stop", "crash"]))
            count = len(values) + 1
            if rolls_back:
                replace_disks(cluster, saved)
                del values[common:]
            write_up_to(cluster.start(), values, count, f"b{i:03}")
            if rng.random() < 0.5:
                halt(cluster, rng.choice(["stop", "crash"]))
                cluster.start()
            for archiver in archivers:
                archiver.proc.send_signal(signal.SIGCONT) if is_paused else archiver.start()
            if rolls_back:
                until(lambda: f"a new timeline: {[a.status() for a in archivers]}",
                      lambda t=timeline: all(a.status()["timeline"] != t and a.status()["backup_ms"] for a in archivers), 60)
                timeline = archivers[0].status()["timeline"]
            write_up_to(cluster, values, len(values) + 1, f"c{i:03}")
            expect("the timeline", await_record(site, archivers, len(values) + 1), timeline)
            histories[timeline] = list(values)
        expect("timelines and fences", ([t["id"] for t in site.timelines()], site.files("*/backups/fence-*")), (list(histories), []))
        for timeline, history in histories.items():
            found = fetched_values(site, None, "--timeline", timeline)
            expect(f"the values of {timeline}", found, history if archive else history[:len(found)])


@options(seeds=[1], long_seeds=range(2, 12))
def test_search_with_one_member(seed):
    for archive in True, False:
        search(random.Random(seed), 1, archive, 4)


@options(seeds=[1], long_seeds=range(2, 8))
def test_search_with_three_members(seed):
    for archive in True, False:
        search(random.Random(seed), 3, archive, 2)


def test_revisions_that_await_their_upload_are_not_continued_by_a_copy():
    with Cluster(1, QUICK) as cluster, Site(cluster.start()) as site:
        site.check(cluster.members[0])
        archiver, values, saved = site.archiver(cluster.members[0]).start(), [], f"{site.dir}/saved"
        archiver.reach(1)
        write_up_to(cluster, values, 1, "both")
        timeline = await_record(site, [archiver], 2)
        halt(cluster, "freeze")
        copy_disks(cluster, saved)
        halt(cluster, "thaw")
        shutil.move(segments := f"{site.location}/{timeline}/segments", f"{site.dir}/segments")
        with open(segments, "wb"):  # No segment can be stored.
            write_up_to(cluster, values, 2, "lost")
        archiver.wait("its upload fails", lambda status: "segments" in status["error"])
        archiver.proc.send_signal(signal.SIGSTOP)
        halt(cluster, "crash")
        replace_disks(cluster, saved)
        write_up_to(cluster.start(), others := values[:1], 3, "copy")
        shutil.move(segments, f"{site.dir}/obstacle")
        shutil.move(f"{site.dir}/segments", segments)
        archiver.proc.send_signal(signal.SIGCONT)
        archiver.reach(4)
        expect("the newest state", fetched_values(site), others)
        expect("the original", fetched_values(site, None, "--timeline", timeline), values)


def test_clones_that_write_alike_part():
    with running() as (site, first, client), Cluster(1, QUICK) as clones:
        original, (clone,) = first.member, clones.members
        first.reach(put(client, "key", "both"))
        original.stop()
        shutil.copytree(original.data_dir, clone.data_dir)
        original.start()
        clones.start()
        second = site.archiver(clone)
        second.log_path += ".clone"
        second.start().wait("the clone uploads", lambda status: status["is_uploader"])
        for archiver in first, second:
            archiver.proc.send_signal(signal.SIGSTOP)
        with clone.client() as theirs:
            expect("their revisions", (insist(put, client, "key", "ours"), insist(put, theirs, "key", "copy")), (3, 3))
            first.proc.send_signal(signal.SIGCONT)
            first.reach(3)
            put(theirs, "key", "more")
        second.proc.send_signal(signal.SIGCONT)
        parted = second.reach(4)["timeline"]
        expect("the clone's values", fetched_values(site, None, "--timeline", parted), ["both", "copy", "more"])
        expect("the original's", fetched_values(site, None, "--timeline", first.status()["timeline"]), ["both", "ours"])


def upload(archiver, *values):
    """In one segment, which is the first of a new uploader. None deletes the key."""
    archiver.stop()
    with archiver.member.client() as client:
        for value in values:
            last = insist(put, client, "key", value) if value else client.call(
                "KV/DeleteRange", pb.DeleteRangeRequest(key=b"key"), pb.DeleteRangeResponse).header.revision
    archiver.start().reach(last)


@contextlib.contextmanager
def clone_of(site, archiver, **settings):
    """A site for a copy of the member and of the location, and its archiver. Both archivers are stopped."""
    with Cluster(1, QUICK) as clones:
        original, (clone,) = archiver.member, clones.members
        restart(original, lambda: (original.stop(), shutil.copytree(original.data_dir, clone.data_dir)))
        archiver.stop()
        with Site(clones.start(), **settings) as other:
            shutil.copytree(site.location, other.location)
            yield other, other.archiver(clone)


def copy_objects(other, site, pattern):
    for path in other.files(pattern):
        os.replace(shutil.copy(path, f"{site.dir}/object"), path.replace(other.location, site.location))


def contest(site, other):
    """As if the original had uploaded the same names first."""
    for path in other.files("*/receipts/*"):
        key, size, _, wal, break_end, undated, _ = os.path.basename(path).split("-")
        shutil.copy(path, f"{site.files('*/receipts')[0]}/{key}-{size}-{'1' * 16}-{wal}-{break_end}-{undated}-1")


def replace_segments(site, other, kept=0):
    for path in sorted(site.files("*/segments/*"), reverse=True)[kept:]:
        os.remove(path)
    copy_objects(other, site, "*/segments/*")
    copy_objects(other, site, "*/receipts/*")


@options(cases={"same-uploader": ("both", False), "takeover": ("copy", True), "takeover-after-an-equal-revision": ("both", True)})
def test_a_segment_of_a_clone_is_not_continued(case):
    """It replaces the original's if both get the same name."""
    last_value, takes_over = case
    needs_receipts = case == ("both", True)
    with running() as (site, archiver, _), clone_of(site, archiver) as (other, its_archiver):
        upload(its_archiver, "copy", last_value)
        upload(archiver, "ours", "both")
        if takes_over:
            upload(archiver, "more")
        else:
            with archiver.member.client() as client:
                archiver.reach(put(client, "key", "more"))
        archiver.stop()
        its_archiver.stop()
        expect("the values before", fetched_values(site), ["ours", "both", "more"])
        replace_segments(site, other, kept=1)
        if needs_receipts:
            contest(site, other)
        expect("the refusal", ("a clone may have replaced" if needs_receipts else "does not continue the revisions") in site.refusal())
        changes = subprocess.run([ARCHIVE, "changes", site.location], capture_output=True, check=False)
        expect("the history", (changes.returncode != 0, b"another history" in changes.stderr, b"more" in changes.stdout), (True, True, False))
        if needs_receipts:
            remedy = re.search(r"If no clone has run, delete (\S+)", site.refusal())
            expect("the receipts that the refusal names", len(site.files(remedy[1])), 2)
            archiver.start()
            until("a rehearsal causes a backup", lambda: len(site.backups()) > 1)
            expect("the values after it", fetched_values(site), ["ours", "both", "more"])


def test_the_backup_of_a_clone_does_not_vouch_for_its_contested_segment():
    with running() as (site, archiver, _), clone_of(site, archiver) as (other, its_archiver):
        upload(its_archiver, "copy", "both")
        back_up(its_archiver)
        for values in ("ours", "both"), ("more",):
            upload(archiver, *values)
        archiver.stop()
        its_archiver.stop()
        replace_segments(site, other, kept=1)
        contest(site, other)
        copy_objects(other, site, "*/backups/*3-000002-*")
        expect("the refusal", "If no clone has run" in site.refusal())


@options(cases={"backups-only": False, "with-a-segment": True})
def test_clones_that_begin_one_timeline_together(case):
    """The original's segments begin at a revision whose newest backup is the clone's."""
    with running() as (site, archiver, _), clone_of(site, archiver) as (other, its_archiver):
        for place, uploader, value in (site, archiver, "ours"), (other, its_archiver, "copy"):
            shutil.rmtree(place.location)
            place.check(uploader.member)
            if case and place is other:
                uploader.start().reach(1)
                upload(uploader, value)
                back_up(uploader)
                continue
            with uploader.member.client() as client:
                insist(put, client, "key", value)
            uploader.start().reach(2)
        its_archiver.stop()
        upload(archiver, "more")
        archiver.stop()
        for pattern in "*/backups/0*2-00000?-*", "*/segments/*", "*/receipts/*":
            copy_objects(other, site, pattern)
        expect("the refusal", "not proven to continue" in site.refusal())
        archiver.start()
        until("the original makes a backup", lambda: len(site.backups()) == 3)
        expect("the values", fetched_values(site), ["ours", "more"])


def test_one_segment_does_not_vouch_for_another_that_overlaps_it():
    with running() as (site, archiver, _), clone_of(site, archiver) as (other, its_archiver):
        for values in ("copy", "both"), ("both", "later"):
            upload(its_archiver, *values)
        upload(archiver, "ours", "both")
        back_up(archiver)
        upload(archiver, "both")
        archiver.stop()
        its_archiver.stop()
        for pattern in "*/segments/*", "*/receipts/*":
            copy_objects(other, site, pattern)
        expect("the refusal", "not proven to continue" in site.refusal("5", "--guess-leases"))


def test_the_backup_after_a_contested_segment_is_continued():
    with running() as (site, archiver, _):
        upload(archiver, "first", "second")
        archiver.stop()
        contest(site, site)
        archiver.start()
        until("a rehearsal causes a backup", lambda: len(site.backups()) > 1)
        archiver.stop()
        restart(archiver.member)
        upload(archiver, "third")
        expect("the values", fetched_values(site), ["first", "second", "third"])


def test_a_compacted_backup_is_continued_under_another_leader():
    """As if the leader had changed before the backup's revisions were uploaded."""
    with running() as (site, archiver, client):
        upload(archiver, "first", "second")
        client.call("KV/Compact", pb.CompactionRequest(revision=3, physical=True))
        back_up(archiver)
        archiver.stop()
        restart(archiver.member)
        upload(archiver, "third")
        archiver.stop()
        for path in site.files("*/receipts/*"):
            os.rename(path, f"{path.rsplit('-', 1)[0]}-1")
        expect("the values", fetched_values(site), ["second", "third"])


@options(cases={"overlap": False, "link": True})
def test_a_backup_is_not_continued_by_the_segments_of_a_clone(case):
    """The original has made a backup before it has noticed the clone."""
    with running() as (site, archiver, _), clone_of(site, archiver) as (other, its_archiver):
        for values in [("both", None, "copy"), ("later",)] if case else [("both", None, "copy", "later")]:
            upload(its_archiver, *values)
        upload(archiver, "both", None, "ours")
        back_up(archiver)
        archiver.stop()
        its_archiver.stop()
        replace_segments(site, other)
        copy_objects(other, site, "*/head.json")
        expect("the refusal", "not proven to continue" in site.refusal("5", "--guess-leases"))


@options(cases={"an-earlier-segment": 0, "compacted": 4, "lost-segment": None})
def test_the_segments_do_not_continue_the_backup_of_a_clone(case):
    """The original's head has passed that backup before it is listed. Only the first revision differs."""
    values = ["ours"] + ["both"] * 9  # so that the original has more Raft entries
    with running() as (site, archiver, _), clone_of(site, archiver, archive=False) as (other, its_archiver):
        for part in values[:1], values[1:3], values[3:]:
            upload(archiver, *part)
        archiver.stop()
        with its_archiver.member.client() as client:
            for value in "copy", "both", "both":
                insist(put, client, "key", value)
            if case:
                client.call("KV/Compact", pb.CompactionRequest(revision=case, physical=True))
        its_archiver.start().wait("the first backup", lambda status: status["backup_ms"])
        back_up(its_archiver)
        copy_objects(other, site, "*/backups/*4-000002-*")
        if case is None:
            os.remove(site.files("*/segments/*")[1])
        expect("the refusal", "not proven to continue" in site.refusal())
        archiver.start()
        until("the original makes a backup", lambda: len(site.backups()) == 3)
        expect("the values", fetched_values(site), values)
        expect("the range", rehearsed(archiver)["restorable_first_revision"], len(values) + 1)


def test_an_election_during_the_backup_of_a_follower():
    with Cluster(3) as cluster, Site(cluster.start()) as site:
        leader = cluster.leader()
        uploader, writer = (site.archiver(m) for m in cluster.members if m is not leader)
        site.check(uploader.member)
        uploader.start().reach(1)
        with open(f"{site.dir}/conclavectl", "w", opener=lambda path, flags: os.open(path, flags, 0o755)) as file:
            file.write(f'#!/bin/sh\n{CTL} "$@" && : > {site.dir}/held && while [ -e {site.dir}/held ]; do /bin/sleep 0.05; done\n')
        writer.environment = {"CONCLAVE_BINDIR": site.dir}
        writer.start().reach(1)
        with uploader.member.client() as client, leader.client() as old, writer.member.client() as new:
            uploader.reach(insist(put, client, "key", "before"))
            writer.proc.send_signal(signal.SIGUSR1)
            until("the snapshot is taken", lambda: os.path.exists(f"{site.dir}/held"))
            uploader.reach(revision := insist(put, client, "key", "after"))
            target = new.call("Maintenance/Status", pb.StatusRequest(), pb.StatusResponse).header.member_id
            old.call("Maintenance/MoveLeader", pb.MoveLeaderRequest(targetID=target))
            insist(put, new, "key", "later")
        os.remove(f"{site.dir}/held")
        until("the backup", lambda: len(site.backups()) > 1)
        expect("the values", fetched_values(site, str(revision)), ["before", "after"])


def test_the_head_does_not_vouch_for_a_backup_that_the_uploader_has_not_compared():
    """The original has added a role and made a backup at the revision that its clone continues."""
    with running() as (site, archiver, client), Cluster(1, QUICK) as clones:
        archiver.reach(put(client, "key"))
        archiver.stop()
        archiver.member.freeze()
        shutil.copytree(archiver.member.data_dir, clones.members[0].data_dir)
        archiver.member.thaw()
        with Site(clones.start()) as other:
            shutil.copytree(site.location, other.location)
            upload(its_archiver := other.archiver(clones.members[0]), "copy")
            its_archiver.stop()
            insist(client.call, "Auth/RoleAdd", msg((1, "ours")))
            archiver.start()
            until("the role causes a backup", lambda: len(site.backups()) == 2)
            copy_objects(site, other, "*/backups/*2-000002-*")
            expect("the refusal", "not proven to continue" in other.refusal())


def test_a_fence_for_other_roles_causes_a_backup():
    """Both histories have the same revision and auth revision."""
    with running() as (site, archiver, client):
        member, saved = archiver.member, f"{site.dir}/saved"
        archiver.reach(put(client, "key"))
        restart(member, lambda: (member.stop(), shutil.copytree(member.data_dir, saved)))
        insist(client.call, "Auth/RoleAdd", msg((1, "abandoned")))
        until("the role causes a backup", lambda: len(site.backups()) == 2)
        archiver.stop()
        restart(member, lambda: (member.stop(), shutil.rmtree(member.data_dir), shutil.copytree(saved, member.data_dir)))
        insist(client.call, "Auth/RoleAdd", msg((1, "present")))
        for lease in range(1, 9):  # so that it has more Raft entries
            grant(client, lease, 600)
        archiver.start()
        until("the fence causes a backup", lambda: site.files("*/backups/fence-*") and len(site.backups()) == 3)
        expect("the roles", ("follows a fence" in site.fetch()["stderr"], b"present" in site.fetched(), b"abandoned" in site.fetched()), (True, True, False))


def test_clones_without_an_archive_part_before_their_next_backup():
    with running(archive=False) as (site, first, client), Cluster(1, QUICK) as clones:
        original, (clone,) = first.member, clones.members
        restart(original, lambda: (original.stop(), shutil.copytree(original.data_dir, clone.data_dir)))
        clones.start()
        second = site.archiver(clone)
        second.log_path += ".clone"
        for archiver in first, second:
            rehearsed(archiver)
        write_up_to(clones, [], 1, "copy")
        await_record(site, [second], 2)
        second.stop(signal.SIGKILL)
        insist(put, client, "key", "ours")
        parted = first.wait("the original notices it", lambda s: s["timeline"].startswith("0002") and s["backup_ms"])["timeline"]
        back_up(first)
        expect("the original's values", fetched_values(site, None, "--timeline", parted), ["ours"])


@options(cases={"archive": True, "backups": False})
def test_clocks_that_disagree_begin_no_timeline(case):
    """Their median changes with the leader, and recent revisions are then dated again."""
    with Cluster(3, QUICK) as cluster, Site(start_with_a_wrong_clock(cluster), archive=case) as site:
        site.check(cluster.members[0])
        first, second, values = site.archiver(cluster.members[0]).start(), site.archiver(cluster.members[1]), []
        timeline = first.reach(1)["timeline"]
        for writer, restarted in (first, cluster.members[:1]), (second, cluster.members):
            write_up_to(cluster, values, len(values) + 1, "same")
            await_record(site, [writer], len(values) + 1)
            writer.stop()
            antedate(site, 60000)
            cluster.settle()
            for member in restarted:
                member.crash()
            start_together(restarted)
            second.start()
            write_up_to(cluster, values, len(values) + 1, "same")
            expect("the timeline", await_record(site, [second], len(values) + 1), timeline)


def test_a_process_that_was_named_too_early_does_not_vouch():
    """A member that lags is in the head, and can get that revision from copies of the other disks."""
    with Cluster(1, QUICK) as cluster, Site(cluster.start()) as site:
        site.check(member := cluster.members[0])
        archiver, saved = site.archiver(member).start(), f"{site.dir}/saved"
        archiver.reach(1)
        member.stop()
        copy_disks(cluster, saved)
        write_up_to(cluster.start(), [], 1, "lost")
        timeline = await_record(site, [archiver], 2)
        archiver.stop()
        member.stop()
        replace_disks(cluster, saved)
        head = json.loads(read(path := f"{site.location}/{timeline}/head.json"))
        until("the error of clocks has passed", lambda: now_ms() > head["made_ms"] + 300)
        write_up_to(cluster.start(), values := [], 2, "copy")
        replace_json(path, head | {"processes": [process_of(member)]})
        archiver.start().reach(3)
        expect("the newest state", fetched_values(site), values)


def test_the_clock_of_an_absent_member_begins_no_timeline():
    with Cluster(3, QUICK) as cluster, Site(start_with_a_wrong_clock(cluster)) as site:
        first, second = site.archiver(cluster.members[0]), site.archiver(cluster.members[1])
        site.check(first.member)
        cluster.move_leader(first.member)
        first.start().reach(1)
        write_up_to(cluster, values := [], 1, "same")
        timeline = await_record(site, [first], 2)
        first.stop()
        antedate(site, 30000)
        cluster.settle()
        halt(cluster, "stop")
        start_together(cluster.members[1:])
        write_up_to(cluster, values, 2, "same")
        expect("the timeline", await_record(site, [second.start()], 3), timeline)


@options(cases={"archive": True, "backups": False})
def test_a_machine_that_is_restored_with_its_memory(case):
    """It has the writer's process, so only the time tells. A wrong clock explains only a difference that equals its error."""
    with Cluster(3, QUICK) as cluster, Site(start_with_a_wrong_clock(cluster), archive=case) as site:
        site.check(cluster.members[0])
        archiver, values = site.archiver(cluster.members[0]).start(), []
        timeline = archiver.reach(1)["timeline"]
        for by_ms, continues in (60000, True), (30000, False):
            write_up_to(cluster, values, len(values) + 1, "before")
            await_record(site, [archiver], len(values) + 1)
            archiver.stop()
            antedate(site, by_ms)
            write_up_to(cluster, values, len(values) + 1, "after")
            if not continues:  # A restart must not hide it.
                cluster.members[0].stop()
                cluster.members[0].start()
            archiver.start()
            if continues:
                expect("the timeline", await_record(site, [archiver], len(values) + 1), timeline)
        archiver.wait("it begins a timeline", lambda status: status["timeline"].startswith("0002"))


@options(cases={"archive": True, "backups": False})
def test_an_archiver_notices_a_record_that_it_has_forgotten(case):
    """It was restored with the member's memory, which has made the revision again at the same time."""
    with running(archive=case) as (site, archiver, client):
        await_record(site, [archiver], put(client, "key"))
        archiver.proc.send_signal(signal.SIGSTOP)
        twin = site.archiver(archiver.member)
        twin.state += ".twin"
        await_record(site, [twin.start()], put(client, "key"))
        twin.stop()
        archiver.proc.send_signal(signal.SIGCONT)
        archiver.wait("it begins a timeline", lambda status: status["timeline"].startswith("0002"))


@options(cases={"archive": (True, False), "backups": (False, False), "last-upload": (True, True)})
def test_a_running_member_that_receives_another_history(case):
    """A member that was away and one that is rolled back form a quorum, and send it a snapshot."""
    archive, stops = case
    with Cluster(3, [*QUICK, "--snapshot-count=10", "--snapshot-catchup-entries=5"]) as cluster, Site(cluster.start(), archive=archive) as site:
        (kept, copied, absent), saved = cluster.members, f"{site.dir}/saved"
        site.check(kept)
        archiver = site.archiver(kept).start()
        archiver.reach(1)
        cluster.settle()
        cluster.move_leader(copied)
        absent.stop()
        copied.freeze()
        shutil.copytree(copied.data_dir, saved)
        copied.thaw()
        archiver.stop()
        archiver.period_s = 120 if stops else archiver.period_s  # Steps are then rare, but rewriting the settings causes one.
        write_up_to(cluster, values := [], 1, "lost")
        archiver.start().wait("it uploads", lambda status: not stops or status["archive_revision"] == 2 or site.set())
        timeline = await_record(site, [archiver], 2)
        kept.freeze()
        copied.crash()
        shutil.rmtree(copied.data_dir)
        shutil.copytree(saved, copied.data_dir)
        start_together([copied, absent])
        cluster.move_leader(absent)
        with cluster.client(absent) as client:
            while (last := insist(put, client, "key", "copy")) < 200:
                pass
        absent.wait_log(re.compile(r"the log begins at \d{3}"))
        kept.thaw()
        if stops:
            cluster.settle()
            archiver.stop()
        else:
            archiver.wait("it begins a timeline", lambda s: s["timeline"] != timeline and s["backup_revision"] == last)
        expect("the original", fetched_values(site, None, "--timeline", timeline), values if archive else [])


@options(cases={"archive": True, "backups": False})
def test_a_member_that_has_lagged_does_not_vouch(case):
    """It was connected when the revision was recorded, and gets it from copies of the other disks, whose clocks are behind."""
    links.isolate()
    with Cluster(3) as cluster:
        (*copied, lagging), saved = cluster.members, f"{cluster.dir}/saved"
        for member in cluster.members:
            set_clock(member, 0)
        with Site(cluster.start(), archive=case) as site:
            site.check(copied[0])
            cluster.move_leader(copied[0])
            writer, other = site.archiver(copied[0]).start(), site.archiver(lagging)
            writer.reach(1)
            cluster.settle()
            halt(cluster, "freeze")
            copy_disks(cluster, saved)
            cluster.links.cut(lagging, copied)
            for member in copied:
                member.thaw()
            with copied[0].client() as client:
                timeline = await_record(site, [writer], insist(put, client, "key", "lost"))
            writer.stop()
            for member in copied:
                member.crash()
                shutil.rmtree(member.data_dir)
                shutil.copytree(f"{saved}/{member.name}", member.data_dir)
                set_clock(member, -3)
            start_together(copied)
            with cluster.client(*copied) as client:
                values = ["copy"] * (insist(put, client, "key", "copy") - 1)
            cluster.move_leader(copied[1])
            lagging.thaw()
            until("it has given up the sockets that hold the lost entry", lambda: not subprocess.run(
                ["ip", "netns", "exec", lagging.host.name, "ss", "-Htn", "state", "established", "dst", copied[1].host.ip],
                capture_output=True, check=True).stdout, 60)
            cluster.links.reconnect(lagging, copied[1])
            other.start().wait("it begins a timeline", lambda s: s["timeline"] not in ("", timeline) and s["backup_ms"])
            expect("the newest state", fetched_values(site), values)


@options(cases={"archive": True, "backups": False})
def test_followers_continue_after_an_outage_without_the_writer(case):
    with Cluster(3, QUICK) as cluster, Site(cluster.start(), archive=case) as site:
        first, second = site.archiver(cluster.members[0]), site.archiver(cluster.members[1])
        site.check(first.member)
        cluster.move_leader(first.member)
        first.start().reach(1)
        write_up_to(cluster, values := [], 1, "same")
        timeline = await_record(site, [first], 2)
        first.stop()
        cluster.settle()
        halt(cluster, "crash")
        start_together(cluster.members[1:])
        write_up_to(cluster, values, 2, "same")
        expect("the timeline", await_record(site, [second.start()], 3), timeline)


def test_an_uploader_that_hands_over_and_stays_away():
    """Its last upload has entries of a leader that it has not observed."""
    with Cluster(3, QUICK) as cluster, Site(cluster.start()) as site:
        first, second = site.archiver(cluster.members[0]), site.archiver(cluster.members[1])
        site.check(first.member)
        cluster.move_leader(first.member)
        first.start().reach(1)
        first.stop()
        first.period_s = 120  # Steps are rare, but rewriting the settings causes one.
        write_up_to(cluster, values := [], 1, "same")
        timeline = first.start().wait("it uploads", lambda status: status["archive_revision"] == 2 or site.set())["timeline"]
        cluster.move_leader(second.member)
        write_up_to(cluster, values, 2, "same")
        cluster.settle()
        first.stop()
        first.member.stop()
        write_up_to(cluster, values, 3, "same")
        expect("the timeline", second.start().reach(4)["timeline"], timeline)


def test_a_member_that_has_returned_alone_names_its_former_leader():
    with Cluster(3, QUICK) as cluster, Site(cluster.start()) as site:
        alone, leader = site.archiver(cluster.members[0]), site.archiver(cluster.members[1])
        site.check(alone.member)
        cluster.move_leader(leader.member)
        timeline = alone.start().reach(1)["timeline"]
        alone.stop()
        write_up_to(cluster, values := [], 1, "same")
        cluster.settle()
        halt(cluster, "stop")
        alone.member.launch()
        alone.start().reach(2)
        alone.stop()
        alone.member.stop()
        start_together(cluster.members[1:])
        write_up_to(cluster, values, 2, "same")
        expect("the timeline", leader.start().reach(3)["timeline"], timeline)


def test_a_later_backup_does_not_vouch_for_the_head():
    with running() as (site, archiver, client):
        archiver.reach(put(client, "key", "lost"))
        archiver.stop()
        site.set(archive=False)
        revision = put(client, "key", "copy")
        archiver.start().proc.send_signal(signal.SIGUSR1)
        until("a backup has it", lambda: site.backups()[-1]["revision"] == revision)
        archiver.stop()
        for path in site.files("*/witness.json"):
            os.remove(path)
        antedate(site, 30000)
        site.set(archive=True)
        archiver.start().reach(put(client, "key", "more"))
        head = json.loads(read(site.files("*/head.json")[0]))
        expect("the gap", (head["gap_first"], head["gap_last"]), (revision, revision))


def search_crashes(rng, size, archive):
    """The watch survives the crash of a raftd, so the archiver can get the writes of one that it has never seen."""
    with Cluster(size, QUICK) as cluster, Site(cluster.start(), archive=archive) as site:
        site.check(cluster.members[0])
        archivers, values = [site.archiver(m) for m in cluster.members], []
        for archiver in archivers:
            archiver.period_s = 1
            archiver.start()
        timeline = archivers[0].reach(1)["timeline"]
        for i in range(4):
            for _ in range(rng.randint(1, 2)):
                role = "raftd" if i % 2 == 0 else rng.choice(["raftd", "stored", "gatewayd"])
                for member in rng.sample(cluster.members, rng.choice([1, size])):
                    until(f"{member} has a {role}", lambda m=member, r=role: m.pid(r))
                    member.kill(role)
                write_up_to(cluster, values, len(values) + rng.randint(1, 30), f"v{i}")
            if rng.random() < 0.3:
                halt(cluster, "crash")
                cluster.start()
            if rng.random() < 0.5 or i == 3:
                write_up_to(cluster, values, len(values) + 1, "last")
                expect("the timeline", await_record(site, archivers, len(values) + 1), timeline)
        expect("the fences", site.files("*/fence-*"), [])
        found = fetched_values(site)
        expect("the values", found, values if archive else values[:len(found)])


@options(seeds=[1], long_seeds=range(2, 12))
def test_search_with_crashes_of_daemons(seed):
    for size, archive in (1, True), (3, True), (1, False):
        search_crashes(random.Random(seed), size, archive)


def test_a_crash_loop_begins_no_timeline():
    with running() as (site, archiver, client):
        timeline = archiver.reach(put(client, "key"))["timeline"]
        archiver.stop()
        for _ in range(36):
            restart(archiver.member, archiver.member.crash)
        expect("the timeline", archiver.start().reach(insist(put, client, "key"))["timeline"], timeline)


def test_an_idle_uploader_names_a_member_with_its_enrollment():
    with Cluster(1, QUICK) as cluster, Site(cluster.start()) as site:
        (old,) = cluster.members
        old.own_way = cluster.way()
        site.check(old)
        write_up_to(cluster, [], 1, "idle")
        first = site.archiver(old).start()
        timeline = await_record(site, [first], 2)
        new = cluster.add_member()
        new.start()
        until("the new member is enrolled", lambda: len(site.files("timelines/*/*")) == 2)
        first.stop()
        cluster.move_leader(new)
        cluster.remove_member(old)
        old.crash()
        with new.client() as client:
            expect("the timeline", site.archiver(new).start().reach(insist(put, client, "key"))["timeline"], timeline)


def test_a_member_that_has_joined_an_idle_cluster_continues():
    """No record names it, and its leader has restarted since."""
    with Cluster(1, QUICK) as cluster, Site(cluster.start(), archive=False) as site:
        (old,) = cluster.members
        old.own_way = cluster.way()
        site.check(old)
        write_up_to(cluster, [], 1, "idle")
        first = site.archiver(old).start()
        timeline = first.reach(2)["timeline"]
        new = cluster.add_member()
        new.start()
        until("the new member is enrolled", lambda: len(site.files("timelines/*/*")) == 2)
        first.stop()
        cluster.settle()
        halt(cluster, "crash")
        cluster.start()
        second = site.archiver(new).start()
        before = second.reach(2)["backup_ms"]
        second.proc.send_signal(signal.SIGUSR1)
        expect("its backup's timeline", second.wait("a backup", lambda s: s["backup_ms"] not in (0, before))["timeline"], timeline)
