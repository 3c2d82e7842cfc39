"""What the tests of conclave-archive share: a location with its archivers, and a member that is restored from it."""

import contextlib
import datetime
import glob
import json
import os
import signal
import subprocess
import time

from tests.corruption import bolt
from tests.lib import Cluster, expect, pb, until
from tests.lib.observation import Log
from tests.lib.wire.protobuf import fields_of
from tests.recovery.reverting import ALL, CTL

ARCHIVE = os.path.join(os.environ["CONCLAVE_PREFIX"], "libexec/conclave/conclave-archive")
PERIOD_S, CLOCK_ERROR_MS = 0.2, 50
SAVED_MAX, JOURNAL_MAX = 1 << 13, 1 << 17  # changes in the lease journal


def now_ms():
    return int(time.time() * 1000) + 1


def at(time_ms):
    return (datetime.datetime(1970, 1, 1) + datetime.timedelta(milliseconds=time_ms)).isoformat() + "Z"


def archive(*words, status=0, env=None):
    done = subprocess.run([ARCHIVE, *map(str, words)], capture_output=True, text=True, timeout=120, check=False,
                          stdin=subprocess.DEVNULL, env={**os.environ, "TZ": "UTC", **(env or {})})
    expect(f"{words} exits with {status}, not {done.returncode}: {done.stderr}", status in (None, done.returncode))
    return done


def new_key(path):
    """Returns the public key."""
    subprocess.run(["age-keygen", "-o", path], check=True, capture_output=True)
    return subprocess.run(["age-keygen", "-y", path], check=True, capture_output=True, text=True).stdout.strip()


def replace_json(path, content):
    with open(f"{path}.new", "w", encoding="utf-8") as file:
        json.dump(content, file)
    os.replace(f"{path}.new", path)


def way_to(member):
    return ["--admin-socket", f"{member.dir}/admin.sock"]


class Archiver(Log):
    def __init__(self, site, member):
        self.member, self.state, self.settings = member, f"{member.dir}/archive", site.path
        self.program, self.period_s, self.environment, self.proc = ARCHIVE, PERIOD_S, {}, None
        self.log_path = f"{site.dir}/archiver-{member.name}.log"  # The cluster looks for crashes there.

    def __repr__(self):
        return f"the archiver of {self.member}"

    def start(self):
        with open(self.log_path, "ab") as log:
            self.proc = subprocess.Popen(
                [self.program, "run", "--settings", self.settings, "--state", self.state, "--period", f"{self.period_s}s",
                 *way_to(self.member)], stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                env={**os.environ, "CONCLAVE_BINDIR": os.path.dirname(CTL), **self.environment})
        until("the archiver handles signals", lambda: self.proc.poll() is not None or self.handles(signal.SIGUSR1))
        return self

    def handles(self, number):
        caught = read(f"/proc/{self.proc.pid}/status").split(b"SigCgt:")[1].split()[0]
        return int(caught, 16) >> (number - 1) & 1

    def stop(self, number=signal.SIGTERM):
        if self.proc is not None:
            self.proc.send_signal(signal.SIGCONT)
            self.proc.send_signal(number)
            process, self.proc = self.proc, None
            expect("the archiver's exit status", process.wait(30), 0 if number == signal.SIGTERM else -number)

    def status(self):
        with contextlib.suppress(FileNotFoundError), open(f"{self.state}/status.json", encoding="utf-8") as file:
            return json.load(file)
        return {}

    def wait(self, what, predicate):
        until(lambda: f"{what}: {self.status()}", lambda: (status := self.status()) and predicate(status), 60)
        return self.status()

    def reach(self, revision, time_ms=0):
        return self.wait(f"the archive reaches revision {revision} and {time_ms}",
                         lambda s: s["archive_revision"] >= revision and s["archive_ms"] >= time_ms)


