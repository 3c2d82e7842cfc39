"""An operator of managed hosts writes, loses them, restores, resumes, initializes, rotates and prunes, in any order, while
the location corrupts objects.

The oracle is one rule: whatever is claimed to be restorable gives the model's keys and the right CA. The other tests are fixed
sequences of the same steps.
"""

import base64
import contextlib
import json
import random
import re
import shutil
import subprocess
import tempfile
from dataclasses import dataclass, field
from pathlib import Path

from tests.corruption import bolt
from tests.lib import Failure, expect, expect_in, options, until
from tests.lib.bucket import Bucket
from tests.lib.network import Network
from tests.lib.wire.protobuf import fields_of
from tests.recovery.archiving import archive, new_key, now_ms
from tests.recovery.managed_host import Ca, ManagedHost

UNRELATED = "the location has another CA, which is NOT restored"


@dataclass
class History:
    """The model of one cluster."""

    host: ManagedHost
    cluster_id: str
    states: dict = field(repr=False)  # the keys of each revision
    source: "History | None" = None
    timeline: str = ""  # none while its backups are off
    ca: Ca | None = None  # as uploaded last
    uploaded: int = 0  # the serial number of that time
    pruned_by: "History | None" = None

    @property
    def newest(self):
        return self.states[max(self.states)]


def keys_in(snapshot):
    keys = {}
    for revision, record in bolt.buckets(snapshot)[b"key"]:
        fields = fields_of(record)
        keys[fields[1][0].decode()] = None if len(revision) > 17 else fields[5][0].decode()
    return {key: value for key, value in keys.items() if value is not None}


