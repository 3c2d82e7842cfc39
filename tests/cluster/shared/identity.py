"""Restarts and copies members with force-new-cluster, and checks which writes they hold."""

import shutil

import grpc

from tests.cluster.shared.membership import ctl, ids
from tests.lib import Failure, until
from tests.lib.harness import Member

FORCE = ["--force-new-cluster"]


def write(member, key):
    def attempt():
        try:
            with member.client() as c:
                return c.put(key, "value")
        except grpc.RpcError:
            return None
    until(f"{member.name} takes a write", attempt)


def holds(member, key, expected=True):
    member.wait_healthy()
    if bool(ctl(member, "get", key)) != expected:
        raise Failure(f"{member.name} {'lacks' if expected else 'has'} the key {key}")


def restart(member, *flags):
    """It may lack a quorum or be refused afterwards, so the caller awaits the outcome."""
    member.stop()
    member.own_way = [*member.cluster.way(), *flags]
    member.launch()


def forced_copy(original):
    """Of a stopped member, at another address. The copy is added to the cluster's members."""
    copy = Member(original.cluster, "copy")
    shutil.copytree(original.data_dir, copy.data_dir)
    original.cluster.members.append(copy)
    copy.own_way = ["--initial-cluster", f"copy={copy.peer_url}", *FORCE]
    copy.start()
    ctl(copy, "member", "update", ids(copy)["copy"], "--peer-urls", copy.peer_url)
    return copy
