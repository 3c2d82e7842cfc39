"""Runs the container image with podman, by the command lines that people use for etcd's images."""

from machines import SCRATCH, expect, expect_in, wait_for
from packages import DEBS, TOP, run, shell

FLAGS = ("-name etcd0 -advertise-client-urls http://10.0.0.254:2379 -listen-client-urls http://0.0.0.0:2379 "
         "-initial-advertise-peer-urls http://10.0.0.254:2380 -listen-peer-urls http://0.0.0.0:2380 "
         "-initial-cluster-token etcd-cluster-1 -initial-cluster etcd0=http://10.0.0.254:2380 "
         "-initial-cluster-state new")
# The "host" network is the test's own namespace. podman's default limits may be above what we are allowed.
# A relative parent keeps the container within the control groups of the test.
RUN = ("run --pull=never --network=host --cgroups=no-conmon --cgroup-parent=. "
       "--ulimit nofile=1024:1024 --ulimit nproc=4096:4096")


def podman(words):
    """These options work without systemd and with either kind of control groups."""
    return run(["podman", f"--root={SCRATCH}/containers", "--storage-driver=vfs", "--runtime=runc",
                "--cgroup-manager=cgroupfs", "--events-backend=none", *words.split()])


def image_runs_as_etcds_does():
    archive, volume = SCRATCH / "image.tar", SCRATCH / "volume"
    name = shell('"$1" "$2" conclave_*.deb conclave-client_*.deb', TOP / "oci/make-image", archive,
                 cwd=DEBS / "new").split()[-1]
    podman(f"load -i {archive}")
    podman(f"pull docker-archive:{archive}")
    volume.mkdir()
    podman(f"{RUN} -d --name flags -v {volume}:/data {name} {FLAGS}")
    wait_for("a put", lambda: run(["etcdctl", "--endpoints=10.0.0.254:2379", "put", "greeting", "hello"]))
    podman("stop -t 60 flags")
    expect(podman("wait flags").split()[-1] == "0", podman("logs flags"))
    podman(f"{RUN} -d --name command -v {volume}:/etcd-data {name} /usr/local/bin/etcd --data-dir /etcd-data {FLAGS}")
    wait_for("the value", lambda: expect_in("hello", podman("exec command etcdctl get greeting")))
    podman("rm -f flags command")
    return f"{archive.stat().st_size / 1e6:.1f} MB"