class Operator:
    def __init__(self, folder, network, bucket, seed):
        self.dir, self.network, self.bucket, self.rng = folder, network, bucket, random.Random(seed)
        self.place, self.recipient = network.add_host(), new_key(folder / "key")
        self.hosts, self.histories, self.serial = [], {}, 0  # The histories are by timeline.
        self.live = None

    def unique(self, prefix):
        self.serial += 1
        return f"{prefix}{self.serial}"

    def new_host(self, place=None):
        self.hosts.append(ManagedHost(self.dir / self.unique("n"), place or self.place, self.bucket.environment()))
        return self.hosts[-1]

    def stored(self):
        return [history for history in self.histories.values() if not history.pruned_by]

    def objects(self, prefix):
        return self.bucket.keys(f"prod/{prefix}")

    @contextlib.contextmanager
    def without(self, names):
        with self.bucket.lock:
            saved = {name: self.bucket.objects.pop(name) for name in names}
        yield
        with self.bucket.lock:
            self.bucket.objects.update(saved)

    # ---- the oracle ----

    def listing(self):
        return json.loads(archive("list", self.bucket.url(), "--json", env=self.bucket.environment()).stdout)["timelines"]

    def claims(self):
        """All that is said to be restorable, as (timeline, first revision, last revision)."""
        return [(timeline["id"], span["first_revision"], span["last_revision"])
                for timeline in self.listing() for span in timeline["spans"]]

    def fetch(self, *words, status=0):
        (self.dir / "ca").unlink(missing_ok=True)
        return archive("fetch", self.bucket.url(), "--identity", self.dir / "key", "--output", self.dir / "fetched", "--json",
                       "--authority-output", self.dir / "ca", *words, status=status, env=self.bucket.environment())

    def expect_right_ca(self, history, ca):
        expect(f"the CA of {history.timeline}", ca.domain, history.ca.domain)
        expect(f"it has all changes of {history.timeline}", ca.includes(history.ca))
        kin = [h for h in self.histories.values() if h.timeline >= history.timeline and h.ca.domain == ca.domain]
        for other in kin:
            # A cluster with the same CA may discard a fork.
            if not other.pruned_by or other.pruned_by.ca.domain != ca.domain:
                expect(f"revocations of {other.timeline} that are undone", other.ca.revoked & ca.clients - ca.revoked, set())
        heir = max((h for h in kin if not h.pruned_by and h.ca.includes(history.ca)), key=lambda h: h.uploaded, default=history)
        expect(f"the CA for {history.timeline} has all changes of {heir.timeline}", ca.includes(heir.ca))

    def check(self):
        claims, status = self.claims(), self.live.host.status() if self.live and self.live.timeline else {}
        if status.get("restorable_first_revision"):
            claims.append((status["timeline"], status["restorable_first_revision"], status["restorable_last_revision"]))
        for history in self.stored():
            expect(f"{claims} reach the end of {history.timeline}", (history.timeline, max(history.states)) in [c[::2] for c in claims])
        for timeline, first, last in claims:
            revision = first + self.serial % (last - first + 1)
            self.fetch("--timeline", timeline, "--to", revision)
            history = self.histories[timeline]
            expect(f"revision {revision} of {timeline}", keys_in((self.dir / "fetched").read_bytes()), history.states[revision])
            self.expect_right_ca(history, Ca.of((self.dir / "ca").read_text()))
        done = self.fetch(status=None)
        if done.returncode != 0:
            expect(f"a choice in {done.stderr}", len(self.stored()) > 1 and "--timeline" in done.stderr)
            return
        expect("the number of CAs among which it has chosen unasked", len({h.ca.domain for h in self.stored()}), 1)
        expect("the newest state", keys_in((self.dir / "fetched").read_bytes()), max(self.stored(), key=lambda h: h.uploaded).newest)

    def settle(self):
        """Waits until the location has all of the live cluster."""
        live = self.live

        def has_all():
            with self.bucket.lock:
                copy = self.bucket.objects[max(n for n in self.bucket.objects if f"{live.timeline}/backups/authority" in n)]
            live.ca = Ca.of(subprocess.check_output(["age", "-d", "-i", self.dir / "key"], input=copy))
            return live.ca == live.host.ca() and live.host.status()["archive_revision"] >= max(live.states)
        if live and live.timeline:
            until(f"{live.timeline} is up to date", has_all, 60, 0.1, despite=ValueError)
            live.uploaded = self.serial

    # ---- the steps ----

    def begin(self, host, keys, source=None):
        response = host.ctl("get", "--prefix", "k")
        expect("the keys of the new cluster", {base64.b64decode(kv["key"]).decode(): base64.b64decode(kv["value"]).decode()
                                               for kv in response.get("kvs", [])}, keys)
        self.live = History(host, f"{response['header']['cluster_id']:x}", {response["header"]["revision"]: keys}, source)
        if not host.ca().clients:  # While it has an old certificate, no rotation ends by itself.
            host.conclave("cert", "issue", "idle")
            for i in range(2):
                host.conclave("cert", "issue", f"client{i}")

    def note_timeline(self):
        self.live.timeline = until("the cluster has a timeline", lambda: next(
            (t["id"] for t in self.listing() if t["spans"] and t["id"] not in self.histories), None), 60, 0.1)
        self.histories[self.live.timeline] = self.live
        self.write()

    def lose(self):
        if self.live:
            self.live.host.power_off()
        self.live = None

    def init(self):
        self.lose()
        host = self.new_host()
        said = host.conclave("init", "--no-auth", "--name", host.root.name, "--address", host.address)
        self.begin(host, {})
        return said

    def write(self):
        for _ in range(2):
            key, value, keys = f"k{self.rng.randrange(4)}", self.unique("v"), dict(self.live.newest)
            is_deletion = self.rng.random() < 0.3 and keys.pop(key, None)
            response = self.live.host.ctl(*(["del", key] if is_deletion else ["put", key, value]))
            self.live.states[response["header"]["revision"]] = keys if is_deletion else keys | {key: value}
        self.settle()

    def rotate(self):
        self.live.host.conclave("ca", "rotate")
        self.settle()

    def revoke(self, number=None):
        """The client may be revoked already."""
        number = self.rng.randrange(2) if number is None else number
        self.live.host.conclave("remove", "--client", f"client{number}", "--yes", status=None)
        self.settle()

    def restore_here(self, source=None, *words):
        """On the live cluster's host, or else on a new one. Without a source, it takes any claimed moment."""
        keys = source and source.newest
        if not source:
            source = self.rng.choice(self.stored())
            first, last = next(claim[1:] for claim in self.claims() if claim[0] == source.timeline)
            revision = first + int(self.rng.random() * (last - first + 1))
            keys, words = source.states[revision], [*words, *(["--to", revision] if revision < max(source.states) else [])]
        before, host = self.live, self.live.host if self.live else self.new_host()
        said = host.conclave("restore", self.bucket.url(), "--identity", self.dir / "key", "--timeline", source.timeline, "--yes",
                             "--name", host.root.name, "--address", host.address, *words)
        self.begin(host, keys, source)
        if not before and "--new-ca" not in words:
            self.expect_right_ca(source, host.ca())
        is_unrelated = bool(before) and host.ca().domain != source.ca.domain
        expect(f"whether it ends with the warning: {said}", UNRELATED in said.splitlines()[-1], is_unrelated)
        expect(f"no advice to resume with another CA: {said}", not (is_unrelated and "--continue" in said))
        expect_in("off-host backups", said.lower())
        expect(f"whether it names another cluster: {said}", "is of another cluster" in said,
               bool(before) and before.cluster_id != source.cluster_id)
        if before and before.timeline:
            expect_in("Off-host backups continue", said)
            self.note_timeline()
        return said

    def restore(self, source=None, *words):
        self.lose()
        return self.restore_here(source, *words)

    def drill(self, source=None):
        self.restore(source, "--new-ca")

    def resume(self):
        source = self.live.source or (self.stored() and self.rng.choice(self.stored()))
        said = self.live.host.conclave("backup", "--to", self.bucket.url(), "--encrypt-to", self.recipient, "--compress=false",
                                       *(["--continue", source.cluster_id] if source else []))
        # An init at the same address repeats an ID, and --continue then names each timeline that has it.
        if source and self.live.host.ca().domain not in {h.ca.domain for h in self.stored() if h.cluster_id == source.cluster_id}:
            expect(f"a warning in {said}", re.search(f"CA (is|may be) unrelated to that of timeline {source.timeline}", said))
        else:
            expect(f"no false warning in {said}", "CA is unrelated" not in said)
        self.note_timeline()
        return said

    def dormant(self):
        """Those whose hosts still have their data."""
        return [h for h in {h.host: h for h in self.histories.values()}.values() if h is not self.live and not h.pruned_by]

    def boot(self, history=None):
        history = history or self.rng.choice(self.dormant())
        self.lose()
        self.live = history
        history.host.boot()
        until("it serves", lambda: history.host.ctl("get", "k"), 60, 0.1, despite=(Failure, ValueError))
        self.write()

    def forget_cas(self):
        """Release 0.3.0 does not name a timeline's CA."""
        with self.bucket.lock:
            for name in [name for name in self.bucket.objects if name.endswith(".ca")]:
                del self.bucket.objects[name]

    def damage(self):
        """The next rehearsal must mend it. A start of the service causes one."""
        live = self.live
        self.write()
        live.host.execute("systemctl", "stop", "conclave-archive")
        kind, since = self.rng.choice([r"\.seg\.age$", r"\.db\.age$", "/authority-"]), now_ms()
        names = self.objects(live.timeline)
        self.bucket.corrupt(max(name for name in names if re.search(kind, name) and (".db" not in name or f"{name}.json" in names)))
        live.host.execute("systemctl", "start", "conclave-archive")
        until(lambda: f"it is mended: {live.host.status()}",
              lambda: (s := live.host.status()).get("damage_ms", 0) >= since and not s["is_broken"], 60, 0.1)
        self.write()

    def age(self, history):
        for name in self.objects(history.timeline):
            self.bucket.modified[name] -= 3600

    def prune(self, history=None):
        history = history or self.rng.choice([h for h in self.stored() if h is not self.live])
        self.age(history)
        host, objects = self.live.host, self.objects(history.timeline)
        said = host.conclave("backup", "--prune", history.timeline, "--yes", status=None)
        if host.exit_status == 0:
            history.pruned_by = self.live
            expect("it is not listed", history.timeline not in [timeline["id"] for timeline in self.listing()])
        else:
            expect(f"an earlier timeline in {said}", any(f"Prune timeline {h.timeline} first" in said
                                                         for h in self.stored() if h.timeline < history.timeline))
        expect("what is left", self.objects(history.timeline), [] if history.pruned_by else objects)
        return said

    def possible_steps(self):
        steps = [self.init, self.restore, self.restore, self.drill, self.restore_here, self.write, self.rotate, self.revoke,
                 self.revoke, self.forget_cas] + [self.boot] * 2 * bool(self.dormant())
        if not self.live.timeline:
            return steps + [self.resume] * 16
        return steps + [self.damage] * 3 + [self.prune] * 3 * (len(self.stored()) > 1)


