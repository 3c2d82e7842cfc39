#!/usr/bin/env python3
"""Tests the packages, the units, the image and the runbook on booted hosts. Needs root. Ends with the line
"N passed, N failed"."""

import argparse
import importlib
import re
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from tests.hosts import careless, image, machines, packages
from tests.hosts.packages import WORK
from tests.lib import Failure, Skip, crashes, expect, outcomes

# Modules with a class Site and a list STEPS, the longest first. Each runs on a network of its own.
SCENARIOS = [
    "managed",
    "adopt",
    "life",
    "offsite",
    "secure",
    "status",
    "commands",
]
# Only with --long or by name: the seeded searches, and the rarer uses of the commands.
LONG = [
    "adopt_return",
    "addresses",
    "careless",
    "round_trip",
    "secure_adopted",
    "secure_adopted:STEPS_PLAIN",
    "adopt_units",
    "interrupt",
    "commands:STEPS_AFTER_SETUP",
]


class Report:
    def __init__(self):
        self.results = []

    def attempt(self, action, name=None):
        began, passed = time.monotonic(), True
        try:
            remark = action()
        except Skip as e:
            self.results.append(outcomes.skip(name or action.__name__, e))
            return False
        except (Failure, OSError, subprocess.TimeoutExpired) as e:
            remark, passed = e, False
        self.results.append(passed)
        print(f"{'ok  ' if passed else 'FAIL'} {name or action.__name__} ({time.monotonic() - began:.0f} s)",
              remark or "", flush=True)
        return passed


def probe(groups):
    """Starts a container on this machine's own /usr, which needs nothing of ours."""
    root = machines.SCRATCH / "empty"
    packages.shell('mkdir -p "$1/usr"; ln -s usr/{bin,lib,lib64} "$1"', root)
    host = machines.Host("probe", 1, groups, root)
    host.spawn("--bind-ro=/usr", "unshare", "--user", "true")
    expect(lambda: host.console(), host.nspawn.wait(120) == 0)


def test_image():
    if reason := image.why_no_container_runs():
        raise Skip(f"this machine cannot run containers: {reason}")
    return image.image_runs_as_etcds_does()


def live(report, name, groups):
    """A name is MODULE or MODULE:LIST."""
    module, _, variable = name.partition(":")
    scenario = importlib.import_module(module)
    site, steps = scenario.Site(groups), getattr(scenario, variable or "STEPS")

    def take(step):
        remark = step(site)
        if site.load:
            site.load.check()
        return remark

    passed = all(report.attempt(partial(take, step), step.__name__) for step in steps)
    logs = {host: host.logs() for host in site.hosts}

    def no_daemon_has_crashed():
        found = [line for log in logs.values() for line in crashes.find(log) if line not in site.planned_exits]
        expect("\n".join(found), not found)

    report.attempt(no_daemon_has_crashed)
    for host, log in logs.items():
        path = WORK / f"{module}-{host.name}.log"
        path.write_text(log)
        if not passed:
            print(f"---- end of {path}", *log.splitlines()[-25:], sep="\n")


def search(report, options):
    """Keeps the steps of every seed, and the journals of one that fails."""
    site = careless.Site(options.groups)

    def try_seed(seed):
        try:
            remark = careless.run_seed(site, seed, options.only)
            found = [line for host in site.hosts for line in crashes.find(host.logs())
                     if host not in site.may_exit or "ended with status 1" not in line]
            expect("\n".join(found), not found)
            return remark
        except Exception:
            for host in site.hosts:
                (WORK / f"careless-{seed}-{host.name}.log").write_text(host.logs())
            print(*site.story, sep="\n")
            raise
        finally:
            (WORK / f"careless-{seed}.log").write_text("\n".join(site.story) + "\n")

    if report.attempt(partial(careless.cluster_forms, site, "revision" if options.revision else "new"), "cluster_forms"):
        for seed in options.seeds:
            report.attempt(partial(try_seed, seed), f"seed {seed}")


def parse_seeds(text):
    return [seed for part in text.split(",") for seed in range(int(part.split("-")[0]), int(part.split("-")[-1]) + 1)]


def inside(name, options):
    groups = options.groups
    machines.make_network()
    if name == "probe":
        probe(groups)
        return 0
    report = Report()
    if name == "reproducible":
        report.attempt(packages.clone_and_archive_build_the_same)
    elif name == "image":
        report.attempt(test_image, "image")
    elif name == "lintian":
        report.attempt(packages.lintian_finds_nothing)
    elif name == "careless":
        search(report, options)
    else:
        live(report, name, groups)
    return outcomes.finish(report.results)


