"""For members that find each other: a name server, and checks that a cluster forms or a member exits."""

import contextlib
import socket
import subprocess
import tempfile
import urllib.parse
import urllib.request

from tests.lib import Failure, processes, until
from tests.lib.harness import pb

END_S = 30


def put(member, key, value):
    data = urllib.parse.urlencode({"value": value}).encode()
    request = urllib.request.Request(f"{member.client_url}/v2/keys/{key}", data, method="PUT")
    with urllib.request.urlopen(request, timeout=10) as r:
        return r.read()


def ends(member, text):
    """The member gives up and says why."""
    member.launch()
    status = member.proc.wait(END_S)
    if status != 1 or text not in member.log():
        raise Failure(f"{member.name} ended with {status}, not with \"{text}\"")


def meet(cluster, interrupted=None):
    """All start, one after the other; one of them may die while it waits."""
    *early, last = cluster.members
    for m in early:
        m.launch()
    if interrupted is not None:
        interrupted.wait_log(" members are there")
        interrupted.proc.kill()
        interrupted.proc.wait()
        interrupted.launch()
    last.launch()
    cluster.wait_healthy()
    with last.client() as c:
        c.put("met", "yes")
        listed = c.cluster.MemberList(pb.MemberListRequest()).members
    if sorted(m.name for m in listed) != [m.name for m in cluster.members]:
        raise Failure(f"the members are {listed}")


def resolves(name):
    try:
        return socket.getaddrinfo(name, 1)
    except OSError:
        return None


@contextlib.contextmanager
def name_server():
    """In there: resolvers ask the server of /etc/resolv.conf at port 53. What is given starts it."""
    names = []

    def stop():
        while names:
            processes.end(names.pop())

    def start(address, *records):
        stop()
        names.append(subprocess.Popen(
            ["dnsmasq", "--no-daemon", "--no-resolv", "--no-hosts", "--conf-file=/dev/null", "--pid-file",
             "--filter-AAAA", f"--address=/example.org/{address}", *records], stderr=subprocess.DEVNULL))
        until("names are told", lambda: resolves("n1.example.org"))

    with tempfile.NamedTemporaryFile("w") as conf:
        conf.write("nameserver 127.0.0.1\n")
        conf.flush()
        subprocess.run(["mount", "--bind", conf.name, "/etc/resolv.conf"], check=True)
        try:
            yield start
        finally:
            stop()