class Site:
    """Settings for a directory, or for a Bucket. Use it in a `with` statement, inside that of the cluster."""

    def __init__(self, cluster, bucket=None, **settings):
        self.dir, self.archivers = cluster.dir, []
        self.path, self.output, self.identity = f"{self.dir}/offsite.json", f"{self.dir}/fetched.db", []
        self.location = bucket.url() if bucket else f"{self.dir}/location"
        self.settings = {"location": self.location, "compress": True, "archive": True,
                         **(bucket.settings() if bucket else {})}
        self.set(**settings)

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        for archiver in self.archivers:
            with contextlib.suppress(Exception) if kind else contextlib.nullcontext():
                archiver.stop(signal.SIGKILL)

    def set(self, **settings):
        self.settings.update(settings)
        replace_json(self.path, self.settings)

    def check(self, member, status=0):
        return archive("check", "--settings", self.path, *way_to(member), status=status).stderr

    def archiver(self, member):
        self.archivers.append(Archiver(self, member))
        return self.archivers[-1]

    def timelines(self):
        return json.loads(archive("list", self.location, "--settings", self.path, "--json").stdout)["timelines"]

    def backups(self):
        return self.timelines()[-1]["backups"]

    def files(self, pattern):
        return sorted(glob.glob(f"{self.location}/{pattern}"))

    def run_fetch(self, to, words, location, status):
        with contextlib.suppress(FileNotFoundError):
            os.remove(self.output)
        return archive("fetch", location or self.location, "--settings", self.path, "--output", self.output, "--json",
                       *self.identity, *(["--to", to] if to else []), *words, status=status)

    def fetch(self, to=None, *words, location=None):
        done = self.run_fetch(to, words, location, 0)
        return {**json.loads(done.stdout), "stderr": done.stderr}

    def refusal(self, to=None, *words, location=None, status=3):
        done = self.run_fetch(to, words, location, status)
        expect("a refusal leaves no file", not os.path.exists(self.output) and not glob.glob(f"{self.dir}/.conclave*"))
        return done.stderr

    def fetched(self):
        with open(self.output, "rb") as file:
            return file.read()


@contextlib.contextmanager
def restored(path, user=None):
    with Cluster(1, flags=["--heartbeat-interval=10", "--election-timeout=100"]) as cluster:
        (m,), cluster.user = cluster.members, user
        subprocess.run([CTL, "snapshot", "restore", path, "--name", m.name, "--data-dir", m.data_dir, "--initial-cluster",
                        f"{m.name}={m.peer_url}", "--initial-advertise-peer-urls", m.peer_url],
                       check=True, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        yield cluster.start()


def records(client, revision=0):
    return list(client.call("KV/Range", pb.RangeRequest(**ALL, revision=revision), pb.RangeResponse).kvs)


def hash_at(client, revision):
    response = client.call("Maintenance/HashKV", pb.HashKVRequest(revision=revision), pb.HashKVResponse)
    return response.hash, response.compact_revision


def granted_ttl(client, lease):
    return client.call("Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=lease), pb.LeaseTimeToLiveResponse).grantedTTL


def put(client, key, value="v", lease=0):
    return client.put(key, value, lease).header.revision


def read(path):
    with open(path, "rb") as file:
        return file.read()


@contextlib.contextmanager
def running(bucket=None, **settings):
    """One member whose first backup is uploaded."""
    with Cluster(1, ["--election-timeout=500"]) as cluster, Site(cluster.start(), bucket, **settings) as site, cluster.client() as client:
        site.check(cluster.members[0])
        archiver = site.archiver(cluster.members[0]).start()
        archiver.reach(1)
        yield site, archiver, client


@contextlib.contextmanager
def altered(changes):
    """Gives files another content for a while. None removes one."""
    def write(contents):
        for path, content in contents.items():
            if content is None:
                os.remove(path)
            else:
                with open(path, "wb") as file:
                    file.write(content)
    before = {path: read(path) if os.path.exists(path) else None for path in changes}
    write(changes)
    yield
    write(before)


def back_up(archiver):
    before = archiver.status()["backup_ms"]
    archiver.proc.send_signal(signal.SIGUSR1)
    return archiver.wait("a new backup", lambda s: s["backup_ms"] != before)


def rehearsed(archiver):
    """The status after a new rehearsal, which a start causes."""
    archiver.stop()
    since = now_ms()
    return archiver.start().wait("a rehearsal", lambda s: s["rehearsed_ms"] > since)


def grant(client, lease, ttl):
    client.call("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=lease, TTL=ttl))


def revoke(client, lease):
    return client.call("Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=lease), pb.LeaseRevokeResponse).header.revision


def fetched_leases(site):
    """{ID: TTL}"""
    return {int.from_bytes(key, "big", signed=True): fields_of(value)[2][0] for key, value in bolt.buckets(site.fetched())[b"lease"]}


def leases_at(site, to=None):
    said = site.fetch(to)["stderr"]
    expect(f"no warning of leases in {said}", "leases" not in said)
    return fetched_leases(site)


def settle(archiver, pause_ms=0):
    """Waits until the archive has all earlier changes. Returns a time between those and any later one."""
    archiver.reach(1, now_ms() + pause_ms + CLOCK_ERROR_MS)
    moment_ms = now_ms() + CLOCK_ERROR_MS
    until("that time passes", lambda: now_ms() > moment_ms + CLOCK_ERROR_MS)
    return moment_ms


def time_after(status):
    """A time that has passed, and that follows all uploads even if the archiver's estimate of the clock is ahead."""
    time_ms = max(now_ms(), status["backup_ms"], status["archive_ms"]) + 1
    until("that time passes", lambda: now_ms() > time_ms + 1)
    return time_ms


def restart(member, stop=None):
    (stop or member.stop)()
    member.start()
