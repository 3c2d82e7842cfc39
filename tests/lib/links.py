"""The links between hosts, which can be cut, delayed or limited in rate.

Each member and proxy has a network namespace on one bridge. The faults act on packets, so TCP behaves as on a real
network. A host's neighbor table decides where its frames for another host go: to that host, to delay_line.py, or nowhere.
The test's own clients reach every host without cuts or delay, but share its rate limit.
"""

import atexit
import contextlib
import itertools
import os
import pathlib
import subprocess
import sys

from tests.lib import network
from tests.lib.checks import Skip

NOWHERE = "02:00:00:00:02:00"
ADDRESSES = [f"10.77.0.{number}" for number in (*range(1, 33), 254)]  # for certificates

_lan = None


def _run(words):
    subprocess.run(words.split(), check=True)


def isolate():
    """Moves this process, which must have one thread, into a network of its own. Skips the test if it cannot."""
    global _lan
    network.enter_namespaces()
    _lan = _Lan()


def is_isolated():
    return _lan is not None


class _Lan(network.Network):
    def __init__(self):
        super().__init__()
        self.line, self.delays = None, set()

    def delayed_by(self, milliseconds):
        """The Ethernet address for frames with this delay."""
        if self.line is None:
            _run("ip link add name line up master lan type veth peer name line-end")
            _run("ip link set line-end up")
            # Linux shares the CPU between sessions, and each member has its own.
            self.line = subprocess.Popen([sys.executable, "-I", pathlib.Path(__file__).with_name("delay_line.py"),
                                          "line-end"], stdout=subprocess.PIPE, start_new_session=True)
            atexit.register(self.line.kill)  # for benchmarks, which have no runner to end it
            assert self.line.stdout.readline() == b"ready\n"
        address = f"06:00:00:00:{milliseconds >> 8:02x}:{milliseconds & 255:02x}"
        if address not in self.delays:
            self.delays.add(address)
            _run(f"bridge fdb add {address} dev line master static")
        return address


class Host:
    def __init__(self):
        self.name, self.ip = _lan.add_host()
        self.ethernet = f"02:00:00:00:00:{int(self.ip.split('.')[-1]):02x}"
        self.command = ["nsenter", f"--net=/run/netns/{self.name}"]
        self.is_limited = False
        _run(f"ip -n {self.name} link set eth0 address {self.ethernet}")

    def sysctl(self, *settings):
        """Skips the test if it cannot, as in a container whose /proc/sys is read-only."""
        if not os.access("/proc/sys/net/ipv4/ip_forward", os.W_OK):
            raise Skip("the kernel's network settings in /proc/sys are read-only here")
        subprocess.run([*self.command, "sysctl", "-q", *settings], check=True)


class Links:
    """Its methods take members and proxies, alone or in lists. The latest cut or delay of a link replaces the earlier."""

    def __init__(self):
        self.hosts, self.diverted = [], set()

    def add_host(self):
        self.hosts.append(Host())
        return self.hosts[-1]

    def _hosts(self, members):
        if members is None:
            return self.hosts
        return [m.host for m in (members if isinstance(members, (list, tuple, set)) else [members])]

    def _pairs(self, these, those, one_way=False):
        pairs = {(a, b) for a, b in itertools.product(self._hosts(these), self._hosts(those)) if a is not b}
        return pairs if one_way else pairs | {(b, a) for a, b in pairs}

    def _divert(self, pairs, ethernet=None):
        for source in {a for a, _ in pairs}:
            lines = [f"neighbor replace {b.ip} lladdr {ethernet or b.ethernet} dev eth0 nud permanent\n"
                     for a, b in pairs if a is source]
            subprocess.run(["ip", "-n", source.name, "-batch", "-"], input="".join(lines), text=True, check=True)
        self.diverted = self.diverted | pairs if ethernet else self.diverted - pairs

    def cut(self, these=None, those=None, one_way=False):
        """Packets between these and those vanish; if `one_way`, only the ones from these. None means all hosts."""
        self._divert(self._pairs(these, those, one_way), NOWHERE)

    @contextlib.contextmanager
    def redirecting(self, member, original, substitute):
        """What that member sends to the address of `original` reaches `substitute` meanwhile, and then vanishes."""
        _run(f"ip -n {substitute.host.name} address add {original.host.ip}/32 dev lo")
        # Only that member is to know the substitute by this address.
        substitute.host.sysctl("net.ipv4.conf.all.arp_ignore=1", "net.ipv4.conf.all.arp_announce=2")
        self._divert({(member.host, original.host)}, substitute.host.ethernet)
        yield
        self.cut(member, original, one_way=True)

    def delay(self, round_trip_s, these=None, those=None):
        self._divert(self._pairs(these, those), _lan.delayed_by(round(round_trip_s * 500)) if round_trip_s else None)

    def limit(self, mbit, these=None):
        """What each of these hosts sends, and what it receives, is limited to this many Mbit/s."""
        bucket = f"root tbf rate {mbit}mbit burst 128k latency 50ms"
        for host in self._hosts(these):
            _run(f"tc -n {host.name} qdisc replace dev eth0 {bucket}")
            _run(f"tc qdisc replace dev {host.name} {bucket}")
            host.is_limited = True

    @contextlib.contextmanager
    def losing_above(self, size, member, filled_with=b""):
        """Larger packets between that member and the other hosts vanish meanwhile. If a byte is given, only those
        vanish that have a run of it just before that size."""
        def nft(host, command):
            subprocess.run([*host.command, "nft", command], check=True)

        match = f"meta length > {size}" + (f" @nh,{(size - 8) * 8},64 0x{(filled_with * 8).hex()}" if filled_with else "")
        for host in self.hosts:
            sources = ", ".join(other.ip for other in (self.hosts if host is member.host else [member.host]))
            nft(host, f"table ip mtu {{ chain in {{ type filter hook input priority 0; ip saddr {{ {sources} }} {match} drop; }}; }}")
            _run(f"ip -n {host.name} link set eth0 gso_max_segs 1")  # Else many segments arrive as one packet.
        yield
        for host in self.hosts:
            nft(host, "delete table ip mtu")

    def reconnect(self, these=None, those=None):
        """Ends cuts and delays, but not rate limits."""
        self._divert(self._pairs(these, those) & self.diverted)

    def heal(self):
        self.reconnect()
        for host in self.hosts:
            if host.is_limited:
                _run(f"tc -n {host.name} qdisc delete dev eth0 root")
                _run(f"tc qdisc delete dev {host.name} root")
                host.is_limited = False
