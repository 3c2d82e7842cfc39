"""Two ways into a cluster besides a list of its members: one DNS name, and a TCP load balancer. They need `network=True`."""

import json
import pathlib
import socket
import subprocess
import sys

from tests.lib import Cluster, links
from tests.lib.client import Client
from tests.lib.cluster import SHARED_NAME, Member

PORT = 2379
OWN_IP = links.ADDRESSES[-1]  # at which proxies reach the test


def refuses(ip: str, port: int) -> bool:
    try:
        socket.create_connection((ip, port)).close()
    except (ConnectionRefusedError, ConnectionResetError):
        return True
    return False


class OnePortCluster(Cluster):
    """All members have the same client port, as they must behind one name."""

    def __init__(self, *args: object, **kwargs: object) -> None:
        super().__init__(*args, **kwargs)
        for member in self.members:
            self._move(member)

    @staticmethod
    def _move(member: Member) -> Member:
        address = f"{member.host.ip}:{PORT}"
        member.address, member.client_url = address, member.client_url.replace(member.address, address)
        return member

    def _new_member(self, letter: str) -> Member:
        return self._move(super()._new_member(letter))


class Entry:
    """Its clients connect anew for each request, so each has to find a member that serves."""

    def __init__(self, cluster: Cluster, authority: str, addresses: list[str]) -> None:
        self.cluster, self.authority, self.addresses = cluster, authority, addresses

    def close(self) -> None:
        pass

    @property
    def url(self) -> str:
        return f"{'https' if self.cluster.tls else 'http'}://{self.authority}"

    def add_proxy(self) -> Member:
        """One that knows the members only by this entry."""
        return self.cluster.add_proxy(way=[f"--proxy-endpoints={self.url}"])

    def client(self) -> Client:
        return Client(self.addresses, self.cluster.tls, self.cluster.user, authority=self.authority, policy="pick_first")

    def put(self, key: str, timeout: float = 20, program: str = "etcdctl") -> tuple[int, str]:
        """The revision, or 0 and the error. etcdctl has etcd's Go client."""
        tls, user = self.cluster.tls, self.cluster.user
        words = [program, f"--endpoints={self.url}", f"--dial-timeout={timeout}s",
                 f"--command-timeout={timeout}s", "--write-out=json"]
        if tls:
            words += [f"--cacert={tls.dir}/ca.pem", f"--cert={tls.dir}/client.pem", f"--key={tls.dir}/client.key"]
        if user:
            words.append("--user=" + ":".join(user))
        done = subprocess.run([*words, "put", key, key], capture_output=True, text=True, check=False,
                              env={"ETCDCTL_API": "3", "PATH": "/usr/bin"})
        if done.returncode != 0:
            return 0, done.stderr.strip().rpartition("\n")[2]
        return json.loads(done.stdout)["header"]["revision"], ""


class Name(Entry):
    """It has the members' addresses in the given order."""

    def __init__(self, cluster: Cluster, members: list[Member]) -> None:
        super().__init__(cluster, f"{SHARED_NAME}:{PORT}", [m.address for m in members])
        hosts = pathlib.Path(cluster.dir, "hosts")
        hosts.write_text("127.0.0.1 localhost\n" + "".join(f"{m.host.ip} {SHARED_NAME}\n" for m in members))
        subprocess.run(["mount", "--bind", hosts, "/etc/hosts"], check=True)

    def close(self) -> None:
        subprocess.run(["umount", "--lazy", "/etc/hosts"], check=True)


class Balancer(Entry):
    """It runs balancer.py in a session of its own, so that the test's busy clients do not starve it."""

    def __init__(self, cluster: Cluster, members: list[Member]) -> None:
        self.dots = pathlib.Path(cluster.dir, "balancer.out")
        with socket.create_server((OWN_IP, 0)) as listener, self.dots.open("wb") as output:
            address = f"{OWN_IP}:{listener.getsockname()[1]}"
            self.process = subprocess.Popen([sys.executable, "-I", pathlib.Path(__file__).with_name("balancer.py"),
                                             str(listener.fileno()), str(PORT), *(m.host.ip for m in members)],
                                            stdin=subprocess.PIPE, stdout=output, pass_fds=[listener.fileno()],
                                            start_new_session=True)
        super().__init__(cluster, address, [address])

    def connections_total(self) -> int:
        return self.dots.stat().st_size

    def close(self) -> None:
        self.process.kill()
        self.process.communicate()


ENTRIES = {"name": Name, "balancer": Balancer}
