"""What a seed stands for, and the course of each kind of case."""

import errno
import os
import random
import re

from tests.corruption import damage, io_fault
from tests.corruption.fixture import SCRUB_S, Exited, Stuck
from tests.corruption.oracle import Refused
from tests.lib import hold, until

SHAPES = {"one": 10, "two": 3, "single": 3, "io": 4}  # of every 20 seeds
# About as many calls as the course of an "io" case makes. The sweep counts them instead.
IO_CALLS = {("raftd", "write"): 66, ("raftd", "sync"): 76, ("raftd", "rename"): 5,
            ("stored", "write"): 95, ("stored", "sync"): 67, ("stored", "rename"): 14}
WAY_OUT = re.compile(r"\brestore\b")
EXIT_DISPLACED = 3
STARTED = "leader of term"  # An election writes to the WAL.


class Changed(Exception):
    """A single member that found corruption has changed or removed files."""


class Case:
    """name: a seed, or DAEMON:CALL:N for an I/O error at that call."""

    def __init__(self, name, only_file=""):
        self.name, self.only_file = name, only_file
        self.rng = rng = random.Random(name)
        self.io = None
        if name.isdigit():
            self.shape = [shape for shape, share in SHAPES.items() for _ in range(share)][int(name) * 7 % 20]
        else:
            daemon, call, n = name.split(":")
            self.shape, self.io = "io", (daemon, call, int(n))
        self.variant = rng.choices(("plain", "secure", "rolled"), (15, 4, 1))[0]
        self.size = 1 if self.shape == "single" or (self.shape == "io" and not self.io and rng.random() < 0.25) else 3
        self.role = rng.choice(("leader", "follower"))
        self.moment = rng.choice(("stopped", "killed", "running", "running"))
        self.notes = [self.shape, self.variant]
        self.kinds = []
        self.calls_seen = 0

    def run(self, fixture, build_dir):
        """Returns the outcome of a case that passed."""
        fixture.restore(self.name)
        if self.shape == "io":
            return self.run_io(fixture, build_dir)
        fixture.launch(*fixture.members)
        fixture.write(self.rng.randint(1, 15))
        return self.run_single(fixture) if self.shape == "single" else self.run_cluster(fixture)

    def older_copies(self, fixture, member):
        return fixture.copies[member] + [damage.read_tree(member.data_dir)]

    def take_down(self, fixture, members):
        if self.moment != "running":
            (fixture.stop if self.moment == "stopped" else fixture.kill)(*members)

    def hit(self, member, older):
        seed = f"{self.name} {len(self.kinds)}"
        only = self.only_file
        if self.kinds:  # The second victim is often hit in the same kind of file, at another place.
            only = self.kinds[0] if random.Random(f"{seed} same").random() < 0.25 else ""

        def corrupt():
            name = damage.choose_file(seed, member.data_dir, only)
            rng = random.Random(seed)
            return name, damage.corrupt(rng, member.data_dir, name, rng.choice(damage.METHODS), older)
        # A running member may have just removed the file.
        name, done = until(f"a file of {member.name} is corrupted", corrupt, pause_s=0, despite=FileNotFoundError)
        self.kinds.append(damage.kind_of(name))
        self.notes.append(f"{member.name} {name} {done}")
        return name

    def run_cluster(self, fixture):
        rng, leader = self.rng, fixture.leader()
        order = [member for member in fixture.members if member is not leader]
        order.insert(0 if self.role == "leader" else 2, leader)
        victims, others = (order[:2], order[2:]) if self.shape == "two" else (order[:1], order[1:])
        self.notes.append(f"{self.moment} {self.role}")
        older = {member: self.older_copies(fixture, member) for member in victims}
        # A follower that needs a snapshot gives the corruption a way to spread.
        lagging = others[0] if self.shape == "one" and rng.random() < 0.3 else None
        if lagging:
            self.notes.append(f"{lagging.name} lags")
            fixture.kill(lagging)
        # Without the wait in outrun(), the Raft log and the checkpoint are those of the last start.
        if lagging or rng.random() < 0.3:
            fixture.outrun()
        fixture.write(rng.randint(1, 15))
        if rng.random() < 0.3:
            fixture.compact(25)
        fixture.retry("a reference hash", fixture.probes(others[-1]).hash)

        self.take_down(fixture, victims)
        displaced = set()
        for member in victims:
            if self.hit(member, older[member]) == "member/wal/" and self.moment == "running":
                displaced.add(member)
        # A member exits when its WAL directory is displaced under it, and repairs itself at the next start.
        fixture.may_restart = lambda m: m in displaced and m.proc.returncode == EXIT_DISPLACED
        fixture.launch(*(member for member in fixture.members if member not in fixture.connections))
        if sum(kind.startswith("member/wal/") for kind in self.kinds) == 2:
            return self.without_quorum(fixture)
        self.exercise(fixture, victims)
        repaired = any(fixture.repaired(member) for member in victims)
        if self.moment == "running":  # Some files are read only at a start.
            self.notes.append("restarted")
            for member in victims:
                rng.choice((fixture.stop, fixture.kill))(member)
                fixture.launch(member)
                fixture.converge(member)
                repaired |= fixture.repaired(member)
            fixture.write(2)
        fixture.converge()
        self.notes.append(f"without {others[0].name}")
        fixture.kill(others[0])  # The victims must count for the quorum again.
        fixture.write(1)
        return "repaired" if repaired else "served"

    def exercise(self, fixture, victims):
        """Reads, writes or the scrub meet the corruption first."""
        first = self.rng.choice(("reads", "reads", "writes", "scrub"))
        if first == "scrub":
            hold("the scrub gets a chance to be the first", 2 * SCRUB_S)
        elif first == "reads":
            fixture.converge(*victims)
        fixture.write(self.rng.randint(3, 12))
        if self.size > 1 and self.rng.random() < 0.3:
            fixture.compact(20)
        fixture.converge(*victims)

    def without_quorum(self, fixture):
        """Two members may have forgotten their votes, so the cluster may wait. It must not be wrong."""
        fixture.oracle.issue_random(fixture.rng)
        for _ in range(3):
            for connection in fixture.connections.values():
                try:
                    fixture.oracle.flush(connection)
                except Refused:
                    pass
            fixture.probe(*fixture.members)
        return "no quorum"

    def run_single(self, fixture):
        member, = fixture.members
        self.notes.append(self.moment)
        older = self.older_copies(fixture, member)
        if self.rng.random() < 0.5:
            fixture.outrun()
        fixture.write(self.rng.randint(1, 15))
        # The hash waits until LevelDB has every write. Before that, the WAL's end has no witness.
        fixture.retry("a reference hash", fixture.probes(member).hash)
        self.take_down(fixture, [member])
        log_start = member.log_mark()  # A running member may report the corruption at once.
        name = self.hit(member, older)
        before = damage.read_tree(member.data_dir)
        starting = self.moment != "running"
        try:
            if not starting:
                self.exercise(fixture, [member])
                fixture.stop(member)
                self.notes.append("restarted")
                before, log_start, starting = damage.read_tree(member.data_dir), member.log_mark(), True
            fixture.launch(member)
            self.exercise(fixture, [member])
            return "served"
        except Exited:
            fixture.kill(member)
        log, after = member.log()[log_start:], damage.read_tree(member.data_dir)
        if member.proc.returncode <= 0 or not WAY_OUT.search(log):
            raise Stuck(f"exit status {member.proc.returncode} without the way out: {log[-300:]!r}")
        if starting and STARTED not in log:
            # Lock files hold no data, and a start needs them before it may read anything.
            changed = [n for n in sorted(before.keys() | after.keys())
                       if before.get(n, 0) != after.get(n, 0) and not n.lower().endswith("lock")]
            if name.startswith("member/wal/"):  # The intact keyspace is opened, to learn who the members are.
                changed = [n for n in changed if not n.startswith("member/db/")]
                if "member/wal/" not in before:  # A start creates the empty directory to lock it.
                    changed = [n for n in changed if n != "member/wal/"]
                if "a torn tail of" in log:  # Zeroed sectors in the last write look like a power failure.
                    changed = [n for n in changed if n != name]
            if changed:
                raise Changed(f"the start that found the corruption changed {changed}")
        for suffix in (".ldb", ".wal"):  # LevelDB may have merged tables while it was open.
            intact, left = (sum(len(content[0]) for n, content in tree.items() if n.endswith(suffix) and n != name)
                            for tree in (before, after))
            if left < intact / 2:
                raise Changed(f"{left} of {intact} bytes of intact {suffix} files are left")
        return "refused to start" if starting and STARTED not in log else "exited"

    def run_io(self, fixture, build_dir):
        """The victim starts, receives a snapshot, applies writes, checkpoints, compacts, stops and starts again."""
        rng = self.rng
        daemon, call = rng.choice(sorted(IO_CALLS))
        daemon, call, n = self.io or (daemon, call, rng.randint(1, IO_CALLS[daemon, call]))
        error, count = rng.choice((errno.EIO, errno.ENOSPC)), rng.choice((1, 1, 3))
        self.notes.append(f"{self.size} members, {count} x {errno.errorcode[error]} from {call} {n} of {daemon}")
        victim, *others = fixture.members
        plan = io_fault.Plan(io_fault.build(build_dir), victim, daemon, call, n, count, error, partial=rng.random() < 0.5)
        restarts = iter(range(count))
        # An error during the start may end the member. The service manager then starts it again.
        fixture.may_restart = lambda m: m is victim and plan.failed_path() and next(restarts, None) is not None
        try:
            if others:
                fixture.launch(*others)
                fixture.outrun()
            fixture.launch(victim)
            fixture.converge(victim)
            if others and self.role == "leader":
                self.notes.append("as leader")
                fixture.make_leader(victim)
            fixture.outrun()
            fixture.compact(20)
            fixture.converge(victim)
            fixture.stop(victim)
            fixture.launch(victim)
            fixture.write(2)
            fixture.converge()
        finally:
            self.calls_seen = plan.calls_seen()
            if plan.failed_path():
                self.notes.append(f"on {plan.failed_path()}")
                self.kinds.append(f"{call} {damage.kind_of(os.path.basename(plan.failed_path()))}")
        return "recovered" if plan.failed_path() else "call not reached"
