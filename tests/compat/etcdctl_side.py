"""A server on which etcdctl runs, the masks for what it prints, and the reader of command scripts."""

import os
import re
import subprocess

from tests.compat.comparison import CHEAP_PASSWORDS
from tests.lib import harness

NUMBERS = [
    (re.compile(r'"(raft_term|raftTerm|raftIndex|raftAppliedIndex|dbSize|dbSizeInUse)":\d+,?'), r""),
    (re.compile(r'"(version)":"[^"]*"'), r'"\1":V'),
    (re.compile(r'^"(RaftTerm|RaftIndex|RaftAppliedIndex|DBSize|RaftApplied)" : \d+$', re.M),
     r'"\1" : N'),
    (re.compile(r'^"(Version)" : "[^"]*"$', re.M), r'"\1" : V'),
    (re.compile(r'took = [0-9.]+.?s'), "took = T"),
    (re.compile(r'"took":"[0-9.]+.?s"'), '"took":"T"'),
    (re.compile(r'^\{"level":"[^"]*","ts":"[^"]*","caller":"[^"]*"', re.M), '{LOG'),
    (re.compile(r'passthrough:///[^"]*'), "TARGET"),
    (re.compile(r'endpoint://client-[0-9a-f-]+/'), "endpoint://ID/"),
    (re.compile(r'^"Took" : .*$', re.M), '"Took" : T'),
    (re.compile(r'^(CLIENT-URL, MEMBER), [^,]+, [0-9.]+ [kM]?B, (true|false), (true|false), '
                r'\d+, \d+, \d+,', re.M), r"\1, V, SIZE, \2, \3, N, N, N,"),
    (re.compile(r'^\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\.\d+ ', re.M), ""),
    (re.compile(r'\ngoroutine 1 .*', re.S), ""),  # etcdctl's own crashes
    (re.compile(r'-{2,}'), "-"),  # the width of a table depends on ids
    (re.compile(r' {2,}'), " "),
    (re.compile(r' +$', re.M), ""),
]


class Side:
    def __init__(self, target, members=1):
        self.cluster = harness.Cluster(target, members, CHEAP_PASSWORDS)
        self.member = self.cluster.members[0]

    def __enter__(self):
        self.cluster.__enter__()
        self.cluster.start()
        header = self.member.status().header
        self.ids = [(header.member_id, "MEMBER"), (header.cluster_id, "CLUSTER")]
        return self

    def __exit__(self, *args):
        return self.cluster.__exit__(*args)

    def run(self, args, stdin):
        args = [a.replace("%E", self.member.client_url).replace("%M", f"{self.ids[0][0]:x}")
                for a in args]
        env = {k: v for k, v in os.environ.items() if not k.startswith("ETCD")}
        env.update(ETCDCTL_API="3")
        if not any(a.startswith("--endpoints") for a in args):
            env["ETCDCTL_ENDPOINTS"] = self.member.client_url
        try:
            p = subprocess.run(["etcdctl"] + args, input=stdin, capture_output=True, text=True,
                               errors="replace", env=env, timeout=20, check=False)
            return p.returncode, self.normalise(p.stdout), self.normalise(p.stderr)
        except subprocess.TimeoutExpired:
            return -1, "", "did not end within 20 s"

    def normalise(self, text):
        m = self.member
        for number, name in self.ids:
            text = re.sub(rf"\b{number}\b", name, text)
            text = re.sub(rf"\b{number:x}\b", name, text)
        text = text.replace(m.own_url or m.client_url, "CLIENT-URL")  # behind a proxy, the list names the member
        text = text.replace(m.client_url, "CLIENT-URL").replace(m.peer_url, "PEER-URL")
        text = text.replace(m.address, "ADDRESS")
        for pattern, replacement in NUMBERS:
            text = pattern.sub(replacement, text)
        return text


def read_script(path):
    commands = []
    with open(path, encoding="utf-8") as f:
        for number, line in enumerate(f, 1):
            line = line.rstrip("\n")
            if line.startswith("| ") or line == "|":
                commands[-1][2].append(line[2:])
            elif line and not line.startswith("#"):
                commands.append((number, line, []))
    return commands
