#!/usr/bin/env python3
"""Tests the packages, the units, the image and the runbook on booted hosts. Needs root. Ends with the line
"N passed, N failed"."""

import argparse
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import image
import life
import machines
import packages
from packages import WORK, Failure


class Report:
    def __init__(self):
        self.results = []

    def attempt(self, action, name=None):
        began, passed = time.monotonic(), True
        try:
            remark = action()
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
    machines.expect(host.nspawn.wait(120) == 0, host.console())


def live(report, steps, groups):
    site = life.Site(groups)

    def take(step):
        remark = step(site)
        if site.load:
            site.load.check()
        return remark

    passed = all(report.attempt(partial(take, step), step.__name__) for step in steps)
    for host in site.hosts:
        log = host.console() + host.journal()
        (WORK / f"{host.name}.log").write_text(log)
        if not passed:
            print(f"---- end of {WORK}/{host.name}.log", *log.splitlines()[-40:], sep="\n")


def inside(options):
    machines.make_network()
    if options.probe:
        probe(options.groups)
        return 0
    report = Report()
    if options.reproducible:
        report.attempt(packages.clone_and_archive_build_the_same)
    elif options.upgrade_from:
        live(report, life.STEPS_FROM_REVISION, options.groups)
    else:
        with ThreadPoolExecutor(1) as beside:
            others = beside.map(report.attempt, [image.image_runs_as_etcds_does, packages.lintian_finds_nothing])
            live(report, life.STEPS, options.groups)
            list(others)
    print(f"{report.results.count(True)} passed, {report.results.count(False)} failed")
    return 0 if all(report.results) else 1


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--probe", action="store_true", help="only find out whether this machine runs containers")
    parser.add_argument("--build-only", action="store_true", help="make the packages and the root, and boot nothing")
    parser.add_argument("--no-build", action="store_true", help="use the packages of the last run")
    parser.add_argument("--upgrade-from", metavar="REVISION", help="only upgrade under load from this git revision")
    parser.add_argument("--reproducible", action="store_true",
                        help="only compare the packages from a clone of HEAD with those from its make dist")
    parser.add_argument("--groups", nargs="*", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.groups is not None:
        return inside(options)
    if not (options.probe or options.no_build or options.reproducible):
        WORK.mkdir(parents=True, exist_ok=True)
        if not all(machines.at_once([packages.make_root, packages.build_checkout], Report().attempt)):
            print("0 passed, 1 failed")
            return 1
        if options.upgrade_from:
            packages.build_revision(options.upgrade_from)
    if options.build_only:
        return 0
    with machines.control_groups() as groups:
        # The shell is process 1 and reaps orphans.
        return subprocess.call(["unshare", "--net", "--pid", "--mount-proc", "--kill-child", "sh", "-c", '"$@"; exit',
                                "sh", sys.executable, "-B", *sys.argv, "--groups", *groups])


if __name__ == "__main__":
    sys.exit(main())
