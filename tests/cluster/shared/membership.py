"""Adds members and standbys with etcdctl, and waits for their roles."""

import os
import re
import subprocess

import grpc

from tests.lib import Failure, until
from tests.lib.harness import Member
from tests.lib.wire.calls import CLUSTER
from tests.lib.wire.protobuf import fields_of


def etcdctl(member, *args):
    """Exit status and output; a refusal of a cluster that is not healthy yet is for the caller."""
    p = subprocess.run(["etcdctl", "--endpoints", member.client_url, *args], check=False,
                       env={**os.environ, "ETCDCTL_API": "3"}, capture_output=True, text=True)
    return p.returncode, (p.stdout + p.stderr).strip()


def ctl(member, *args):
    """The output. While members have not been connected for five seconds changes are refused."""
    said = ""

    def attempt():
        nonlocal said
        code, said = etcdctl(member, *args)
        if code != 0 and "unhealthy cluster" not in said and "in sync with leader" not in said:
            raise Failure(f"etcdctl {' '.join(args)}: {said}")
        return code == 0
    until(lambda: f"etcdctl {' '.join(args)}: {said}", attempt)
    return said


def ids(member):
    """Name (or peer URLs, before it has started) to id in hexadecimal."""
    found = {}
    for line in ctl(member, "member", "list").splitlines():
        fields = line.split(", ")
        found[fields[2] or fields[3]] = fields[0]
    return found


def add_member(cluster, via, name, *flags):
    """member add, and a member started with what it prints."""
    m = Member(cluster, name)
    said = ctl(via, "member", "add", name, "--peer-urls", m.peer_url, *flags)
    printed = dict(re.findall(r'^(ETCD_\w+)="(.*)"$', said, re.M))
    if printed.get("ETCD_INITIAL_CLUSTER_STATE") != "existing":
        raise Failure(f"member add printed {said}")
    m.state = "existing"
    cluster.members.append(m)
    given = set(printed["ETCD_INITIAL_CLUSTER"].split(","))
    if given != {f"{o.name}={o.peer_url}" for o in cluster.members}:
        raise Failure(f"member add printed {said}")
    return m


HEALING = ["--replace-after", "3s"]
REPLACE_S = 90


def make_spare(cluster):
    """Adds a host that the first members do not know of."""
    cluster.discovery = cluster.way()
    spare = Member(cluster, "spare")
    spare.own_way = ["--proxy", "on", "--standby", *cluster.way()]
    cluster.members.append(spare)
    return spare


def seats(member):
    """The member list as a dictionary from peer URL to "voter" or "learner"."""
    try:
        with member.client() as c:
            answer = c.channel.unary_unary(CLUSTER + "MemberList")(b"", timeout=5)
    except grpc.RpcError:
        return {}
    return {m[3][0].decode(): "learner" if m.get(5) else "voter" for m in map(fields_of, fields_of(answer)[2])}


def daemons(host):
    return {p["name"] for p in host.processes()} - {"conclave"}


def wait_voters(voters):
    for m in voters:
        until(lambda m=m: f"the voters are {[v.name for v in voters]}; {m.name} has {seats(m)} and {daemons(m)}",
              lambda m=m: seats(m) == {v.peer_url: "voter" for v in voters} and
              daemons(m) == {"raftd", "stored", "gatewayd"}, REPLACE_S, 0.2)


def wait_spare(host):
    until(f"{host.name} is a proxy",
          lambda: daemons(host) == {"proxyd"} and not os.path.exists(host.data_dir + "/member"), REPLACE_S, 0.2)
    host.wait_healthy()
