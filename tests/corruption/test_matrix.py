"""Corrupts the files of real members, or makes their I/O fail, and compares every response with the acknowledged writes.

Preparing a cluster costs more than a case does, so each test runs all the seeds that need one kind of cluster.
"""

import collections
import contextlib
import faulthandler
import os
import shutil
import tempfile
import time

import grpc

from tests.corruption.cases import IO_CALLS, SHAPES, Case, Changed
from tests.corruption.fixture import Fixture, Stuck, scrub_flags
from tests.corruption.oracle import Wrong
from tests.lib import Failure, Skip, expect, options
from tests.lib.definition import describe
from tests.lib.places import LOGS

FIXTURES = {f"{word}-{variant}": (size, variant) for size, word in ((3, "three"), (1, "single"))
            for variant in ("plain", "secure", "rolled")}
CASE_PATIENCES = 10  # after which a case shows where it hangs
UNREACHED_CALL = 1_000_000


class Matrix:
    """Runs cases on the fixtures that they need. `replay` gives the arguments of ./check for the name of a case."""

    def __init__(self, target, build_dir, replay, file, patience, failures, keep_data):
        self.target, self.build_dir, self.replay, self.file, self.patience = target, build_dir, replay, file, patience
        self.failures_dir, self.keep_data = failures or LOGS / "corruption/failures", keep_data
        self.fixtures, self.failed = {}, []
        self.outcomes = collections.defaultdict(collections.Counter)  # by kind of file
        # gRPC shuts down with its last channel, and can hang or crash if it does so after every case.
        self.idle_channel = grpc.insecure_channel(f"unix:{build_dir}/unused")

    def run(self, name):
        faulthandler.dump_traceback_later(CASE_PATIENCES * self.patience)
        case, start, error = Case(name, self.file), time.monotonic(), ""
        key = case.size, case.variant
        if key not in self.fixtures:
            self.fixtures[key] = Fixture(self.target, *key, self.patience)
        fixture = self.fixtures[key]
        try:
            if not fixture.prepared:
                fixture.prepare()
            outcome = case.run(fixture, self.build_dir)
        except (Wrong, Changed, Stuck) as e:
            outcome, error = "STUCK" if isinstance(e, Stuck) else type(e).__name__.upper(), f"\n    {e}"
        except Exception as e:
            outcome, error = "ERROR", f"\n{describe(e)}"
        except BaseException:
            print(f"interrupted in case {name}; replay with: ./check {self.replay(name)}")
            raise
        finally:
            faulthandler.cancel_dump_traceback_later()
            fixture.kill(*fixture.members)
        # A daemon that meets the injected fault while it starts logs the cause and exits.
        if crashed := fixture.cluster.crash_report(planned=r"ended with status 1\b"):
            outcome, error = "CRASH", f"{error}\n    {crashed}"
        line = f"case {name} {outcome} ({time.monotonic() - start:.1f} s): {'; '.join(case.notes)}"
        print(line)
        if error:
            self.failed.append(f"{line}{error}\n    kept in {self.keep(fixture, name)}\n"
                               f"    replay with: ./check {self.replay(name)}{f' --with file={self.file}' * bool(self.file)}")
        if not fixture.prepared:
            del self.fixtures[key]
        for kind in [*case.kinds, ""]:
            self.outcomes[kind][outcome] += 1
        return case

    def keep(self, fixture, name):
        """Only the logs by default: thousands of failures must not fill the disk."""
        os.makedirs(self.failures_dir, exist_ok=True)
        directory = tempfile.mkdtemp(prefix=f"{name}-", dir=self.failures_dir)
        for member in fixture.members:
            with open(os.path.join(directory, f"{member.name}.log"), "w", encoding="utf-8") as f:
                f.write(member.log())
            if self.keep_data and os.path.isdir(member.data_dir):
                shutil.copytree(member.data_dir, os.path.join(directory, member.name))
        return directory

    def summary(self, kind=""):
        return ", ".join(f"{count} {outcome}" for outcome, count in self.outcomes[kind].most_common())


def has_room(directory):
    return os.access(directory, os.W_OK) and shutil.disk_usage(directory).free > 4 << 30


@contextlib.contextmanager
def matrix_in(directory, target, *settings):
    """Fails at its end, with all cases that have failed."""
    if not scrub_flags(target):
        print("this build has no scrub-interval")
    faulthandler.enable()
    directory = directory or ("/dev/shm" if has_room("/dev/shm") else None)
    # /dev/shm may be mounted noexec, so the library lives elsewhere.
    with tempfile.TemporaryDirectory(prefix="cm-", dir=directory) as data, tempfile.TemporaryDirectory() as build:
        os.environ["CLUSTER_TEST_DIR"] = data
        matrix = Matrix(target, build, *settings)
        try:
            yield matrix
        finally:
            for kind in sorted(filter(None, matrix.outcomes)):
                print(f"{kind:28}", matrix.summary(kind))
            print(*matrix.failed, sep="\n")
    if matrix.failed:
        raise Failure(f"{len(matrix.failed)} cases have failed: {matrix.summary()}")


# 69 is the first seed of three-rolled.
@options(cases=list(FIXTURES), name="matrix/{}", seeds=[*range(1, 31), 69], long_seeds=range(1, 101), timeout_s=900)
def test_matrix(fixture, target, seeds, shape=tuple(SHAPES), file="", repeat=1, patience=40.0, dir="", failures="",
                keep_data=False):
    expect(f"shapes that are not among {list(SHAPES)}", set(shape) - SHAPES.keys(), set())
    cases = [Case(str(seed)) for seed in seeds]
    names = [case.name for case in cases if (case.size, case.variant) == FIXTURES[fixture] and case.shape in shape]
    if not names:
        raise Skip("none of the seeds needs this cluster")
    with matrix_in(dir, target, lambda name: f"corruption/matrix/{fixture} --seeds {name}", file, patience, failures,
                   keep_data) as matrix:
        for name in names * repeat:
            matrix.run(name)
    return matrix.summary()


@options(cases={"-".join(kind): kind for kind in IO_CALLS}, name="sweep/{}", timeout_s=3600)
def test_sweep(kind, target, calls=(), repeat=1, patience=40.0, dir="", failures="", keep_data=False):
    """An I/O error at each call of one kind, or at those with the numbers `calls`."""
    def replay(name):
        return f"corruption/sweep/{'-'.join(kind)} --with calls={name.rpartition(':')[2]}"

    with matrix_in(dir, target, replay, "", patience, failures, keep_data) as matrix:
        def fail_at(number):
            return matrix.run(f"{':'.join(kind)}:{number}")

        for number in list(calls or range(1, fail_at(UNREACHED_CALL).calls_seen + 1)) * repeat:
            fail_at(number)
    return matrix.summary()
