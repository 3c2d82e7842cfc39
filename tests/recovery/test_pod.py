"""The commands and containers of the chart's pod, on plain processes. Pod.exec also checks every output for advice of hosts."""

import os
import re
import shutil
import time
from pathlib import Path

from tests.lib import expect, options, until
from tests.lib.bucket import Bucket
from tests.lib.ports import free_port
from tests.lib.times import in_seconds
from tests.recovery.archiving import new_key
from tests.recovery.pods import Release, Sidecar


def says(text, *wanted):
    for phrase in wanted:
        expect(f"'{phrase}' is in: {text}", phrase in text)


def pass_time(bucket, seconds, restored=None):
    """Backdates the bucket's objects, and the fetch of a restored pod."""
    for key in bucket.keys():
        bucket.modified[key] -= seconds
    if restored is not None:
        note = Path(f"{restored.snapshot}.origin")
        os.utime(note, (note.stat().st_mtime - seconds,) * 2)


def test_commands_of_hosts_are_refused():
    with Release(1) as release:
        pod = release.members[0]
        for words in (["init"], ["join", "TOKEN"], ["adopt"], ["setup", "a"], ["leave"], ["token", "create"], ["secure"]):
            says(pod.exec(*words, status=1), "is for hosts", "Helm values")
        says(pod.exec("restore", "file.db", status=1), "restore.location")
        says(pod.exec("rescue", "--yes", container="archive", status=1), "kubectl exec POD -- conclave rescue")
        says(pod.exec("clean", container="archive", status=1), "kubectl exec POD -- conclave clean")
        says(pod.exec("reset", status=2), "--data-dir is missing")
        says(pod.exec("clean"), "Nothing is set aside")
        says(pod.exec("rescue", "--yes", status=1), "no member's data")
        says(pod.exec("backup", "--to", "/mnt/backups", status=1), "backup.location")
        says(pod.exec("backup", "--now", status=1), "backup.enabled")
        says(pod.exec("backup", "--serve", status=2), "container archive")
        expect("what they have left in the volume", list(Path(pod.data_dir).iterdir()), [])


def test_status_and_doctor_in_every_state():
    with Release(3) as release:
        first, second, third = release.members
        first.launch()
        until("the admin socket exists", first.socket.exists)
        says(first.wait_output("waits", "status"), "kubectl logs")
        expect("the exit status while it waits", first.exit_status, 2)
        says(first.exec("doctor", status=2), "waits to join", "bootstrap-until")
        second.launch()
        third.launch()
        first.wait_voters(3)
        says(second.wait_output(": healthy", "status"), "3 of 3 available")
        says(second.wait_output("(?s)ok +quorum.*ok +members.*ok +open.*ok +config", "doctor"), "backup.enabled")
        third.stop()
        first.wait_output("kubectl delete pvc", "doctor")
        second.stop()
        first.wait_output("no quorum", "status")
        said = first.wait_output("(?s)FAILED: quorum.*kubectl get pods", "doctor")
        expect("it advises no deletion without a quorum", "delete pvc" not in said)
        release.members.remove(third)
        release.configure(in_seconds(-1))
        release.members.append(third)
        said = first.wait_output("set the Helm value replicas back", "doctor")
        expect("it advises no deletion", "delete pvc" not in said)


def test_rescue_acts_once_and_again():
    with Release(3) as release:
        first, second, third = release.install()
        says(first.wait_output("has a quorum", "rescue", "--yes"), "kubectl delete pvc")
        keys, incarnations = [], {first.incarnation()}
        for key in "a", "b":
            keys.append(key)
            seen = first.put(key)
            if key == "b":  # Its holder may have been deposed at the lost members, so the key must go.
                lease = first.ctl("lease", "grant", "3600")["ID"]
                expect("a lock is taken", first.ctl("put", f"lock/{lease:x}", "", f"--lease={lease:x}"))
            second.lose_volume()
            third.lose_volume()
            says(first.wait_output("refuses connections", "rescue", "--yes"), "--expel")
            second.launch()
            third.launch()
            says(first.wait_output("add --yes", "rescue"), "store-1: has no data")
            first.wait_output("store-2: down: it has no data", "status")
            request = Path(first.data_dir, "rescue-requested")
            expect("a refusal leaves no request", not request.exists())
            first.wait_output("restarts now", "rescue", "--yes")
            expect("the exit status", first.exit_status, 0)
            first.restart_after_exit()
            first.wait_voters(3)
            until("the request is gone", lambda path=request: not path.exists())
            expect("the keys", third.keys(), keys)
            expect("the revision leaves room for lost writes", third.put(key) > seen + 1000000)
            expect("the old revision is compacted", third.ctl("get", key, f"--rev={seen}"), None)
            incarnations.add(first.incarnation())
        expect("the number of incarnations", len(incarnations), 3)


