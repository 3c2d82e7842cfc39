"""Hosts in network namespaces of their own, on one bridge. The test itself runs in a fresh namespace too, so no
packet leaves it and nothing is left behind."""

import ctypes
import os
import pathlib
import subprocess

from tests.lib.checks import Skip

CLONE_NEWNS, CLONE_NEWUSER, CLONE_NEWNET = 0x20000, 0x10000000, 0x40000000


def enter_namespaces():
    """Moves this process, which must have one thread, into a network and a mount table of its own, in which it is root.
    Skips the test if it cannot."""
    libc, uid, gid = ctypes.CDLL(None, use_errno=True), os.getuid(), os.getgid()
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    try:
        if libc.unshare(CLONE_NEWNS | CLONE_NEWNET) != 0:
            if libc.unshare(CLONE_NEWUSER | CLONE_NEWNS | CLONE_NEWNET) != 0:
                raise OSError(os.strerror(ctypes.get_errno()))
            for name, text in (("setgroups", "deny"), ("uid_map", f"0 {uid} 1"), ("gid_map", f"0 {gid} 1")):
                pathlib.Path("/proc/self", name).write_text(text)
        subprocess.run(["mount", "--make-rprivate", "/"], check=True)
        ip("link set lo up")
    except (OSError, subprocess.CalledProcessError) as e:
        raise Skip(f"this machine allows no network namespaces: {e}") from None


def ip(words):
    subprocess.run(["ip", *words.split()], check=True)


class Network:
    def __init__(self):
        self.hosts = {}
        subprocess.run(["mount", "-t", "tmpfs", "none", "/run"], check=True)  # for the names of namespaces
        ip("link add lan up type bridge")
        ip("link set lan address 02:00:00:00:00:fe")  # else it takes the address of a port, which may leave
        ip("address add 10.77.0.254/24 dev lan")

    def add_host(self, key=None):
        """Returns the name of a new namespace, and its address."""
        number = len(self.hosts) + 1
        host = self.hosts[key or number] = f"host{number}"
        address = f"10.77.0.{number}"
        ip(f"netns add {host}")
        ip(f"link add {host} up master lan type veth peer name eth0 netns {host}")
        ip(f"-n {host} address add {address}/24 dev eth0")
        ip(f"-n {host} link set eth0 up")
        ip(f"-n {host} link set lo up")
        return host, address

    def place(self, member):
        """Gives a member that has not started yet a host of its own."""
        host, address = self.add_host(member)
        member.address = f"{address}:2379"
        member.client_url, member.peer_url = f"http://{address}:2379", f"http://{address}:2380"
        args = member.args
        member.args = lambda: ["nsenter", f"--net=/run/netns/{host}", *args()]

    def cut_off(self, member):
        """Packets from and to the host vanish; neither side gets an error."""
        ip(f"link set {self.hosts[member]} nomaster")

    def reconnect(self, member):
        ip(f"link set {self.hosts[member]} master lan")

    def clear(self):
        """Removes the hosts, whose processes must have ended."""
        for host in self.hosts.values():
            ip(f"link delete {host}")
            ip(f"netns delete {host}")
        self.hosts.clear()
        ip("neighbour flush dev lan")
