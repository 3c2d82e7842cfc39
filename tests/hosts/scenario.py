"""Makes a test of a list of steps. Each step is a function of a machines.Site, and counts as a part of the test."""

import re
from functools import partial

from tests.hosts.isolation import isolated
from tests.hosts.workspace import WORK
from tests.lib import crashes, expect, options, part
from tests.lib.definition import report_skipped_part

LAST_PART = "no-daemon-has-crashed"
SHOWN_LINES = 25

# The runner starts the tests with the longest timeouts first, and these take minutes.
on_hosts = partial(options, root=True, needs=["debs"], timeout_s=1800)


def name_of(step):
    return step.__name__.replace("_", "-")


def scenario(steps, **settings):
    return on_hosts(parts=[*map(name_of, steps), LAST_PART], **settings)


def take(step, site):
    with part(name_of(step)) as result:
        result.remark = step(site)
        if site.load:
            site.load.check()
    return result.passed


def report_cpu(groups):
    """The runner's own figure lacks the processes that still run when the scenario ends."""
    for path in (group / "cpu.stat" for group in groups):
        if path.exists() and (found := re.search(r"usage_usec (\d+)", path.read_text())):
            print(f"the test and its hosts have used {int(found[1]) / 1e6:.0f} s of CPU")


def take_all(name, make_site, steps, groups):
    site = make_site(groups)
    remaining = iter(steps)
    passed = all(take(step, site) for step in remaining)
    for step in remaining:
        report_skipped_part(name_of(step), "an earlier step has not passed")
    logs = {host: host.logs() for host in site.hosts}
    with part(LAST_PART):
        found = [line for log in logs.values() for line in crashes.find(log) if line not in site.planned_exits]
        expect("\n".join(found), not found)
    report_cpu(groups)
    for host, log in logs.items():
        path = WORK / f"{name}-{host.name}.log"
        path.write_text(log)
        if not passed:
            print(f"---- end of {path}", *log.splitlines()[-SHOWN_LINES:], sep="\n")


def live(name, make_site, steps):
    """The first step that fails ends the scenario. The hosts' journals are kept in build/hosts/NAME-HOST.log."""
    isolated(partial(take_all, name, make_site, steps))