def test_rescue_refuses_the_older_survivor():
    with Release(3) as release:
        first, second, third = release.install()
        first.stop()
        second.put("newer")
        third.lose_volume()
        second.wait_output("no quorum", "status")
        second.stop()
        # Each then dials the other in vain, while commands still reach the client ports.
        second.environment["CONCLAVE_LISTEN_PEER_URLS"] = third.peer_url
        first.environment["CONCLAVE_LISTEN_PEER_URLS"] = f"https://127.0.0.1:{third.client_port}"
        first.launch()
        second.launch()
        first.wait_output("store-1 has the newest data", "rescue")
        says(first.exec("rescue", "--yes", status=1), "store-1")
        expect("no request is left", not Path(first.data_dir, "rescue-requested").exists())


def test_expelled_member_is_told_how_to_return():
    with Release(2) as release:
        first, second = release.install()
        first.put("a")
        second.stop()
        first.wait_output("restarts now", "rescue", "--yes", "--expel", second.name)
        first.restart_after_exit()
        first.put("b")
        second.launch()
        second.wait_log("kubectl delete pvc", second.start_mark(), timeout_s=120)
        second.proc.wait(90)
        says(second.exec("status", status=None), "its data differs")
        says(first.wait_output("store-1 is listed, but is not a member", "status"), ": degraded")
        first.wait_output(r"not a member\s*-> A listed pod", "doctor")
        second.lose_volume()
        second.launch()
        expect("the keys", second.keys(), ["a", "b"])
        first.wait_output(": healthy", "status")


def request_for(pod, valid_s):
    identity = Path(pod.data_dir, "member/identity").read_text(encoding="utf-8")
    return re.search("member=.*\nincarnation=.*\n", identity)[0] + f"until={int(time.time()) + valid_s}\n"


def start_with_request(pod, text):
    """Returns the incarnation in which the member then serves."""
    request = Path(pod.data_dir, "rescue-requested")
    pod.stop()
    request.write_text(text, encoding="utf-8")
    pod.launch()
    expect("the keys", pod.keys(), ["a"])
    until("the request is gone", lambda: not request.exists())
    return pod.incarnation()


def test_rescue_request_survives_crashes():
    """The files are those that a crash leaves before and after raftd has acted."""
    with Release(1) as release:
        pod, = release.install()
        pod.put("a")
        old, request = pod.incarnation(), request_for(pod, 360)
        new = start_with_request(pod, request)
        expect("a request that is due acts", new != old)
        expect("the incarnation after a spent request", start_with_request(pod, request), new)


def test_rescue_request_expires():
    with Release(1) as release:
        pod, = release.install()
        pod.put("a")
        old = pod.incarnation()
        expect("the incarnation after a request without a deadline", start_with_request(pod, ""), old)
        for valid_s in -1, 86400:  # The second is what a clock finds that was set back.
            expect(f"the incarnation with {valid_s} s left", start_with_request(pod, request_for(pod, valid_s)), old)
            pod.wait_log("rescue has expired", pod.start_mark())


def test_rescue_of_a_member_that_does_not_start():
    """The commands run in a copy of the pod, which has another name."""
    with Release(1) as release:
        pod, = release.install()
        pod.put("a")
        pod.stop()
        shutil.rmtree(f"{pod.data_dir}/member/wal")
        pod.launch()
        pod.proc.wait(90)
        pod.wait_log("kubernetes.md#a-member-that-does-not-start", pod.start_mark())
        copy = {"CONCLAVE_NAME": "helper"}
        says(pod.exec("rescue", "--yes", f"--name={pod.name}", variables=copy), "within six minutes")
        pod.launch()
        expect("the keys", pod.keys(), ["a"])


