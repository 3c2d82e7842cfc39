"""Runs the container image with podman, by the command lines that people use for etcd's images."""

import contextlib
import socket
import subprocess

from tests.hosts.isolation import isolated
from tests.hosts.machines import eventually
from tests.hosts.scenario import on_hosts
from tests.hosts.workspace import DEBS, SCRATCH, run, shell
from tests.lib import TOP, Failure, Skip, expect, expect_in, processes

FLAGS = ("-name etcd0 -advertise-client-urls http://10.0.0.254:2379 -listen-client-urls http://0.0.0.0:2379 "
         "-initial-advertise-peer-urls http://10.0.0.254:2380 -listen-peer-urls http://0.0.0.0:2380 "
         "-initial-cluster-token etcd-cluster-1 -initial-cluster etcd0=http://10.0.0.254:2380 "
         "-initial-cluster-state new")
# The "host" network is the test's own namespace. podman's default limits may be above what we are allowed.
# A relative parent keeps the container within the control groups of the test.
RUN = ("run --pull=never --network=host --cgroups=no-conmon --cgroup-parent=. "
       "--ulimit nofile=1024:1024 --ulimit nproc=4096:4096")
READ_ONLY = "--read-only --read-only-tmpfs=false"  # as Docker and Kubernetes, without a /tmp


def podman(words, status=0):
    """These options work without systemd and with either kind of control groups."""
    return run(["podman", f"--root={SCRATCH}/containers", "--storage-driver=vfs", "--runtime=runc",
                "--cgroup-manager=cgroupfs", "--events-backend=none", *words.split()], status)


def volume(name):
    (SCRATCH / name).mkdir()
    return SCRATCH / name


@contextlib.contextmanager
def member(words):
    """A container named "store" that serves, and afterwards stops cleanly."""
    podman(f"{RUN} -d --name store {words} {FLAGS}")
    try:
        eventually("a leader", lambda: "is healthy" in podman("exec store etcdctl endpoint health"), timeout_s=60)
        yield
        podman("stop -t 60 store")
        expect("the exit status", podman("wait store").split()[-1] == "0")
    except Failure as e:
        raise Failure(f"{words}: {e}\n{podman('logs store')}") from e
    finally:
        podman("rm -f -t 0 store")


def expect_greeting():
    expect_in("hello", podman("exec store etcdctl get greeting"))


def why_no_container_runs():
    """Runs this machine's own /usr/bin/true, so that a fault of our image is not blamed on the machine."""
    root = volume("probe")
    shell("mkdir usr; ln -s usr/{bin,lib,lib64} .", cwd=root)
    try:
        podman(f"{RUN} --rm -v /usr:/usr:ro --rootfs {root} /usr/bin/true")
    except Failure as e:
        return str(e).strip().splitlines()[-1]
    return None


def data_volume_keeps_working(image):
    data = volume("data")
    with member(f"-v {data}:/data {image}"):
        run(["etcdctl", "--endpoints=10.0.0.254:2379", "put", "greeting", "hello"])
    expect("the data is at the top of the volume", (data / "member").is_dir())
    with member(f"-v {data}:/data -v {volume('unused')}:/var/lib/etcd {image}"):
        expect_greeting()
    with member(f"-v {data}:/etcd-data {image} /usr/local/bin/etcd --data-dir /etcd-data"):
        expect_greeting()


def etcds_volume_is_migrated(image):
    old = volume("etcd")
    with subprocess.Popen(["etcd", *FLAGS.split()], cwd=old, stderr=subprocess.DEVNULL) as etcd:
        try:
            eventually("etcd", lambda: "OK" in run(["etcdctl", "--endpoints=10.0.0.254:2379", "put", "greeting", "hello"]))
        finally:
            processes.end(etcd)
    # Kubernetes replaces the entry point with the command.
    with member(f"{READ_ONLY} -v {old}:/var/lib/etcd --entrypoint /usr/local/bin/etcd {image}"):
        expect_greeting()
    for mounts in (f"-v {old}/etcd0.etcd:/var/lib/etcd", f"-v {old}:/var/lib/etcd -v {SCRATCH}/data:/data"):
        expect_in("holds a member's data", podman(f"{RUN} --rm {mounts} {image} {FLAGS}", 1))


