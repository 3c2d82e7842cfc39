"""What a container does to a member: a read-only root, process 1, and the volumes of the image."""

import os
import pathlib
import select
import shutil
import signal
import socket
import subprocess
import tempfile

from tests.lib import TOP, Failure, Skip, expect, options, until
from tests.lib.harness import Cluster, Target
from tests.lib.ports import free_port
from tests.lib.processes import processes

# Leaves only the working directory writable, and /dev/shm if $1 is "rw".
READ_ONLY = """mount --bind "$PWD" "$PWD"; mount --rbind /tmp /tmp; mount -o remount,bind,ro /tmp; cd "$PWD"
               mount -t tmpfs -o "$1" none /dev/shm; shift; exec env -u XDG_RUNTIME_DIR -u RUNTIME_DIRECTORY "$@" """


def need_user_namespaces():
    trial = subprocess.run(["unshare", "--map-root-user", "--mount", "true"], capture_output=True, text=True, check=False)
    if trial.returncode != 0:
        raise Skip(f"this machine allows no user namespaces: {trial.stderr.strip()}")


def read_only(shm, args):
    return ["unshare", "--map-root-user", "--mount", "sh", "-ec", READ_ONLY, "sh", shm, *args]


@options(not_on_etcd="etcd has no run directory")
def test_container_read_only_root(target):
    need_user_namespaces()
    with Cluster(target, 1) as cluster, Cluster(target, 1) as proxies:
        m, p = cluster.members[0], proxies.members[0]
        args, data = [*m.args(), "--data-dir=data"], pathlib.Path(m.data_dir)
        m.args = lambda: read_only("rw", args)
        p.args = lambda: read_only("rw", ["env", "--chdir=/proc", target.program, "grpc-proxy", "start",
                                          "--endpoints", m.address, "--listen-addr", p.address])
        cluster.start()
        proxies.start()
        with p.client() as c:
            c.put("key", "value")
        expect(m.log, not list(data.glob("conclave-run-*")))
        proxies.stop()
        m.stop()

        m.args = lambda: read_only("ro", args)
        cluster.start()
        m.kill_and_recover("supervisor")
        expect(m.log, len(m.contents()[0]) == 1 and len(list(data.glob("conclave-run-*"))) == 1)
        m.stop()
        expect(m.log, not list(data.glob("conclave-run-*")) and "invalid file" not in m.log())

        args.append(f"--data-dir={m.dir}/{'long' * 20}")
        m.launch()
        expect(m.log, m.proc.wait(30) == 1 and "in /dev/shm: Read-only file system;" in m.log())
        args.append("--runtime-dir=.")  # as the message advises
        cluster.start().stop()
    return "in /dev/shm, in the data directory, and nowhere"


@options(namespaces=True, not_on_etcd="this is about Conclave's phases")
def test_container_signals_to_process_1(target):
    with Cluster(target, 1) as cluster:
        m, top = cluster.members[0], pathlib.Path(cluster.dir)
        (top / "resolv.conf").write_text("nameserver 127.0.0.1\noptions timeout:30\n")
        subprocess.run(["mount", "--bind", top / "resolv.conf", "/etc/resolv.conf"], check=True)
        # A real migration is over before the test can send its signal.
        libexec = shutil.copytree(pathlib.Path(target.program).parent.parent / "libexec/conclave", top / "libexec",
                                  copy_function=os.symlink)
        (libexec / "conclave-restore").unlink()
        (libexec / "conclave-restore").write_text("#!/bin/sh\necho migrating >&2\nexec sleep 600\n")
        (libexec / "conclave-restore").chmod(0o755)
        with Cluster(Target("etcd"), 1).start() as etcd:
            etcd.stop()
            shutil.copytree(etcd.members[0].data_dir, top / "etcd")

        def member(*flags):
            return [*base, f"--data-dir={top}/{free_port()}", *flags]

        base, one = m.args()[:-2], m.args()[-2:]
        phases = [
            (member("--discovery=http://127.0.0.1:2379/v2/keys/token"), None, 0),
            (member("--discovery-srv=example.org"), None, 0),
            (member(f"--initial-cluster={m.name}=http://own.example.org:{m.peer_port}"), None, 0),
            (member(f"--initial-cluster={one[1]},other=http://other.example.org:2380"), None, 0),
            (["env", f"CONCLAVE_LIBEXECDIR={libexec}", *member(*one, f"--data-dir={top}/etcd")],
             lambda: "migrating" in m.log(), 0),
            (member(*one), m.healthy, 0),
            ([target.program, "gateway", "start", "--discovery-srv=example.org"], None, 0),
            ([target.program, "grpc-proxy", "start", "--discovery-srv=example.org"], None, 0),
            ([target.program + "ctl", "--dial-timeout=600s", "watch", "key"], None, None),
        ]
        for phase in phases:
            stop_as_process_1(m, *phase)
    print(f"{len(phases)} phases", flush=True)


