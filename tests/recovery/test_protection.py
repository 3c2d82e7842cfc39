"""Off-host backups never end silently, and status, doctor and console show what was rehearsed."""

import json
import shutil
import subprocess
import time
from pathlib import Path
from typing import Any

from tests.lib import Cluster, expect, expect_in, throughout, until
from tests.lib.cluster import Member
from tests.parity.agreement import DEACTIVATE, OBSTACLE, snapshot, vote
from tests.recovery.revision_times import set_clock
from tests.recovery.test_admin import Host, host

EXPECTED = "conclave_offsite_expected"
STOPPED = "off-host backups have stopped: resume them with `conclave backup --to LOCATION`, or run `conclave backup --off`"
INFERRED, OFF, ON = 1, 2, 3  # lib/proto/offsite_mark.h
NOON_MS = 1_700_049_600_000  # 2023-11-15 12:00:00 UTC


def write_status(path: Path, now_ms: int, **changes: object) -> None:
    path.write_text(json.dumps({
        "updated_ms": int(time.time() * 1000), "interval_s": 3600, "backup_ms": now_ms, "location": "/mnt/a", "timeline": "0012-a-0",
        "rehearsed_ms": now_ms, "restorable_first_revision": 5, "restorable_last_revision": 90,
        "restorable_first_ms": NOON_MS + 1, "restorable_last_ms": NOON_MS + 9999} | changes))


def give_status_files(cluster: Cluster) -> list[Path]:
    for member in cluster.members:
        member.flags += ["--offsite-status", f"{member.dir}/status.json"]
    return [Path(member.dir, "status.json") for member in cluster.members]


def console(member: Member) -> dict[str, Any]:
    return json.loads(member.http("/conclave/status")[1])


def await_problems(member: Member, *problems: str) -> None:
    until(lambda: f"{problems} in {console(member)}", lambda: console(member)["problems"] == list(problems), despite=ValueError)


def await_mark(cluster: Cluster, value: int) -> None:
    until(f"all members have the mark {value}", lambda: all(member.metric(EXPECTED) == value for member in cluster.members))


def lose_settings(h: Host) -> None:
    subprocess.run([h.root / "bin/systemctl", "stop"], env=h.env, check=True)
    h.settings_file.unlink()
    h.status_file.unlink()


def test_restored_cluster_is_degraded_until_backups_run_or_are_switched_off() -> None:
    with host() as h:
        def problems_after_restore(source: object) -> list[str]:
            h.member.stop()
            h.run("restore", source)
            h.cluster.start()
            return h.json("status", "--timeout=30s")["problems"]

        place = h.root / "place"
        early = shutil.move(snapshot(h.member), h.root / "early")
        h.run("backup", "--no-encryption", "--to", place)
        late = shutil.move(snapshot(h.member), h.root / "late")
        vote(h.member, DEACTIVATE, OBSTACLE, OFF)  # The next backup lacks the mark, like one of 0.3.0.
        subprocess.run([h.root / "bin/systemctl", "kill"], env=h.env, check=True)
        until("a second backup", lambda: len(list(place.glob("*/backups/0*.json"))) > 1)
        settings = h.settings_file.read_text()
        lose_settings(h)
        expect("a file from before the backups", problems_after_restore(early), [])
        h.settings_file.write_text(settings)
        expect_in(STOPPED, problems_after_restore(early))
        h.settings_file.unlink()
        for source in (late, max(place.glob("*/backups/*.db.zst")), place):
            expect(f"the problems after a restore of {source}", problems_after_restore(source), [STOPPED])
        expect_in("Off-host:     off\n", h.run("status", "--timeout=30s", status=1))
        check = h.json("doctor", "--sample=0", "--timeout=30s")["checks"]["offsite"]
        expect("the doctor", (check["status"], check["text"]), ("warning", STOPPED))
        expect_in("the cluster expects off-host backups", h.run("backup"))

        h.run("backup", "--no-encryption", "--to", h.root / "other")
        await_problems(h.member)
        lose_settings(h)
        await_problems(h.member, STOPPED)
        h.run("backup", "--off")
        expect("a warning after --off", "expects" in h.run("backup"), False)
        await_problems(h.member)
        expect("a file from after --off", problems_after_restore(snapshot(h.member)), [])


def test_mark_outlives_the_member_with_the_settings() -> None:
    with Cluster(2, ["--strict-reconfig-check=false"]) as cluster:
        (first, second), files = cluster.members, give_status_files(cluster)
        cluster.start()
        write_status(files[0], int(time.time() * 1000))
        await_problems(second, "off-host backups do not run on n2: run `conclave backup --to LOCATION` there")
        first.stop()  # No command has set the mark, as after an upgrade.
        first.start()
        throughout("no mark while the service names no cluster", lambda: first.metric(EXPECTED) == 0, 2.5)
        write_status(files[0], int(time.time() * 1000), cluster_id=f"{first.status().header.cluster_id:x}")
        await_mark(cluster, 1)
        first.stop()
        second.crash()
        cluster.others.append(cluster.members.pop(0))
        second.flags.append("--force-new-cluster")
        second.start()
        third = cluster.add_member()
        third.start()
        await_mark(cluster, 1)
        await_problems(third, STOPPED)
        expect("what clients see", (third.status().header.revision, third.http("/health")[0]), (1, 200))
        for number, value in ((OFF, 0), (INFERRED, 0), (2**64 - 1, 0), (ON, 1), (0, 1), (4, 1)):
            vote(third, DEACTIVATE, OBSTACLE, number)
            await_mark(cluster, value)


