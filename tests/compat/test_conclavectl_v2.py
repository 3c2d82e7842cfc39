"""conclavectl prints what Debian's etcdctl prints for the v2 commands in the scripts of ctl2/.

ctl_scripts.py describes the scripts. Each program has a server of its own, and exit code and
output must be the same once ids and times are masked. Of help pages the names of commands and flags
count, not the words.

In front of a command may also stand
    later=TEXT    another command, run as soon as this one watches
"""

import json
import re
import shlex
import subprocess
import urllib.request

from tests.compat.comparison import etcd_target, scripts
from tests.compat.ctl_scripts import ETCDCTL, CtlSide, compare_script, conclave_target, conclavectl
from tests.lib import options, until

MASKS = [
    (re.compile(r"^ +import  .*\n", re.M), ""),  # in the help page: only etcdctl 2.x has this command
    (re.compile(r"^stty: .*\n", re.M), ""),  # etcdctl asks it about what is no terminal
    (re.compile(r"^(Cluster-Endpoints: .*\n)\1", re.M), r"\1"),
    (re.compile(r"^For more details, read .*\n\n", re.M), ""),
    (re.compile(r'"expiration":"[^"]*"'), '"expiration":"TIME"'),
    (re.compile(r'"ttl":\d+'), '"ttl":N'),
    (re.compile(r"^TTL: [1-9]\d*$", re.M), "TTL: N"),
    (re.compile(r"\bversion: .*"), "version: V"),
    (re.compile(r"(?<=\bname=n\d )(.*isLeader=).*"), r"\1B"),
    # etcdctl gives --total-timeout to its dialling too, and says which of the two ended first
    (re.compile(r"client: etcd cluster is unavailable or misconfigured"
                r"(; error #\d+: dial tcp \S+: i/o timeout\n)+"
                r"\n(error #\d+: dial tcp \S+: i/o timeout\n)+\n"), "context deadline exceeded\n"),
    (re.compile(r"^((fork/)?exec.*[^\n])\Z"), r"\1\n"),  # where etcdctl forgets to end the line
]
MEMBER_LINE = re.compile(r"^(member )?HEX.*\n", re.M)


def names_of_page(text):
    """A help page without its words."""
    if "NAME:\n   " not in text:
        return text
    text = re.sub(r"(?<=NAME:\n)(   .*?) - .*", r"\1", text)
    text = re.sub(r"(?<=VERSION:\n   ).*", "V", text)
    text = re.sub(r"\nDESCRIPTION:\n.*?(?=\nOPTIONS:)", "", text, flags=re.S)
    return re.sub(r"^(   \S.*?)(  +\S.*| +)$", r"\1", text, flags=re.M)


class Ctl2Side(CtlSide):
    """A server that has API 2, and the program that is run on it."""

    api = "2"

    def __init__(self, target, program, members):
        super().__init__(target, program, members)
        self.cluster.flags = self.cluster.flags + ["--enable-v2"]

    def __enter__(self):
        super().__enter__()
        self.endpoints = self.member.client_url
        until("the cluster's version is set",  # which is a change of API 2's store too
              lambda: self.fetch("/version")["etcdcluster"] != "not_decided")
        return self

    def fetch(self, path):
        with urllib.request.urlopen(self.member.client_url + path, timeout=30) as f:
            return json.load(f)

    def watchers(self):
        return self.fetch("/v2/stats/store")["watchers"]

    def run_once(self, command, stdin):
        self.cluster.settle()  # The program asks a random member, which responds from its own list of members.
        if command.later is not None:
            until("the watchers before it are gone", lambda: self.watchers() == 0)
        return super().run_once(command, stdin)

    def on_started(self, command):
        if command.later is None:
            return
        until("it watches", lambda: self.watchers() > 0)
        subprocess.run([self.program] + shlex.split(command.later), check=True,
                       stdout=subprocess.DEVNULL,
                       env={"ETCDCTL_API": "2", "ETCDCTL_ENDPOINTS": self.endpoints})

    def mask(self, text):
        text = super().mask(text)
        if self.program == ETCDCTL:  # conclavectl must hide what this one prints with --debug.
            text = re.sub(r'(?<=\\"password\\":\\")\w+', "***", text)
        for pattern, replacement in MASKS:
            text = pattern.sub(replacement, text)
        members = sorted(m.group() for m in MEMBER_LINE.finditer(text))  # their ids are random
        return names_of_page(MEMBER_LINE.sub(lambda _: members.pop(0), text))


@options(cases=scripts("ctl2"), namespaces=True)
def test_on_etcd(script, ctl="", verbose=False):
    return compare_script(script, Ctl2Side, etcd_target(), ETCDCTL, conclavectl(ctl), verbose=verbose)


@options(cases=scripts("ctl2"), namespaces=True)
def test_on_conclave(script, ctl="", verbose=False):
    return compare_script(script, Ctl2Side, conclave_target(), ETCDCTL, conclavectl(ctl), verbose=verbose)
