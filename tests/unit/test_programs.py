"""Runs each Criterion program in the optimized build, and as unit/sanitized/NAME under ASan and UBSan.

The sanitizers make a test about five times as slow, so they get the few exhaustive tests only in a long run. The same holds
for those that examine the real allocator.
"""

import functools
import re
import subprocess
import tempfile

from tests.lib import TESTS, TOP, Failure, expect, expect_in, options
from tests.lib.definition import report_part, report_skipped_part
from tests.lib.places import ASAN_BUILD, GCC_BUILD
from tests.lib.runner.process import Timeout

MAKEFILES = "".join(path.read_text() for path in TOP.glob("*/subdir.am")).replace("\\\n", "")
RULES = re.findall(r"^tests_unit_test_(\w+)_SOURCES \+?=(.*)", MAKEFILES, re.M)
BUILT = {program: [file for name, files in RULES if name == program for file in re.findall(r"tests/unit/test_\w+\.c", files)]
         for program, _ in RULES}
FORGOTTEN = {path.stem.removeprefix("test_"): [f"tests/unit/{path.name}"] for path in sorted(TESTS.glob("unit/*.c"))
             if re.search(r"^Test\(", path.read_text(), re.M) and not any(f"tests/unit/{path.name}" in files for files in BUILT.values())}
FILES = dict(sorted((BUILT | FORGOTTEN).items()))
SOURCES = {program: "".join((TOP / file).read_text() for file in files) for program, files in FILES.items()}
EXHAUSTIVE = {
    "bbolt": ["each_bit_of_the_structure_flipped"],
    "fair": ["a_lone_flood_keeps_its_rate_and_a_light_client_its_latency"],
    "json_encoder": ["equals_the_whole_encoder"],
    "kv_index": ["equals_model_mostly_puts"],
    "kv_model": ["long_history"],
    "settings_daemons": ["no_value_that_passed_ends_a_daemon"],
    "settings_yaml": ["random_damage"],
    "wal": ["random_runs_with_crashes"],
    "watch": ["model_with_little_credit"],
}
NEEDS_REAL_MEMORY = re.compile(r"mallinfo|ru_minflt|SHADOWED|__SANITIZE_ADDRESS__")
IGNORED_BY_CRITERION = re.compile(r"ERROR: \w+Sanitizer|runtime error:|during its setup or teardown")
PLANTED = "tests/unit/planted/exits"
PROGRESS = re.compile(r"^\[(RUN |PASS|FAIL|SKIP)\] (\w+::\w+)", re.M)
TAP_LINE = re.compile(r"^(ok|not ok) - (\w+)::(\w+)(.*)((?:\n  .*)*)", re.M)


def part_name(program, suite, name):
    return name if suite == program else f"{suite}/{name}"


def declared(program):
    """Tests that a macro makes are missing here, and run only with the whole program."""
    return [part_name(program, *found) for found in re.findall(r"^Test\((\w+),\s*(\w+)", SOURCES[program], re.M)]


def optimized(program):
    """The tests that only a long run repeats under the sanitizers."""
    tests = re.findall(r"^Test\((\w+),\s*(\w+)(.*?)^}", SOURCES[program], re.M | re.S)
    return [*EXHAUSTIVE.get(program, ()),
            *(part_name(program, suite, name) for suite, name, body in tests if NEEDS_REAL_MEMORY.search(body))]


def pattern_of(program, name):
    """A filter of Criterion."""
    return name if "/" in name else f"{program}/{name}"


def needs(build, program):
    return [] if program in FORGOTTEN else [f"{build}:tests/unit/test_{program}"]


def is_chosen(name, pattern):
    return not pattern or (name not in pattern[2:-1].split("|") if pattern.startswith("!") else name == pattern)


