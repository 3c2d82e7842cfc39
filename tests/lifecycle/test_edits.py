"""Searches for a second cluster, a lost write or a repeated name with seeded edits of the files of a running cluster."""

import os
import random
import shutil
import subprocess

from tests.lib import Failure, options, until
from tests.lib.harness import Cluster
from tests.lib.network import Network
from tests.lib.wire import b64
from tests.lifecycle.ledger import Ledger
from tests.lifecycle.machine import TIMEOUT_S, Machine, Refused

HOSTS = 5
OWN_LINES = "election-timeout: 300\nheartbeat-interval: 50\nstrict-reconfig-check: false\nmax-learners: 5\n"


class Host(Machine):
    """A machine in a network namespace of its own, with a file and a state directory as its unit has them."""

    def __init__(self, cluster, number):
        super().__init__(cluster, f"h{number}")
        self.ip = f"10.77.0.{number}"
        self.address, self.peer_url = f"{self.ip}:2379", f"https://{self.ip}:2380"
        self.client_url = f"http://{self.address}"
        self.file = self.dir + "/conclave.yml"
        self.environment["STATE_DIRECTORY"] = self.data_dir
        self.prefix = ["nsenter", f"--net=/run/netns/host{number}"]

    def args(self):
        return [*self.prefix, self.cluster.target.program, "--config-file", self.file]

    def setup(self, hosts, *flags):
        command = [*self.prefix, self.cluster.target.program, "setup", "--insecure", "--force", "--output", self.file, *flags]
        is_new = not os.path.exists(self.file)
        subprocess.run([*command, *hosts], capture_output=True, check=True)
        if is_new:
            self.append(OWN_LINES)

    def append(self, text):
        with open(self.file, "a") as f:
            f.write(text)

    def text(self):
        with open(self.file) as f:
            return f.read()

    def write(self, text):
        with open(self.file, "w") as f:
            f.write(text)


class Search:
    def __init__(self, cluster, rng, say):
        self.rng, self.say, self.ledger = rng, say, Ledger()
        self.hosts = [Host(cluster, number) for number in range(1, HOSTS + 1)]
        self.members = self.hosts[:rng.choice([1, 3])]
        for m in self.members:
            m.setup([m.ip for m in self.members])
            m.launch()

    def insist(self, m, attempt):
        def once():
            if not m.runs():
                raise Failure(f"{m} has exited: {m.last_words()}")
            return attempt()
        return until(f"{m} serves", once, TIMEOUT_S, 0.05, despite=Refused)

    def check(self):
        key = f"key{len(self.ledger.written)}"
        self.ledger.begin(key)
        writer = self.rng.choice(self.members)
        self.insist(writer, lambda: writer.call("kv/txn", success=[{"request_put": {"key": b64(key)}}],
                                                compare=[{"key": b64(key), "target": "VERSION", "version": 0}]))
        self.ledger.acknowledge(key, True)
        for m in self.members:
            if differences := self.ledger.differences(self.insist(m, m.versions)):
                raise Failure(f"data of {m}: {differences}")
            until(f"{m} is ready", lambda m=m: "ready to serve" in m.said())
        listed = self.insist(writer, writer.members)
        if listed.keys() != {m.peer_url for m in self.members}:
            raise Failure(f"the members are {sorted(listed)}, not {self.members}")
        until(lambda: f"all names differ: {writer.members()}",
              lambda: len({m["name"] for m in self.insist(writer, writer.members).values()}) == len(self.members))

    def some_list(self, *wanted):
        """Any hosts in any order, and perhaps one that does not exist."""
        ips = {m.ip for m in (*wanted, *self.rng.sample(self.hosts, self.rng.randint(1, HOSTS)))}
        return self.rng.sample(sorted(ips), len(ips)) + ["dead.invalid"] * (self.rng.random() < 0.3)

    def outsiders(self):
        return [m for m in self.hosts if m not in self.members]

    def are_refused(self, *hosts):
        for m in hosts:
            m.launch()
        for m in hosts:
            until(f"{m} exits", lambda m=m: not m.runs(), TIMEOUT_S)
            if "ready to serve" in m.said():
                raise Failure(f"{m} has served")
            m.destroy()

    # ---- the steps ----

    def relist(self):
        m, hosts = self.rng.choice(self.members), self.some_list()
        self.say(f"setup --force {hosts} on the member {m}")
        m.setup(hosts)
        m.halt(is_crash=self.rng.random() < 0.3)
        m.launch()

    def copy_file(self):
        source, m = self.rng.choice(self.members), self.rng.choice(self.members)
        self.say(f"copy the file of {source} to the member {m}")
        m.write(source.text())
        m.halt()
        m.launch()

    def start_outsiders(self):
        new = self.rng.sample(self.outsiders(), min(2, len(self.outsiders())))
        hosts = self.some_list(self.rng.choice(self.members), *new)
        self.say(f"setup {hosts} on {new}, which were not added")
        for m in new:
            m.setup(hosts)
        self.are_refused(*new)

    def add(self):
        if not self.outsiders():
            return
        m, via = self.rng.choice(self.outsiders()), self.rng.choice(self.members)
        hosts, flags = self.some_list(m, via), ["--join"] * self.rng.randint(0, 1)
        self.say(f"add {m} with setup {flags} {hosts}")
        m.setup(hosts, *flags)
        self.insist(via, lambda: m.peer_url in via.members() or via.call("cluster/member/add", peerURLs=[m.peer_url]))
        m.launch()
        self.members.append(m)

    def remove(self):
        if len(self.members) < 3:
            return
        m = self.members.pop(self.rng.randrange(len(self.members)))
        via = self.members[0]
        self.say(f"remove {m}")
        self.insist(via, lambda: m.peer_url not in (now := via.members()) or
                    via.call("cluster/member/remove", ID=now[m.peer_url]["ID"]))
        m.destroy()
        shutil.rmtree(m.data_dir)

    def edit_harmfully(self):
        m = self.rng.choice(self.members)
        before = m.text()
        edits = [before + f"data-dir: {m.dir}/other\n"]
        if len(self.members) > 1:
            edits.append(before.replace("encrypt: true", "encrypt: false"))
        text = self.rng.choice(edits)
        self.say(f"change {'data-dir' if text is edits[0] else 'encrypt'} on {m}, and change it back")
        m.halt()
        m.write(text)
        self.are_refused(m)
        m.write(before)
        m.launch()

    STEPS = (relist, relist, copy_file, start_outsiders, add, add, remove, edit_harmfully)


@options(seeds=[1], long_seeds=range(2, 11), namespaces=True)
def test_edits(target, seed, steps=8):
    network = Network()
    for _ in range(HOSTS):
        network.add_host()
    with Cluster(target, 0) as cluster:
        search = Search(cluster, random.Random(seed), print)
        search.check()
        for _ in range(steps):
            search.rng.choice(Search.STEPS)(search)
            search.check()