def any_user_saves_and_restores(image):
    """In new named volumes, which take their owner and mode from the image."""
    for place in ("/data", "/var/lib/etcd"):
        options = f"{READ_ONLY} --user 4711:4712 -v {place.split('/')[-1]}:{place} {image}"
        with member(options):
            podman("exec store etcdctl put greeting hello")
            podman("exec store etcdctl snapshot save backup.db")
        podman(f"{RUN} --rm {options} etcdutl snapshot restore backup.db --data-dir restored")
        with member(f"{options} --data-dir restored"):
            expect_greeting()


def public_cas_are_trusted(image):
    """A test CA takes the bundle's place, which shows that the client reads that file."""
    bundle, tls = "/etc/ssl/certs/ca-certificates.crt", volume("tls")
    shell("openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test -keyout key -out cert "
          "-addext subjectAltName=IP:10.0.0.254", cwd=tls)
    url = "https://10.0.0.254:2379"
    podman(f"{RUN} -d --name tls -v {tls}:/tls {image} --cert-file /tls/cert --key-file /tls/key "
           f"--listen-client-urls {url} --advertise-client-urls {url}")
    try:
        client = f"{image} etcdctl --endpoints {url} endpoint health"
        eventually("a trusted server", lambda: "is healthy" in podman(f"{RUN} --rm -v {tls}/cert:{bundle} {client}"),
                   timeout_s=60)
        expect_in("certificate", podman(f"{RUN} --rm {client}", 1))
        podman(f"cp tls:{bundle} {tls}/bundle")
    finally:
        podman("rm -f -t 0 tls")
    expect("Mozilla's CAs are in the bundle", (tls / "bundle").read_text().count("BEGIN CERTIFICATE") > 100)


def commands_know_their_names(image):
    expect_in("etcd Version:", podman(f"{RUN} --rm {image} etcd --version"))
    expect_in("etcdutl version:", podman(f"{RUN} --rm --entrypoint /usr/local/bin/etcdutl {image} version"))


def discovery_can_be_stopped(image):
    """The discovery program has libraries that no daemon uses."""
    with socket.create_server(("10.0.0.254", 0)) as service:
        service.settimeout(60)
        podman(f"{RUN} -d --name waiting --http-proxy=false {READ_ONLY} -v {volume('waiting')}:/data {image} "
               f"--discovery http://10.0.0.254:{service.getsockname()[1]}/v2/keys/token")
        with service.accept()[0]:
            podman("stop -t 60 waiting")
    expect(lambda: str(podman("logs waiting")), podman("wait waiting").split()[-1] == "0")
    podman("rm waiting")


def age_encrypts(image):
    files = volume("age")
    shell("age-keygen -o key; echo hello >plain", cwd=files)
    age = f"{RUN} --rm {READ_ONLY} -v {files}:/data {image} age"
    podman(f"{age} --encrypt -i key -o sealed plain")
    expect_in("hello", shell("age --decrypt -i key sealed", cwd=files))
    podman(f"create --pull=never --name licensed {image}")
    podman(f"cp licensed:/usr/share/doc/age/copyright {files}")
    podman("rm licensed")
    expect_in("Upstream-Name: age", (files / "copyright").read_text())


def both_names_work(image):
    expect("the host in the name", image.split("/")[0], "localhost")
    for name in (image, image.removeprefix("localhost/")):
        expect_in("etcd Version:", podman(f"{RUN} --rm {name} etcd --version"))


def image_runs_as_etcds_does(_groups):
    if reason := why_no_container_runs():
        raise Skip(f"this machine cannot run containers: {reason}")
    archive = SCRATCH / "image.tar"
    image = shell('"$1" "$2" conclave_*.deb conclave-client_*.deb', TOP / "oci/make-image", archive,
                  cwd=DEBS / "new").split()[-1]
    podman(f"load -i {archive}")
    both_names_work(image)
    podman(f"pull docker-archive:{archive}")
    for step in (data_volume_keeps_working, etcds_volume_is_migrated, any_user_saves_and_restores,
                 public_cas_are_trusted, commands_know_their_names, discovery_can_be_stopped, age_encrypts):
        step(image)
    return f"{archive.stat().st_size / 1e6:.1f} MB"


@on_hosts()
def test_image():
    return isolated(image_runs_as_etcds_does)