def test_reports_of_the_members_are_combined() -> None:
    with Cluster(2) as cluster:
        member, files = cluster.members[0], give_status_files(cluster)
        cluster.start()
        now_ms = int(time.time() * 1000)

        def await_range(wanted: list[int], phrase: str) -> None:
            def matches() -> bool:
                status = console(member)
                found = [value for name, value in sorted(status["offsite"].get("restorable", {}).items()) if "revision" in name]
                return (found, [phrase in problem for problem in status["problems"]]) == (wanted, [True] * bool(phrase))
            until(lambda: f"{wanted} and {phrase!r} in {console(member)}", matches, despite=(KeyError, ValueError))

        for order in (files, files[::-1]):
            for changes, wanted, phrase in (
                    ({"rehearsed_ms": now_ms + 1, "restorable_last_revision": 99}, [5, 99], ""),
                    ({"rehearsed_ms": now_ms - 1, "restorable_last_revision": 6, "is_broken": True}, [5, 90], ""),
                    ({"rehearsed_ms": now_ms + 3600000, "restorable_last_revision": 6}, [5, 90], ""),
                    ({"restorable_first_revision": 7, "restorable_last_revision": 99}, [7, 90], ""),
                    ({"restorable_first_revision": 0, "restorable_last_revision": 0}, [], "is known to be restorable"),
                    ({"location": "/mnt/b"}, [5, 90], "different locations")):
                write_status(order[0], now_ms)
                write_status(order[1], now_ms, **changes)
                await_range(wanted, phrase)


def test_a_slow_clock_hides_no_new_rehearsal() -> None:
    with Cluster(2) as cluster:
        member, files = cluster.members[0], give_status_files(cluster)
        set_clock(member, -600)
        cluster.start()
        now_ms = int(time.time() * 1000)
        write_status(files[0], now_ms - 700000)
        write_status(files[1], now_ms, restorable_last_revision=6)
        until("the new one counts", lambda: console(member)["offsite"]["restorable"]["last_revision"] == 6, despite=(KeyError, ValueError))


def test_status_and_doctor_show_the_rehearsal() -> None:
    with host() as h:
        now_ms = int(time.time() * 1000)
        for changes, status, grade, phrase in (
                ({}, 0, "ok", "2023-11-15 12:00:01 UTC to 2023-11-15 12:00:09 UTC"),
                ({"restorable_last_ms": NOON_MS + 20}, 0, "ok", "2023-11-15 12:00:00.001 UTC to 2023-11-15 12:00:00.020 UTC"),
                ({"damage_ms": now_ms - 25 * 3600_000}, 0, "ok", "`conclave backup --verify --identity FILE`"),
                ({"damage_ms": now_ms}, 0, "warning", "revisions 5 to 90 of timeline 12"),
                ({"trial_ms": NOON_MS, "trial_revision": 44}, 0, "ok", "trial restore of revision 44"),
                ({"is_broken": True}, 1, "warning", "newest state, only revisions 5 to 90"),
                ({"rival": "0013-b-0"}, 1, "warning", "another cluster writes timeline 13"),
                ({"rehearsed_ms": now_ms - 1801_000}, 1, "warning", "has been rehearsed for 3"),
                ({"backup_ms": now_ms + 364 * 86400_000}, 1, "warning", "h in the future"),
                ({"rehearsed_ms": 0}, 1, "warning", "has been rehearsed yet"),
                ({"timeline": ""}, 0, "ok", "")):
            write_status(h.status_file, now_ms, **changes)
            screen, checks = h.run("status", "--timeout=30s", status=status), h.json("doctor", "--sample=0", "--timeout=30s")["checks"]
            expect_in(phrase, screen)
            expect_in(phrase, json.dumps(checks))
            expect(f"the grade for {changes}", checks["offsite"]["status"], grade)
        expect("a range of 0.3.0", ("Restorable" in screen, "restorable" in checks), (False, False))


def test_status_says_why_there_is_no_backup() -> None:
    with host() as h:
        for changes, cause in (({"failing_since_ms": NOON_MS, "error": "the bucket is full"}, ": the bucket is full\n"),
                               ({"failing_since_ms": NOON_MS}, ": see the journal of conclave-archive there\n"),
                               ({"damage": "an object is missing"}, " an object is missing\n")):
            write_status(h.status_file, 0, timeline="0001-1-0", **changes)
            expect_in(cause, h.run("status", "--timeout=30s", status=1).partition("Off-host:     no backup yet\n")[2])
        write_status(h.status_file, 0, timeline="", failing_since_ms=NOON_MS, error="the bucket is down")
        expect_in("Off-host:     unknown\n", h.run("status", "--timeout=30s", status=1))
