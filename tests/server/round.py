"""One round of the search: orderly and careless clients, kills, pauses and partitions, and the checks of what they saw."""

import base64
import collections
import contextlib
import dataclasses
import json
import random
import signal
import subprocess
import sys
import threading
import time
import traceback

from tests.lib import Failure, checker, throughout, until, wire
from tests.lib.network import Network
from tests.lib.wire.protobuf import fields_of, msg
from tests.lib.wire.watch_stream import Response, create_request
from tests.server import careless, orderly, watch_checker
from tests.server.deployment import PROXY_MODES, Deployment
from tests.server.faults import FAULTS
from tests.server.orderly import CallFailed, now

MEMORY_MB_MAX = 2 * 128 + 128  # twice response-budget-bytes (docs/reference/limits.md), and the rest of a daemon
FREEZE_S = 1  # If this process is not scheduled for so long, the daemons' timers may have fired too.
SLOW_HASH = "$2b$10$swEdZ5u7HIlvDglEAx./cenGQyskEYXPCvlMdcdTjdGzE3mIAZBCy"  # bcrypt of careless.PASSWORD at the default cost
SETTINGS = {"enable-v2": "true", "auth-token-ttl": 2, "bcrypt-cost": 4, "unsafe-no-fsync": "true",
            "experimental-watch-progress-notify-interval": "200ms", "proxy-failure-wait": 500,
            "proxy-refresh-interval": 2000, "child-watchdog-timeout": "10m"}


class RoundFailed(Exception):
    """The reasons are in the record."""


def shuffled_forever(rng, names):
    while True:
        yield from rng.sample(names, len(names))


