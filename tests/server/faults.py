"""Faults of members, proxies and the network. Each is a context manager of a Round that ends by repairing its fault."""

import contextlib
import os
import shutil

from tests.lib import wire
from tests.lib.harness import DAEMONS
from tests.lib.network import ip
from tests.lib.wire.protobuf import fields_of, msg


@contextlib.contextmanager
def kill_daemon(r, rng):
    member, role = rng.choice(r.deployment.members), rng.choice(DAEMONS)
    member.kill(role)
    yield [member], f"{role} of {member.name}"


@contextlib.contextmanager
def kill_member(r, rng):
    member = rng.choice(r.deployment.members)
    member.destroy()
    yield [member], member.name
    member.launch()


@contextlib.contextmanager
def restart_members(r, rng):
    """One after the other, so that every stream of a proxy has to move."""
    for member in rng.sample(r.deployment.members, len(r.deployment.members)):
        member.stop(member.timeout_s)
        member.launch()
        member.wait_serving(r.log_in)
    yield r.deployment.members, "all"


@contextlib.contextmanager
def restart_proxy(r, rng):
    proxy = rng.choice(r.deployment.proxies)
    proxy.stop(proxy.timeout_s)
    proxy.launch()
    yield [proxy], proxy.name


@contextlib.contextmanager
def pause(r, rng):
    member, roles = rng.choice(r.deployment.members), rng.choice([DAEMONS, *([role] for role in DAEMONS)])
    pids = member.pause(roles)
    yield [member], f"{', '.join(roles)} of {member.name}"
    member.resume(pids)


@contextlib.contextmanager
def cut_off(r, rng):
    member = rng.choice(r.deployment.members)
    r.network.cut_off(member)
    yield [], member.name
    r.network.reconnect(member)


@contextlib.contextmanager
def partition(r, rng):
    """Clients and proxies still reach the member, but its peers do not."""
    member = rng.choice(r.deployment.members)
    routes = [f"blackhole {other.address.split(':')[0]}" for other in r.deployment.members if other is not member]
    for route in routes:
        ip(f"-n {r.network.hosts[member]} route add {route}")
    yield [], member.name
    for route in routes:
        ip(f"-n {r.network.hosts[member]} route delete {route}")


@contextlib.contextmanager
def foreign_cluster(r, rng):
    """The last member, which only proxies use, returns with an empty disk as a cluster of its own."""
    member = r.deployment.members[-1]
    member.destroy()
    os.rename(member.data_dir, member.data_dir + ".own")
    member.own_way = [f"--initial-cluster={member.name}={member.peer_url}", "--initial-cluster-token=foreign"]
    member.launch()
    member.wait_serving()
    yield [member], member.name
    with wire.Http2(member.endpoint) as c:
        revision = fields_of(c.receive(c.call(wire.RANGE, msg((1, "any"))))[1][0])[3][0]
    if revision != 1:
        r.record.problems.append(("foreign-cluster", f"{revision - 1} writes went to the foreign cluster"))
    member.destroy()
    shutil.rmtree(member.data_dir)
    os.rename(member.data_dir + ".own", member.data_dir)
    member.own_way = None
    member.launch()


FAULTS = {fault.__name__.replace("_", "-"): fault for fault in (
    kill_daemon, kill_member, restart_members, restart_proxy, pause, cut_off, partition, foreign_cluster)}