@contextlib.contextmanager
def operator(seed=0):
    """With a cluster that has backups."""
    folder, network = Path(tempfile.mkdtemp(prefix="op-")), Network()
    with Bucket(address="10.77.0.254", page_size=30, unsorted=seed % 2 == 1, object_lock=seed % 3 == 1) as bucket:
        o = Operator(folder, network, bucket, seed)
        try:
            o.init()
            o.resume()
            yield o
        except BaseException:
            print(f"logs and data are kept in {folder}")
            raise
        finally:
            for host in o.hosts:
                host.power_off()
    shutil.rmtree(folder)


@options(namespaces=True, seeds=[1], long_seeds=range(1, 9), in_long={"steps": 40})
def test_search(seed, steps=10):
    with operator(seed) as o:
        for _ in range(steps):
            step = o.rng.choice(o.possible_steps())
            print(step.__name__, flush=True)
            step()
            o.check()


@options(namespaces=True)
def test_the_ca_survives_an_init_and_a_fork():
    with operator() as o:
        real = o.live
        o.init()
        o.forget_cas()
        o.restore_here(real)
        o.resume()
        o.forget_cas()
        o.check()
        o.bucket.inject("deny", f"^GET .*{real.timeline}/backups/authority")
        expect_in("cannot tell which CA", o.fetch("--timeline", 2).stderr)
        o.bucket.heal()
        o.restore(real)
        expect("no doubt about a restored CA", "unrelated" not in o.resume())
        o.revoke(0)
        o.check()
        fork = o.live
        o.boot(real)
        o.revoke(1)
        o.boot(fork)
        o.check()
        expect_in(f"client0 was revoked in timeline {fork.timeline}", o.fetch("--timeline", 1).stderr)


