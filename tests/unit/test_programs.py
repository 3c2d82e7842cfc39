"""Runs each Criterion program of the build, in the optimized build and under the address and undefined-behavior sanitizers.

A test passes if it passes in both. It is skipped only if both builds skip it. The sanitizers make a test about five times as
slow, so the few exhaustive ones run under them only in a long run, or when they are chosen by name.
"""

import collections
import re
import subprocess
import tempfile

from tests.lib import TESTS, TOP, Failure, expect, options
from tests.lib.definition import report_part, report_skipped_part
from tests.lib.places import ASAN_BUILD, GCC_BUILD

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
    "deaths": ["a_row_is_told_ever_more_rarely", "reasons_that_take_turns_are_told_as_rarely"],
    "fair": ["a_lone_flood_keeps_its_rate_and_a_light_client_its_latency"],
    "json_encoder": ["equals_the_whole_encoder"],
    "kv_index": ["equals_model_mostly_puts"],
    "kv_model": ["long_history"],
    "settings_daemons": ["no_value_that_passed_ends_a_daemon"],
    "settings_yaml": ["random_damage"],
    "wal": ["random_runs_with_crashes"],
    "watch": ["model_with_little_credit"],
}
IGNORED_BY_CRITERION = re.compile(r"ERROR: \w+Sanitizer|runtime error:|during its setup or teardown")
TAP_LINE = re.compile(r"^(ok|not ok) - (\w+)::(\w+)(.*)((?:\n  .*)*)", re.M)


def part_name(program, suite, name):
    return name if suite == program else f"{suite}/{name}"


def declared(program):
    """Tests that a macro makes are missing here, and run only with the whole program."""
    return [part_name(program, *found) for found in re.findall(r"^Test\((\w+),\s*(\w+)", SOURCES[program], re.M)]


def run(build, program, pattern):
    """The results by name as (passed, seconds, text), the reasons of skipped tests, and any failure of the program."""
    with tempfile.NamedTemporaryFile("r", errors="replace") as tap:
        done = subprocess.run([f"tests/unit/test_{program}", f"--tap={tap.name}", *[f"--filter={pattern}"] * bool(pattern)],
                              cwd=build, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace",
                              check=False)
        results, skipped = {}, {}
        for verdict, suite, name, rest, details in TAP_LINE.findall(tap.read()):
            if pattern and not pattern.startswith("!") and pattern != f"{suite}/{name}":
                continue
            if "# SKIP" in rest:
                skipped[part_name(program, suite, name)] = rest.partition("# SKIP")[2].strip()
            else:
                seconds = re.search(r"\(([\d.]+)s\)", rest)
                results[part_name(program, suite, name)] = (
                    verdict == "ok", float(seconds[1]) if seconds else 0, f"in {build.name}:{rest}{details}")
    has_failed = done.returncode != 0 or bool(IGNORED_BY_CRITERION.search(done.stdout))
    return results, skipped, f"status {done.returncode} in {build.name}:\n{done.stdout}" * has_failed


@options(cases={program.replace("_", "-"): program for program in SOURCES}, name="{}", parts=declared, timeout_s=600,
         in_long={"sanitize_all": True},
         needs=lambda program: [f"{build}:tests/unit/test_{program}" for build in ("gcc", "asan") if program not in FORGOTTEN],
         covers=lambda program: FILES[program] + re.findall(r'^#include "(.*)"', SOURCES[program], re.M))
def test_program(program, parts=None, sanitize_all=False):
    expect(f"a program tests/unit/test_NAME of a subdir.am has {FILES[program][0]}", program not in FORGOTTEN)
    exhaustive = EXHAUSTIVE.get(program, [])
    expect("exhaustive tests that do not exist", set(exhaustive) - set(declared(program)), set())
    all_others = f"!({'|'.join(f'{program}/{name}' for name in exhaustive)})" if exhaustive and not sanitize_all else None
    runs, reasons, errors = collections.defaultdict(list), {}, []
    for pattern in [part if "/" in part else f"{program}/{part}" for part in parts] if parts else [None]:
        for build in GCC_BUILD, ASAN_BUILD:
            results, skipped, error = run(build, program, pattern or (all_others if build == ASAN_BUILD else None))
            for name, result in results.items():
                runs[name].append(result)
            reasons |= skipped
            errors += [error] * bool(error)
    for name, results in runs.items():
        failures = [text for passed, _, text in results if not passed]
        report_part(name, not failures, sum(seconds for _, seconds, _ in results), "\n".join(failures))
    for name in reasons.keys() - runs.keys():
        report_skipped_part(name, reasons[name])
    if errors:
        raise Failure("\n".join(errors))