def run(build, program, pattern, path=None):
    """The results by name as (passed, seconds, text), the reasons of skipped tests, and any failure of the program."""
    with tempfile.NamedTemporaryFile("r", errors="replace") as tap, tempfile.TemporaryFile("a+", errors="replace") as log:
        try:
            status = subprocess.call([path or f"tests/unit/test_{program}", "--verbose", f"--tap={tap.name}",
                                      *[f"--filter={pattern}"] * bool(pattern)], cwd=build, stdout=log, stderr=log)
        except Timeout as e:
            log.seek(0)
            last = {name: event for event, name in PROGRESS.findall(log.read())}
            raise Failure(f"{e}; still running: {', '.join(name for name in last if last[name] == 'RUN ')}") from None
        log.seek(0)
        output = "".join(line for line in log if not line.startswith(("[RUN ]", "[PASS]", "[SKIP]")))
        results, skipped = {}, {}
        for verdict, suite, name, rest, details in TAP_LINE.findall(tap.read()):
            if not is_chosen(f"{suite}/{name}", pattern):  # Criterion reports the others as skipped.
                continue
            if "# SKIP" in rest:
                skipped[part_name(program, suite, name)] = rest.partition("# SKIP")[2].strip()
            else:
                seconds = re.search(r"\(([\d.]+)s\)", rest)
                results[part_name(program, suite, name)] = (
                    verdict == "ok", float(seconds[1]) if seconds else 0, f"in {build.name}:{rest}{details}")
    has_failed = status != 0 or bool(IGNORED_BY_CRITERION.search(output))
    return results, skipped, f"status {status} in {build.name}:\n{output}" * has_failed


def report(build, program, parts, omitted=()):
    if program in FORGOTTEN:
        raise Failure(f"no program has {FILES[program][0]}; add one to tests/subdir.am, as tests/README.md shows")
    expect("names in EXHAUSTIVE without a test", set(EXHAUSTIVE.get(program, ())) - set(declared(program)), set())
    whole, errors = f"!({'|'.join(pattern_of(program, name) for name in omitted)})" if omitted else None, []
    for pattern in [pattern_of(program, name) for name in parts or ()] or [whole]:
        results, skipped, error = run(build, program, pattern)
        for name, (passed, seconds, text) in results.items():
            report_part(name, passed, seconds, "" if passed else text)
        for name, reason in skipped.items():
            report_skipped_part(name, reason)
        expect(f"tests that match {pattern}: {error}", results or skipped or set(declared(program)) == set(omitted))
        errors += [error] * bool(error)
    if errors:
        raise Failure("\n".join(errors))


each_program = options(cases={program.replace("_", "-"): program for program in SOURCES}, timeout_s=600,
                       covers=lambda program: FILES[program] + re.findall(r'^#include "(.*)"', SOURCES[program], re.M))


@each_program
@options(name="{}", parts=declared, needs=functools.partial(needs, "gcc"))
def test_program(program, parts=None):
    report(GCC_BUILD, program, parts)


@each_program
@options(name="sanitized/{}", needs=functools.partial(needs, "asan"), in_long={"is_whole": True})
def test_sanitized(program, only=(), *, is_whole=False):
    """The program counts as one test, because each of its tests is counted in the other build."""
    report(ASAN_BUILD, program, only, () if is_whole else optimized(program))


@options(name="early-exit-is-a-failure", needs=[f"gcc:{PLANTED}"], covers=["tests/unit/criterion_support.c"])
def test_early_exit_is_a_failure():
    for name, may_pass in {"in_the_body": False, "in_the_setup": False, "without_handlers": False, "in_a_child": True}.items():
        results, _, error = run(GCC_BUILD, "exits", f"exits/{name}", PLANTED)
        expect(f"whether {name} has passed", name in results and results[name][0], may_pass)
        expect(f"whether its program has passed: {error}", not error, may_pass)


@options(name="failed-assertions-are-reported", needs=[f"gcc:{PLANTED}"],
         covers=["tests/unit/criterion_support.c", "tests/unit/include/criterion/criterion.h"])
def test_failed_assertions_are_reported():
    for name, messages in {"after_a_failed_assertion": ["the sum is 2"],
                           "after_failed_expectations": ["stdout is not null", '("one") == ("two")']}.items():
        results, _, error = run(GCC_BUILD, "exits", f"exits/{name}", PLANTED)
        expect(f"whether {name} has passed", results[name][0], False)
        expect(f"whether it went on and crashed: {error}", "CRASH" in error, False)
        for message in [*messages, "planted/exits.c:"]:
            expect_in(message, error)