@options(namespaces=True)
def test_a_mistaken_init_is_not_advised_as_the_real_ca():
    with operator() as o:
        real = o.live
        o.init()
        expect("the ID at the same address", o.live.cluster_id, real.cluster_id)
        o.resume()
        o.restore(real)
        expect("no advice to leave", "conclave leave" not in o.resume())


@options(namespaces=True)
def test_pruning():
    with operator() as o:
        def refused(phrase, *words, status=1):
            expect_in(phrase, o.live.host.conclave("backup", "--prune", *words, status=status))
        first = o.live
        o.restore_here(first)
        o.revoke(0)
        second = o.live
        o.drill(second)
        refused("backups are off", 1)
        o.resume()
        refused("--prune is empty", "", status=2)
        refused("no other setting", 1, "--off", status=2)
        refused("has no timeline 9", 9)
        refused("own timeline", 3, "--yes")
        refused("may be live", 1, "--yes")
        expect_in("outdated CA", o.prune(second))
        o.age(first)
        refused("Its CA is deleted too", 1)
        with o.without([name for name in o.objects(first.timeline) if re.search("/rehearsal-|/receipts/", name)]):
            refused("add --force", 1, "--yes")
            refused("will be deleted", 1, "--force")
        o.live.host.execute("systemctl", "stop", "conclave-archive")
        backups = [name for name in o.objects(o.live.timeline) if name.endswith(".db.age")]
        with o.without(backups):
            refused("no good backup", 1, "--yes")
            o.bucket.objects.update(dict.fromkeys(backups, b"corrupt"))
            refused("no good backup", 1, "--yes")
        o.check()
        for part in "backups/authority-", "segments/":
            newest = max(o.objects(f"{o.live.timeline}/{part}"))
            with o.without([newest, *(n for name in backups[1:] for n in o.bucket.keys(name))]):
                o.bucket.objects[newest] = b"corrupt"
                refused("a rehearsal has found damage", 1, "--yes")

        o.boot(second)  # Its setting `continues` names the first cluster.
        unknown = f"prod/{first.timeline}/of/a-later-release"
        o.bucket.objects[unknown], o.bucket.modified[unknown] = b"", 0
        first.pruned_by = second
        for part in ("authority", "segments"):
            o.bucket.inject("deny", f"^DELETE .*{first.timeline}.*{part}")
            refused("run the command again", 1, "--yes")
            o.bucket.heal()
            o.check()
        expect_in("is pruned", o.prune(first))
        expect_in("already pruned", o.prune(first))
        o.restore_here(second)
        o.check()


@options(namespaces=True)
def test_a_second_restore_gives_advice_that_works():
    with operator() as o:
        def join(said):
            app.conclave("join", "--proxy", re.search(r"conclave1_proxy\S+", said)[0], "--name", "app", "--yes")
        app, real = o.new_host(o.network.add_host()), o.live
        join(real.host.conclave("token", "create", "--role", "proxy"))
        o.settle()
        o.restore(real)
        until("the application host follows", lambda: app.conclave("cert", "renew"), 60, 0.2, despite=Failure)
        o.write()
        said = o.restore(real)
        expect(f"the age in {said}", re.search(r"ends at .*, \d+ (s|min) ago. It lacks all later writes", said))
        expect_in("join again", said)
        join(o.live.host.conclave("token", "create", "--role", "proxy"))
        app.ctl("put", "again", "yes")
        app.conclave("cert", "renew")
