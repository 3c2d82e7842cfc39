"""The example service in each language, with a login through a proxy."""

import shutil

from tests.examples.go_build import build
from tests.examples.support import EXAMPLES, Site, until
from tests.lib import BUILD, expect, options

NEEDS = {"python": [], "node": ["node:clients"], "go": ["packages:go"]}


def command_of(site, language):
    if language == "go":
        return [build(EXAMPLES / "go/service/main.go", site.dir / "service")]
    if language == "node":
        (site.dir / "node_modules").symlink_to(BUILD / "clients/node_modules")
        return ["node", shutil.copy(EXAMPLES / "service.mjs", site.dir)]
    return [EXAMPLES / "service.py"]


@options(cases=list(NEEDS), needs=lambda language: ["install", *NEEDS[language]], timeout_s=900)
def test_logs_in_watches_registers_and_campaigns(language):
    with Site() as site:
        command = command_of(site, language)
        site.start_cluster_and_proxy()
        site.enable_logins("/shop/")
        site.put("/shop/config", "one")
        intruder = site.start(*command, "intruder", ETCDCTL_USER="app:wrong")
        intruder.wait_for("authentication failed")
        expect("the status with a wrong password", intruder.status(), 1)

        first = site.start(*command, "first")
        first.wait_for("leading")
        second = site.start(*command, "second")
        second.wait_for("config: one")
        until("both are candidates", lambda: len(site.keys("/shop/election/web/")) == 2)
        expect("which keys have a lease", {key: kv.lease != 0 for key, kv in site.keys("/shop/instances/").items()},
               {"first": True, "second": True})
        site.kill_leader()
        site.put("/shop/config", "two")
        for program in first, second:
            program.wait_for("config: two")
        expect("the second leads too", "leading" in second.output(), False)

        first.process.terminate()
        expect("the status after SIGTERM", first.status(), 0)
        second.wait_for("leading")
        expect("the instances", set(site.keys("/shop/instances/")), {"second"})