def divide(name, options):
    """Returns the command lines of the runs that make up a test."""
    if name != "careless":
        return [[name]]
    flags = [f"--only={only}" for only in options.only] + [f"--revision={options.revision}"] * bool(options.revision)
    count = min(options.j, len(options.seeds)) if options.names == [name] else 1
    return [[name, *flags, "--seeds=" + ",".join(map(str, options.seeds[i::count]))] for i in range(count)]


def run_beside_others(arguments):
    """Prints the output in one piece, and returns the results."""
    name = arguments[0] + re.sub(r"--seeds=(\d+).*", r"-\1", arguments[-1]) * (len(arguments) > 1)
    path, began = WORK / f"{name}.out", time.monotonic()
    with open(path, "w") as out:
        status = machines.isolate(__file__, *arguments, stdout=out, stderr=out)
    output = path.read_text(errors="replace")
    result = re.search(r"^(?:(\d+) skipped\n)?(\d+) passed, (\d+) failed\n", output, re.M)
    print(f"==== {name} ({time.monotonic() - began:.0f} s)", output.replace(result[0], "") if result else output,
          sep="\n", end="", flush=True)
    skipped, passed, failed = map(int, result.groups("0")) if result else (0, 0, 1)
    return [outcomes.SKIPPED] * skipped + [True] * passed + [False] * max(failed, status != 0)


def build(options):
    def build_checkout():
        packages.build_checkout(options.objects)

    def build_revision():
        packages.build_revision(options.revision)

    WORK.mkdir(parents=True, exist_ok=True)
    builds = [packages.build_quickly if options.quick else build_checkout]
    if options.revision:
        builds = [build_revision]
    if options.names != ["image"]:
        builds.append(packages.make_root)
    if not all(machines.at_once(builds, Report().attempt)):
        print("0 passed, 1 failed")
        sys.exit(1)
    if options.upgrade_from:
        packages.build_revision(options.upgrade_from)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"only these: {', '.join(SCENARIOS + LONG)}, image, lintian")
    parser.add_argument("--long", action="store_true", help=f"also {', '.join(LONG)}")
    parser.add_argument("-j", type=int, default=4, help="how many run at the same time")
    parser.add_argument("--probe", action="store_true", help="only find out whether this machine runs containers")
    parser.add_argument("--build-only", action="store_true", help="make the packages and the root, and boot nothing")
    parser.add_argument("--no-build", action="store_true", help="use the packages of the last run")
    parser.add_argument("--quick", action="store_true", help="make the packages from an incremental build")
    parser.add_argument("--objects", type=Path, metavar="DIR", help="take the object files from this build of the checkout")
    parser.add_argument("--upgrade-from", metavar="REVISION", help="only upgrade under load from this git revision")
    parser.add_argument("--seeds", type=parse_seeds, default=careless.DEFAULT_SEEDS, help="of careless, as in 1-100 or 4,9")
    parser.add_argument("--only", action="append", default=[], choices=careless.CONDITIONS, metavar="CONDITION",
                        help=f"begin each step of careless with one of these: {', '.join(careless.CONDITIONS)}")
    parser.add_argument("--revision", help="run careless on the packages of this git revision")
    parser.add_argument("--reproducible", action="store_true",
                        help="only compare the packages from a clone of HEAD with those from its make dist")
    parser.add_argument("--groups", nargs="*", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.groups is not None:
        return inside(options.names[0], options)
    if options.revision and options.names != ["careless"]:
        parser.error("--revision is for careless alone")
    long = LONG if options.long or options.names else []
    names = outcomes.select([*long, *SCENARIOS, "image", "lintian"], options.names, exact=True)
    if reason := machines.why_no_control_groups():
        if options.probe:
            sys.exit(reason)
        return outcomes.finish([outcomes.skip(name, reason) for name in names])
    if options.probe or options.reproducible:
        return machines.isolate(__file__, "probe" if options.probe else "reproducible")
    if not options.no_build:
        build(options)
    if options.build_only:
        return 0
    if options.upgrade_from:
        names = ["life:STEPS_FROM_REVISION"] + ["upgrade"] * packages.revision_has_trustd()
    runs = [arguments for name in names for arguments in divide(name, options)]
    if len(runs) == 1:
        return machines.isolate(__file__, *runs[0])
    with ThreadPoolExecutor(options.j) as pool:
        return outcomes.finish([result for results in pool.map(run_beside_others, runs) for result in results])


if __name__ == "__main__":
    sys.exit(main())