class Round:
    """It needs namespaces of its own. `only` restricts the kinds of steps."""

    def __init__(self, target, seed, only=(), valgrind=False):
        self.target, self.only, self.valgrind = target, only, valgrind
        self.network, self.seed, self.rng = Network(), seed, random.Random(seed)
        # Consecutive seeds differ in auth, and four of them cover every combination with TLS.
        self.auth, self.tls = seed % 2 == 1, seed % 4 in (1, 2)
        self.modes = ["proxy", PROXY_MODES[1 + seed % 3]]
        self.timeout_s = 180 if valgrind else 40
        self.scale = 0.05 if valgrind else 1  # of all loads
        self.record = orderly.Record(self.auth, 0)
        self.clients, self.steps, self.peak_mb = [], 0, collections.Counter()
        self.frozen_at, self.calm_since, self.calm_term = 0, 0, 0
        self.activity, self.oversized = "the set-up", {}

    def say(self, text):
        print(f"{time.strftime('%H:%M:%S')} {text}", flush=True)

    def fail(self, kind, text):
        self.record.problems.append((kind, text))
        raise RoundFailed

    def log_in(self, connection):
        return connection.log_in("root", careless.PASSWORD) if self.auth else {}

    # ---- set-up ----

    def set_up(self):
        d = self.deployment
        for member in d.members:
            self.network.place(member)
            if self.tls:
                member.client_url, member.peer_url = (url.replace("http:", "https:")
                                                      for url in (member.client_url, member.peer_url))
        if self.modes[1] != "readonly" and self.seed % 5 < 2:
            d.proxies[1].upstream = d.members[:1]  # No other member can hide what goes wrong with this connection.
        if self.valgrind:
            d.use_valgrind()
            for node in d.nodes:
                node.settings.update({"election-timeout": 10000, "heartbeat-interval": 500, "auth-token-ttl": 10})
        d.start()
        d.fill("bulk/", int(careless.BULK_KEYS * self.scale), careless.BULK_VALUE_BYTES)
        for i in range(10):
            d.fill(f"w/history/{i}/", 10, int(8000 * self.scale))
        if self.auth:
            self.enable_auth()
        self.record.cluster_id = self.status(d.members[0])[1][0]
        self.session = orderly.Session(d.members[0], self.record, "the generator")
        for node in [*d.proxies, self.rng.choice(d.members[:-1])]:
            for kind in orderly.clients_for(node.endpoint):
                self.clients.append(kind(node, self.record, len(self.clients), self.seed))
        for client in self.clients:
            client.pause_s /= self.scale
            client.thread.start()
        threading.Thread(target=self.notice_freezes, daemon=True).start()
        self.daemons = {node: node.daemons() for node in d.nodes}
        with open(self.target.program, "rb") as program:
            self.is_instrumented = self.valgrind or b"__asan_init" in program.read()
        self.settle()
        self.begin_calm()

    def enable_auth(self):
        calls = [("UserAdd", msg((1, "root"), (2, careless.PASSWORD))), ("UserGrantRole", msg((1, "root"), (2, "root"))),
                 ("UserAdd", msg((1, "crowd"), (4, base64.b64encode(SLOW_HASH.encode())))), ("AuthEnable", b"")]
        endpoint = self.deployment.members[0].endpoint
        until("a v2 write", lambda: wire.http_call(endpoint, "PUT", "/v2/keys/junk/key", b"value=1")[0] < 300, self.timeout_s)
        with wire.Http2(endpoint) as c:
            for name, request in calls:
                def is_done(name=name, request=request):
                    stream = c.call(f"/etcdserverpb.Auth/{name}", request)
                    return stream.code == 0 or "already exists" in stream.text or "user name is empty" in stream.text
                until(f"{name} succeeds", is_done, self.timeout_s)
        # The v2 clients stay anonymous, as in a cluster whose logins an earlier release enabled.
        root = wire.basic(f"root:{careless.PASSWORD}")
        until("v2 is open", lambda: wire.http_call(endpoint, "DELETE", "/v2/auth/roles/conclave-closed", b"", root)[0] in (200, 404), self.timeout_s)

    def status(self, member):
        """The fields of a response header."""
        def attempt():
            with contextlib.suppress(OSError), wire.Http2(member.endpoint) as c:
                response = c.receive(c.call(wire.RANGE, msg((1, "any")), self.log_in(c)))
                return response and fields_of(response[1][0])
        return until(f"{member.name} responds", attempt, self.timeout_s, 0.1)

    def term(self):
        return self.status(self.deployment.members[0])[4][0]

    def notice_freezes(self):
        before = time.monotonic()
        while not self.record.stopping.wait(0.1):
            if time.monotonic() - before > FREEZE_S:
                self.frozen_at = now()
            before = time.monotonic()

    # ---- checks during the round ----

    def check_daemons(self, exempt=()):
        for node, daemons in self.daemons.items():
            for name, pid in daemons.items() if node not in exempt else ():
                status = dict(line.split(":", 1) for line in read(f"/proc/{pid}/status").splitlines())
                if "RssAnon" not in status:
                    self.fail("crash", f"{name} of {node.name} (pid {pid}) has died")
                size_mb = int(status["RssAnon"].split()[0]) >> 10
                self.peak_mb[name] = max(self.peak_mb[name], size_mb)
                if size_mb > MEMORY_MB_MAX and not self.is_instrumented:
                    self.oversized.setdefault(f"{name} of {node.name}", self.activity)
                    if size_mb > 8 * MEMORY_MB_MAX:  # Until the machine is in danger, other faults may still show.
                        raise RoundFailed

    def watch_daemons(self, seconds, exempt=()):
        throughout("the daemons live", lambda: self.check_daemons(exempt) or True, seconds)

    def touch_watched_keys(self):
        puts = [msg((2, msg((1, wire.NAMESPACE + name)))) for name in ("w/registers/marker", *orderly.QUIET)]
        try:
            return fields_of(fields_of(self.session.call(wire.TXN, msg((2, puts))))[1][0])[3][0]
        except CallFailed:
            return None

    def settle(self):
        """Waits until every orderly client is being served, and every watch has delivered a new event."""
        since = now()
        revision = until("a write at a member succeeds", self.touch_watched_keys, 2 * self.timeout_s, 0.1)
        lagging = []

        def is_decided():
            lagging[:] = filter(None, (client.lags(since, revision) for client in self.clients))
            self.check_daemons()
            return not lagging or self.record.problems
        try:
            until("every client is served", is_decided, 2 * self.timeout_s, 0.1)
        except Failure:
            self.record.problems += lagging
        if self.record.problems:
            raise RoundFailed

    # ---- steps ----

    @contextlib.contextmanager
    def careless_client(self, action, rng):
        d = self.deployment
        node = rng.choice([*d.proxies, *d.proxies, rng.choice(d.members[:-1])])
        if action in ("v2-waits", "lock-waiters") and node.mode in ("namespace", "readonly"):
            node = d.proxies[0]
        self.say(f"{action} at {node.name}")
        endpoint = json.dumps(dataclasses.asdict(node.endpoint))
        with subprocess.Popen([sys.executable, "-m", careless.__name__, action, str(rng.getrandbits(32)), endpoint,
                               str(self.auth), str(self.scale)],
                              stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
            try:
                yield process
            except BaseException:
                process.kill()
                raise
        if process.returncode not in (0, -signal.SIGKILL):
            raise Failure(f"the careless client {action} exited with status {process.returncode}")

    def begin_calm(self):
        self.calm_term, self.calm_since = self.term(), now()

    def careless_step(self, action, rng):
        """No fault is active, so no orderly call may fail."""
        if self.frozen_at > self.calm_since or self.term() != self.calm_term:
            self.settle()
            self.begin_calm()
        complaints = []
        try:
            with self.careless_client(action, rng) as process:
                complaints = process.stdout.readline().split(None, 1)[1:]
                self.watch_daemons(rng.uniform(0.2, 1) * (3 if action in ("paused-readers", "unread-responses") else 1))
                self.settle()
            self.watch_daemons(0.5)
            self.settle()
        finally:
            failures = [text for began, _, text in self.record.failures if began > self.calm_since] + complaints
            if failures and (self.frozen_at > self.calm_since or self.term() != self.calm_term):
                self.say(f"{len(failures)} failures do not count: the overloaded machine has frozen or caused an election")
                self.begin_calm()
            else:
                self.record.problems += [("isolation", f"during {action}: {text.strip()}") for text in failures]
        if self.record.problems:
            raise RoundFailed

    def fault_step(self, name, action, rng):
        with contextlib.ExitStack() as stack:
            process = stack.enter_context(self.careless_client(action, rng)) if action else None
            self.watch_daemons(rng.random() * 0.5)
            with FAULTS[name](self, rng) as (affected, detail):
                self.say(f"{name}: {detail}")
                self.watch_daemons(rng.uniform(0.5, 3) + (2 if name == "foreign-cluster" else 0), affected)
            if process:
                process.kill()
        for node in self.deployment.nodes:
            node.wait_serving(self.log_in)
        self.daemons.update({node: node.daemons() for node in affected})
        self.settle()
        self.begin_calm()

    def take_steps(self, steps, seconds):
        """Each kind of step comes once before any comes again. `seconds`, unless 0, replaces `steps`."""
        wanted = self.only or [*careless.ACTIONS, *FAULTS]
        names = [name for name in wanted if self.auth or name != "login-rush"] or ["hang-ups"]
        end = time.monotonic() + seconds
        for name in shuffled_forever(self.rng, names):
            if (self.steps and time.monotonic() > end) if seconds else self.steps == steps:
                return
            self.steps, self.activity = self.steps + 1, name
            rng = random.Random(f"{self.seed} step {self.steps}")
            if name in FAULTS:
                self.fault_step(name, rng.choice([None, rng.choice(list(careless.ACTIONS))]), rng)
            else:
                self.careless_step(name, rng)

    # ---- checks after the round ----

    def read_history(self):
        last = until("a write at a member succeeds", self.touch_watched_keys, self.timeout_s, 0.1)
        endpoint, events = self.deployment.members[0].endpoint, []
        key, end = endpoint.prefix("w/")
        with wire.Http2(endpoint) as c:
            stream = c.start(wire.WATCH, create_request(key=key, range_end=end, start_revision=1), self.log_in(c))
            while not events or events[-1][0] < last:
                c.wait(lambda: stream.has_message() or stream.ended)
                if not stream.has_message():
                    raise Failure(f"cannot read the history: {stream}")
                events += orderly.events_of(endpoint, Response(stream.take_message()))
        return events

    def check_histories(self):
        # What clients still add must not be newer than the history.
        record = self.record
        ops, transcripts = list(record.ops), [(name, list(entries)) for name, entries in list(record.transcripts)]
        events = self.read_history()
        history, applied = watch_checker.History(events), set(events)
        if not any(client.thread.is_alive() for client in self.clients):  # or a write in flight would be missing
            record.problems += [("linearizability", text) for text in checker.check(ops)]
        record.problems += [("lost-write", f"{op} is not in the history") for op in ops
                            if op.end and op.write and (op.write_revision, op.key, op.write.encode()) not in applied]
        values = collections.Counter(value for _, key, value in events if key in orderly.REGISTERS)
        record.problems += [("repeated-write", f"{value!r} was written {n} times") for value, n in values.items() if n > 1]
        for name, transcript in transcripts:
            if found := watch_checker.check(transcript, history):
                record.problems.append((found[0], f"{name}: {found[1]}"))
        holds = sorted(record.lock_holds)
        record.problems += [("lock", f"{a[2]} and {b[2]} held the lock at once")
                            for a, b in zip(holds, holds[1:]) if b[0] < a[1]]
        entries = collections.Counter(type(entry).__name__ for _, transcript in transcripts for entry in transcript)
        return (f"{self.steps} steps, {len(ops)} operations, {len(holds)} locks, {entries['Created']} watches, "
                f"{entries['Events']} event responses, {entries['Progress']} progress notifications, "
                f"{len(record.failures)} failed calls; peak MB: {dict(self.peak_mb)}")

    def stop_clients(self, timeout_s):
        self.record.stopping.set()
        deadline = time.monotonic() + timeout_s
        for client in self.clients:
            client.thread.join(max(0, deadline - time.monotonic()))

    def run(self, steps, seconds):
        """Returns a summary, or raises Failure."""
        self.say(f"seed {self.seed}: auth {self.auth}, TLS {self.tls}, {' and '.join(self.modes)}")
        with Deployment(self.target, 3, self.modes, SETTINGS, self.tls, self.timeout_s) as self.deployment:
            try:
                with contextlib.suppress(RoundFailed):
                    self.set_up()
                    self.take_steps(steps, seconds)
                self.record.problems += [("memory", f"{daemon} exceeded {MEMORY_MB_MAX} MB during {activity}; peak MB: "
                                          f"{dict(self.peak_mb)}") for daemon, activity in self.oversized.items()]
                self.stop_clients(2 if self.record.problems else self.timeout_s)
                summary = self.check_histories()
                if not self.record.problems:
                    self.deployment.stop()
            except (Failure, OSError) as e:
                self.record.problems.append(("no-recovery", str(e) if isinstance(e, Failure) else traceback.format_exc()))
            finally:
                self.record.stopping.set()
                for client in self.clients:
                    client.channel.close()
            if self.record.problems:
                raise Failure(describe(self.record.problems))
        return summary


def read(path):
    with contextlib.suppress(OSError), open(path, encoding="utf-8") as f:
        return f.read()
    return ""


def describe(problems):
    by_class = collections.defaultdict(list)
    for kind, text in problems:
        by_class[kind].append(text)
    return "\n".join(f"{kind} ({len(texts)}): {text}" for kind, texts in by_class.items()
                     for text in list(dict.fromkeys(texts))[:4])
