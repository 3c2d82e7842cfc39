"""docs/reference/metrics.md is generated from the sources. This compares it with what running daemons serve."""

import re

from tests.cluster.shared.damage import raise_alarm
from tests.cluster.shared.proxy import ask, before
from tests.lib import TOP, expect, options, until
from tests.lib.harness import Cluster


def documented():
    """The type and the label names of each family. lint/manual compares the help texts with the sources."""
    page = {}
    for item in re.findall(r"^- .*(?:\n  .*)*", (TOP / "docs/reference/metrics.md").read_text(), re.M):
        own = re.match(r"- (`\S+`) \((\w+)\): ", item)
        kind, terms = (own[2], own[1]) if own else re.fullmatch(r"- Type (\w+): (.*)", item, re.S).groups()
        for name, labels in re.findall(r"`(\w+)(.*?)`", terms):
            page[name] = kind, set(re.findall(r"\w+", labels))
    return page


def differences(served, page):
    """Yields a line for each family of a scrape that the page lacks, or describes differently."""
    for family in served.split("# HELP ")[1:]:
        head, type_line, *samples = family.splitlines()
        name = head.split()[0]
        for sample in samples or [None]:
            labels = set(re.findall(r'[{,](\w+)="', sample)) - {"le"} if sample else page.get(name, (0, set()))[1]
            if (found := (type_line.split()[-1], labels)) != page.get(name):
                yield f"{name} is {found}, and the page has {page.get(name)}"
                break


@options(not_on_etcd="the page describes Conclave")
def test_page_has_all_that_is_served(target):
    page = documented()
    with Cluster(target, 2, ["--metrics", "extensive"]).start() as cluster, Cluster(target, 1) as proxies:
        (proxy,), leader = before(cluster, proxies).start().members, cluster.wait_leader()
        with proxy.client() as client:
            client.put("key", "value")
            client.get("key")
        expect("a v2 write", ask(proxy, "/v2/keys/key?value=1", "PUT")[0], 201)
        raise_alarm(leader)
        until("the alarm's metric", lambda: "etcd_debugging_server_alarms{" in ask(leader, "/metrics")[1])
        scrapes = {m.name: ask(m, "/metrics")[1] for m in cluster.members} | {"the proxy": ask(proxy, "/proxy/metrics")[1]}
    for who, served in scrapes.items():
        expect(f"{who} serves its own metrics", "\nconclave_proxyd_" in served if who == "the proxy" else "\nconclave_raftd_" in served)
        expect(f"the metrics of {who}; see docgen/README.md", list(differences(served, page)), [])
    return f"{len({name for served in scrapes.values() for name in re.findall('# TYPE (.*) ', served)})} of {len(page)} families"
