"""`conclave status` and `doctor` on hosts that are no members, while a rescued member and the old cluster both work."""

import json
import re
import shutil
import tempfile
from pathlib import Path

from tests.lib import Failure, expect, expect_in, options, until
from tests.lib.network import Network, ip
from tests.recovery.managed_host import ManagedHost


def route(verb, these, those):
    """Adding these routes cuts the hosts off from each other, and deleting them ends that."""
    for a in these:
        for b in those:
            ip(f"-n {a.namespace} route {verb} blackhole {b.address}")
            ip(f"-n {b.namespace} route {verb} blackhole {a.address}")


def report(host, *words):
    return json.loads(host.conclave(*words, "--timeout=5s", "-w", "json", status=None))


def shows(host, names, says, verdict="is split"):
    """Waits for a status that lists these members, and reports the split with these words."""
    last = {}

    def look():
        last.update(report(host, "status"))
        return (sorted(m["name"] for m in last["members"]) == names and
                any(re.search(f"the cluster {verdict}: .*{says}", problem) for problem in last["problems"]))
    until(lambda: f"{host.root.name} shows {names} and '{says}': {last}", look, 40, 0.2)
    expect("the verdict", (last["verdict"], host.exit_status), ("failed", 2))
    return last


def hears_only_the_other_side(host, own):
    status = shows(host, [], "than .*this host uses, in which no member responds", "was rescued or is split")
    expect("the cluster", (status["incarnation"], status["quorum"]), (own["incarnation"], False))
    checks = report(host, "doctor", "--sample=0")["checks"]
    expect(f"the checks {checks}", (checks["split"]["status"], "redundancy" in checks), ("failed", False))
    for name in "split", "quorum":
        expect_in("Only the other side responds", checks[name]["advice"])
    expect("the conflicts that claim a split", [c for c in status["conflicts"] if c["split"]], [])
    return status


def join(host, role, member):
    flags, token = re.search(r"`conclave join(.*)`.*\s+(\S+)", member.conclave("token", "create", "--role", role)).groups()
    host.conclave("join", *flags.split(), token, "--name", host.root.name, "--yes", *([] if role == "proxy" else ["--address", host.address]))


def split(n1, n2, n3, standby, app):
    n1.conclave("init", "--no-auth", "--name", "n1", "--address", n1.address)
    for host, role in (n2, "member"), (n3, "member"), (standby, "standby"), (app, "proxy"):
        join(host, role, n1)
    route("add", (n1, standby), (n2, n3, app))
    said = until("the rescue", lambda: n1.conclave("rescue", "--yes", "--expel", "n2,n3"), 60, 1, despite=Failure)
    expect_in("follow by themselves", said)
    until("the standby follows", lambda: (standby.root / "var/lib/conclave_trust/members").read_text() == f"n1={n1.address}\n", 60)
    until("its proxy follows", lambda: standby.ctl("put", "side", "rescued"), 60, 0.2, despite=Failure)
    route("delete", (n1, standby), (n2, n3, app))


@options(namespaces=True)
def test_commands_describe_the_side_that_the_host_uses():
    folder, network = Path(tempfile.mkdtemp()), Network()
    n1, n2, n3, standby, app = hosts = [ManagedHost(folder / f"n{i}", network.add_host(), {}) for i in range(1, 6)]
    try:
        split(*hosts)
        old = shows(app, ["n1", "n2", "n3"], "than n[23], whose side this host uses")
        rescued = shows(standby, ["n1"], "than n1, whose side this host uses")
        expect("the incarnations", [old["incarnation"], rescued["incarnation"]], [report(h, "status")["incarnation"] for h in (n2, n1)])
        route("add", [standby], [n1])
        hears_only_the_other_side(standby, rescued)
        until("the application host knows of the split", (app.root / "var/lib/conclave_trust/split").exists, 60)
        route("add", [app], (n2, n3))
        advice = hears_only_the_other_side(app, old)["trust_error"]
        expect(f"the advice in {advice}", ("cert renew" in advice, "--proxy" in advice), (False, True))
        join(app, "proxy", n1)
        until("the advice has moved the host", lambda: app.ctl("get", "side").get("count") == 1, 60, 0.2, despite=Failure)
    finally:
        for host in hosts:
            host.power_off()
    shutil.rmtree(folder)