def stop_as_process_1(member, args, is_waiting, status):
    member.args = lambda: ["unshare", "--pid", "--kill-child", "--mount-proc", *args]
    for signum in (signal.SIGTERM, signal.SIGINT):
        pathlib.Path(member.log_path).write_text("")
        with socket.socket(type=socket.SOCK_DGRAM) as dns, socket.create_server(("127.0.0.1", 2379)) as server:
            dns.bind(("127.0.0.1", 53))  # Neither ever responds.
            member.launch()
            until(lambda: f"{args} waits: {member.log()}",
                  is_waiting or (lambda: select.select([dns, server], [], [], 0)[0]))
            os.kill(next(pid for pid, st in processes().items() if st["parent"] == member.proc.pid), signum)
            until(lambda: f"{args} exits: {member.log()}", lambda: member.proc.poll() is not None, 20)
        if member.proc.returncode != (128 + signum if status is None else status):
            raise Failure(f"{args}: status {member.proc.returncode}: {member.log_tail()}")


@options(not_on_etcd="etcd ignores other data")
def test_container_volumes(target):
    """The member's check of the working directory that the entry point has chosen."""
    with Cluster(target, 1).start() as cluster:
        m = cluster.members[0]
        with m.client() as c:
            c.put("key", "value")
        m.stop()
        other, own = pathlib.Path(cluster.dir, "var-lib-etcd"), pathlib.Path(m.dir, "volume")
        own.mkdir()
        other.mkdir()
        args = m.args()
        args = ["env", f"--chdir={own}", f"STATE_DIRECTORY={own}", f"CONCLAVE_IMAGE_VOLUMES={other}:{own}",
                *args[:3], *args[5:]]  # without --data-dir

        def launch(*flags):
            pathlib.Path(m.log_path).write_text("")
            m.args = lambda: [*args, *flags]
            m.launch()

        for place, flags in ((other / "n1.etcd", []), (other / "relative", ["--data-dir=relative"]), (other, [])):
            place.mkdir(exist_ok=True)
            os.rename(m.data_dir + "/member", place / "member")
            m.data_dir = str(place)
            launch(*flags)
            expect(m.log, m.proc.wait(30) == 1 and f"{place} holds a member's data, but" in m.log())
            expect(m.log, not os.listdir(own))
        launch(f"--data-dir={other}")
        m.wait_healthy()
        expect(m.log, len(m.contents()[0]) == 1)
        m.expect_not_logged("holds a member's data")
        m.stop()
        launch(f"--data-dir={own}")
        m.wait_healthy()
        m.stop()
        expect(m.log, f"{other} holds a member's data, which is not used" in m.log())
        launch()
        expect(m.log, m.proc.wait(30) == 1)  # Now both have data.
    return "4 refusals and a warning"


# Runs `pwd` through the entry point, in a root that has a mount at each argument.
IN_ROOT = """mkdir -p usr proc data var/lib/etcd; mount --rbind /usr usr; mount --rbind /proc proc
             for dir; do mount -t tmpfs none ".$dir"; done
             exec unshare --root=. --wd=/data /entrypoint /usr/bin/pwd"""


@options(not_on_etcd="it is about Conclave's image")
def test_container_working_directory():
    """Which of several empty mounts the entry point chooses. tests/hosts/test_image.py has the cases with data."""
    need_user_namespaces()
    cases = {"": "/data", "/var": "/var/lib/etcd", "/var/lib": "/var/lib/etcd",
             "/data /var/lib/etcd": "/var/lib/etcd", "/data /var": "/data", "/data /var/lib": "/data"}
    with tempfile.TemporaryDirectory() as root:
        source = TOP / "oci/entrypoint.c"
        subprocess.run(["gcc", f"-I{source.parents[1]}", "-o", f"{root}/entrypoint", source], check=True)
        for name in "lib", "lib64":
            os.symlink(f"usr/{name}", f"{root}/{name}")
        for mounts, wanted in cases.items():
            r = subprocess.run(["unshare", "--map-root-user", "--mount", "sh", "-ec", IN_ROOT, "sh", *mounts.split()],
                               cwd=root, capture_output=True, text=True, check=False)
            if r.stdout.strip() != wanted:
                raise Failure(f"with mounts at '{mounts}': {r.stdout}{r.stderr}")
    return f"{len(cases)} layouts"