def test_repeated_rescue_forces_once():
    with Release(1) as release:
        pod, = release.install()
        pod.put("a")
        pod.stop()
        path, old = Path(pod.data_dir, "rescue-requested"), pod.incarnation()
        pod.exec("rescue", "--yes")
        request = path.read_text(encoding="utf-8")
        says(request, f"incarnation={old}\n", "until=")
        expect("the request acts", start_with_request(pod, request) != old)
        # A slow forced start has this file and the new incarnation, and does not respond yet.
        pod.stop()
        path.write_text(request, encoding="utf-8")
        says(pod.exec("rescue", "--yes", status=1), "already being rescued")
        expect("the request", path.read_text(encoding="utf-8"), request)


def test_sidecar_refuses_directories_of_the_pod():
    with Release(1) as release:
        pod, = release.install()
        root, link = pod.root.resolve() / "archive-root", pod.root / "link"
        link.symlink_to(root)
        names = "tmp", "var/tmp/x", "run/conclave/x", "dev/shm/x", "restore", "var/lib/conclave_archive/x"
        for location in *(root / name for name in names), link / "var/tmp/x":
            pod.remove_sidecar()
            (root / "var/lib/conclave_trust").mkdir(parents=True)
            pod.sidecar = Sidecar(pod, [f"--to={location}"], {"CONCLAVE_ROOT": str(root)})
            pod.sidecar.wait_log("is deleted with the pod")
            expect(f"{location} is not made", not location.exists())
        pod.run_sidecar(f"--to={root}/restored")
        pod.sidecar.wait_log("the uploads begin")


def test_restored_copy_leaves_a_live_location_alone():
    with Bucket() as bucket, Release(1) as old, Release(1, restores=True) as new:
        aws, to, (source,), (copy,) = bucket.environment(), f"--to={bucket.url()}", old.install(), new.members

        def restore():
            return copy.exec("restore", bucket.url(), container="restore", variables=aws)

        def refusal(wanted):
            objects = bucket.keys()
            copy.run_sidecar(to, variables=aws)
            status = copy.wait_output(f"(?s): degraded.*{wanted}", "status")
            says(copy.exec("backup", "--verify", container="archive", status=1), "do not run in this pod", wanted)
            expect("the bucket's objects", bucket.keys(), objects)
            return re.search("backup.continue to ([0-9a-f]+)", status)[1]

        def back_up(key):
            source.put(key)
            source.run_sidecar(to, variables=aws)
            source.sidecar.wait_log("the uploads begin")
            source.exec("backup", "--now", container="archive")
            source.remove_sidecar()
        back_up("a")
        pass_time(bucket, 60)
        for _ in range(2):  # The init container may run again before the member.
            says(restore(), "will start from")
        new.install()
        expect("the fetched file is gone", not copy.snapshot.exists())
        copy.stop()
        says(restore(), "this member has data")
        copy.launch()
        expect("the keys after a restart of the pod's containers", copy.keys(), ["a"])
        refusal("may still run")
        pass_time(bucket, 60, copy)
        back_up("b")
        pass_time(bucket, 3600, copy)
        cluster_id = refusal("has written to")
        copy.run_sidecar(to, f"--continue={cluster_id}", variables=aws)
        copy.wait_output("of timeline 2", "status")


def test_sidecar_reports_wrong_settings():
    with Release(1) as release, Bucket(port=free_port()) as bucket:
        pod, = release.install()
        to, aws = f"--to={bucket.url()}", bucket.environment()
        for flags, variables, wanted in (
                (["--to="], aws, "backup.location is empty"),
                ([to, "--encrypt-to="], aws, "backup.encryptTo takes a public key"),
                ([to, "--interval=soon"], aws, "must be a duration"),
                ([to], aws | {"AWS_ACCESS_KEY_ID": "", "AWS_SECRET_ACCESS_KEY": ""}, "needs credentials"),
                ([to], aws | {"AWS_SECRET_ACCESS_KEY": "wrong"}, "SignatureDoesNotMatch")):
            pod.run_sidecar(*flags, variables=variables)
            pod.sidecar.wait_log(wanted)
            pod.wait_output(f"(?s): degraded.*{wanted}", "status")
            pod.wait_output(wanted, "backup", "--now", container="archive")
            expect("the exit status of --now", pod.exit_status, 1)
        expect("the bucket's objects", bucket.keys(), [])
        bucket.down()
        pod.run_sidecar(to, variables=aws)
        pod.sidecar.wait_log("are tried again")
        bucket.up()
        pod.wait_output("Off-host: +backup of", "status")


