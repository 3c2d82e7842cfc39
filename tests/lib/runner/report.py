"""Turns the output of jobs into results, and prints them with a summary.

Each test counts once. A group counts as its parts, and a build only if it fails.
"""

import collections
import re
import time
from dataclasses import dataclass, field

from ..places import LOGS, TOP
from .process import SKIP_STATUS

PASSED, FAILED, SKIPPED = "ok  ", "FAIL", "skip"
PART_LINE = re.compile(r"(ok  |FAIL|skip) (\S+?)(?: \(([\d.]+) s\))?(?:: (.*))?")
TIMES = LOGS / "times.tsv"  # the seconds, the seconds of CPU, and the name of each job
SHOWN_LINES, REPEATED_LINES, SLOWEST = 150, 25, 10


@dataclass
class Result:
    name: str
    verdict: str
    seconds: float = 0.0
    lines: list = field(default_factory=list)

    def text(self, limit):
        if self.verdict != FAILED:
            took = f" ({self.seconds:.1f} s)" * (self.verdict == PASSED)
            return f"{self.verdict} {self.name}{took}: {self.lines[-1] if self.lines else ''}".removesuffix(": ")
        lines = [line for line in self.lines if line.strip()]
        if len(lines) > limit:
            lines = [*lines[:limit // 2], f"[{len(lines) - limit // 2 * 2} more lines]", *lines[-(limit // 2):]]
        return "\n     ".join([f"{FAILED} {self.name} ({self.seconds:.1f} s):", *lines])


def _parts(child):
    """The results that a group has printed, and its other lines."""
    results, others = [], []
    for line in child.lines:
        if found := PART_LINE.fullmatch(line):
            results.append(Result(f"{child.test.name}/{found[2]}", found[1], float(found[3] or 0), [found[4] or ""]))
        elif results and results[-1].verdict == FAILED and line.startswith("    "):
            results[-1].lines.append(line[4:].removeprefix(" "))
        else:
            others.append(line)
    return results, others


def results_of(child):
    test, verdict = child.test, {0: PASSED, SKIP_STATUS: SKIPPED}.get(child.status, FAILED)
    results, others = _parts(child)
    if test.parts is None:
        has_failed_part = any(result.verdict == FAILED for result in results)
        return [Result(test.name, FAILED if has_failed_part else verdict, child.seconds, child.lines)]
    missing = [part for part in test.parts if f"{test.name}/{part}" not in {result.name for result in results}]
    failed = [result for result in results if result.verdict == FAILED]
    if failed:
        failed[-1].lines += others
    elif verdict != PASSED:
        results.append(Result(test.name, verdict, child.seconds, others))
    elif missing or not results:
        results.append(Result(test.name, FAILED, child.seconds, [f"no result of {', '.join(missing) or 'any part'}", *others]))
    return results


class Report:
    def __init__(self, progress):
        self.start, self.results, self.jobs, self.progress = time.monotonic(), [], [], progress
        TIMES.write_text("")

    def _print(self, text):
        print(f"{time.monotonic() - self.start:4.0f} s  {text}", flush=True)

    def add(self, child):
        results = results_of(child)
        self.jobs.append(child)
        with TIMES.open("a") as times:
            print(f"{child.seconds:.1f}\t{child.cpu_s:.1f}\t{child.test.name}", file=times)
        if child.test.needs is not None or results[0].verdict == FAILED:
            self.results += results
        passed = sum(result.verdict == PASSED for result in results)
        self.progress.record(child.test, passed if passed == len(results) else 0)
        for result in results:
            if result.verdict == FAILED:
                result.lines.append(f"its output is in {child.log.relative_to(TOP)}")
            if result.verdict != PASSED or passed == 1:
                self._print(result.text(SHOWN_LINES))
        if passed > 1:
            self._print(f"{PASSED} {child.test.name} ({child.seconds:.1f} s): {passed} tests")

    def resume(self, tests):
        """Counts the tests that have passed before, and returns the others."""
        passed = self.progress.passed(tests)
        self.results += [Result(name, PASSED) for name, count in passed.items() for _ in range(count)]
        print(f"{sum(passed.values())} tests have passed earlier with the same sources, and are not run again", flush=True)
        return [test for test in tests if test.name not in passed]

    def add_without(self, test, build):
        """Records a test that cannot start, because this build has failed or was skipped."""
        if build.status == SKIP_STATUS:
            self.skip(test, build.lines[-1])
        else:
            self.results.append(Result(test.name, FAILED))

    def skip(self, test, reason):
        self.results.append(Result(test.name, SKIPPED, lines=[reason]))

    def _print_stages(self):
        counts = collections.Counter((result.name.partition("/")[0], result.verdict) for result in self.results)
        stages = sorted({stage for stage, _ in counts} | {job.test.name.partition("/")[0] for job in self.jobs})
        print(f"\n{'stage':12} {'passed':>7} {'failed':>7} {'skipped':>7} {'seconds':>8} {'of CPU':>7}")
        for stage in stages:
            jobs = [job for job in self.jobs if job.test.name.partition("/")[0] == stage]
            print(f"{stage:12}", *(f"{counts[stage, verdict]:7}" for verdict in (PASSED, FAILED, SKIPPED)),
                  f"{sum(job.seconds for job in jobs):8.0f} {sum(job.cpu_s for job in jobs):7.0f}")

    def finish(self):
        """Prints the summary, and returns the exit status."""
        tests = sorted((job for job in self.jobs if job.test.needs is not None), key=lambda job: -job.seconds)
        if len(tests) > 1:
            self._print_stages()
            print(f"\nThe slowest (all are in {TIMES.relative_to(TOP)}):")
            for job in tests[:SLOWEST]:
                print(f"{job.seconds:6.1f} s  {job.test.name}")
        passed, failed, skipped = ([result for result in self.results if result.verdict == verdict]
                                   for verdict in (PASSED, FAILED, SKIPPED))
        if skipped:
            print("\nSkipped:", *(result.text(0) for result in skipped), sep="\n")
        if failed and len(tests) > 1:
            print("\nThe failures again:", *(result.text(REPEATED_LINES) for result in failed if result.lines), sep="\n")
        if unbuilt := sum(not result.lines for result in failed):
            print(f"\n{unbuilt} could not start, because a build has failed")
        if not passed and not failed:
            print("\nno test could run, which counts as a failure")
            failed = [None]
        print(f"\n{len(skipped)} skipped, in {time.monotonic() - self.start:.0f} s")
        print(f"{len(passed)} passed, {len(failed)} failed", flush=True)
        return int(bool(failed))