def test_replaced_pod_reports_deleted_backups():
    with Release(1) as release, Bucket(port=free_port()) as bucket:
        pod, = release.install()
        to, aws = f"--to={bucket.url()}", bucket.environment()
        pod.run_sidecar(to, variables=aws)
        pod.wait_output("Last backup: +revision", "backup", container="archive")
        pod.remove_sidecar()
        bucket.objects.clear()
        pod.run_sidecar(to, variables=aws | {"AWS_SECRET_ACCESS_KEY": "wrong"})
        pod.sidecar.wait_log("SignatureDoesNotMatch")
        pod.run_sidecar(to, variables=aws)
        pod.wait_output("Damage: .*backups have vanished", "backup", container="archive")


@options(timeout_s=600)
def test_new_release_starts_from_the_bucket():
    with Bucket(port=free_port()) as bucket, Release(1) as old, Release(3, restores=True) as new, Release(1) as unrelated:
        aws, identity = bucket.environment(), Path(old.dir, "backup.key")
        flags = [f"--to={bucket.url()}", f"--encrypt-to={new_key(identity)}"]
        pod, = old.install()
        pod.run_sidecar(*flags, variables=aws)
        pod.wait_output("Off-host: +backup of", "status")
        wanted = pod.put("kept")
        last = pod.put("mistake")
        says(pod.exec("backup", status=1), "-c archive")
        says(pod.exec("backup", "--off", status=1), "backup.enabled")
        pod.wait_output(f'"archive_revision":{last}', "backup", "-w", "json", container="archive")
        says(pod.exec("backup", "--now", container="archive"), f"Last backup:  revision {last}")
        verify = "backup", "--verify", "--identity", "-"
        says(pod.exec(*verify, container="archive", status=2), "needs -i")
        says(pod.exec(*verify, container="archive", stdin=identity.read_text(encoding="utf-8")), "has succeeded")
        pod.remove_sidecar()
        pod.wait_output("off-host backups have stopped", "status")
        pod.wait_output("Off-host backups are off", "backup", "--off")
        pod.wait_output(": healthy", "status")
        pod.stop()

        def restore(member, *words, status=0):
            return member.exec("restore", bucket.url() + "/", f"--to={wanted}", *words, container="restore", variables=aws, status=status)
        first, second, third = new.members
        says(restore(second), "only the first member")
        new.configure(in_seconds(-1))
        says(restore(first), "bootstrap-until has passed")
        new.configure(in_seconds(3600))
        says(restore(first, status=1), "nothing was restored")
        expect("a failed fetch leaves no file", not first.snapshot.exists())
        for member in second, third:
            member.launch()
        second.wait_log("store-2 has no data", timeout_s=120)
        says(restore(first, f"--identity={identity}"), f"will start from revision {wanted}")
        first.launch()
        for member in new.members:
            member.wait_voters(3)
        expect("the restored keys", second.keys(), ["kept"])
        expect("the revision is above the archive's", second.put("kept") > last + 1)
        second.run_sidecar(*flags, variables=aws)
        second.sidecar.wait_log("The first pod reports whether the backups begin")
        pass_time(bucket, 1200)
        for member in new.members:
            member.run_sidecar(*flags, variables=aws)
        for member in new.members:
            member.sidecar.wait_log("the uploads begin", timeout_s=120)
        second.wait_output(r"(?s): healthy.*of timeline 2", "status")
        first.run_sidecar(*flags, variables=aws)  # The cluster's own writes do not count against the note.
        first.sidecar.wait_log("the uploads begin", timeout_s=120)

        pod, = unrelated.install()
        pod.run_sidecar(*flags, variables=aws)
        says(pod.wait_output("backups of another cluster", "status"), "backup.continue")
        says(pod.exec(*verify, container="archive", stdin=identity.read_text(encoding="utf-8"), status=1), "another cluster")

        bucket.down()
        says(restore(first), "this member has data")
        expect("the plain copy is gone", not first.snapshot.exists())
        first.lose_volume()
        bucket.up()
        first.wait_output("the cluster runs", "restore", bucket.url(), container="restore", variables=aws)
        expect("the exit status of the init container", first.exit_status, 0)
        second.lose_volume()
        second.launch()
        # Without a quorum, a failed fetch would keep the pod from waiting for the rescue.
        first.wait_output("another member has data", "restore", bucket.url(), container="restore", variables=aws)
        expect("the exit status without a quorum", first.exit_status, 0)
