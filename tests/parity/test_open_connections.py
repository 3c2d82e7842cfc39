"""A new CRL or CA file closes the open connections whose certificates it revokes, and no others."""

import contextlib
import os
import pathlib
import socket
import ssl

from tests.lib import Cluster, expect, options, until
from tests.lib.wire import http_request, http_response
from tests.parity.chains import DAY_S, Case
from tests.parity.handshakes import Files, admits
from tests.parity.test_crl import crl, install

NOT_ON_ETCD = "etcd verifies a connection only once"


def connect(stack: contextlib.ExitStack, port: int, files: Files) -> ssl.SSLSocket:
    plain = stack.enter_context(socket.create_connection(("127.0.0.1", port), 60))
    return stack.enter_context(files.context(ssl.PROTOCOL_TLS_CLIENT).wrap_socket(plain))


def serves(connection: ssl.SSLSocket) -> bool:
    with contextlib.suppress(ssl.SSLError, ConnectionError):
        connection.sendall(http_request("GET", "/version"))
        with http_response(connection) as response:
            return response.read() != b""
    return False


@options(cases=["member", "proxy"], not_on_etcd=NOT_ON_ETCD)
def test_client_connections_end_with_their_certificates(role: str) -> None:
    revoked, dropped, good, expiring, renewed = cases = [Case(name) for name in ("revoked", "dropped", "good", "expiring", "renewed")]
    revoked.leaf.serial = 100
    with Cluster(1) as cluster, contextlib.ExitStack() as stack:
        own, path = Files(cluster.dir, Case("own"), cases[:3] + cases[4:]), f"{cluster.dir}/crl"
        install(path, crl())
        node = cluster.members[0] if role == "member" else cluster.start().add_proxy()
        if role == "proxy":
            node.stop()
        node.client_url = node.client_url.replace("http:", "https:")
        node.flags = [*own.flags(""), f"--client-crl-file={path}"]
        install(own.ca, pathlib.Path(own.ca).read_bytes() + expiring.trusted_pem().encode())
        node.launch()
        until("the port serves", lambda: admits(node.client_port, own), 90, pause_s=0.1)
        expiring.leaf.days = (-1, 8 / DAY_S)
        clients = [Files(cluster.dir, case) for case in cases]
        connections = [connect(stack, node.client_port, client) for client in clients]

        def served() -> list[bool]:
            return [serves(connection) for connection in connections]

        expect("at first", served(), [True] * 5)
        until("a certificate expires", lambda: not admits(node.client_port, clients[3]) and served(), pause_s=0.5)
        whole = pathlib.Path(own.ca).read_bytes()
        for file, data in (own.ca, b""), (own.ca, whole[:-100]), (own.ca, None), (path, crl(100)[:-1]):
            (failures,) = until("the log", lambda: [node.log().count("cannot be used")])
            if data is None:
                os.remove(file)
            else:
                install(file, data)
            until("the file is refused", lambda n=failures: admits(node.client_port, own) and node.log().count("cannot be used") > n)
            install(own.ca, whole)
        install(own.ca, Case("own").trusted_pem().encode())  # A file that is written CA by CA is valid in between.
        install(path, crl())
        until("the partial file is loaded", lambda: not admits(node.client_port, clients[2]))
        install(own.ca, whole)
        expect("after damaged files", served(), [True] * 5)

        install(path, crl(100))
        until("the revoked connection ends", lambda: not served()[0], pause_s=0.1)
        expect("after a revocation", served(), [False, True, True, True, True])

        # The expired certificate's CA is renewed too, so that its chain has to be searched again.
        for case in expiring, renewed:
            case.add_twin(1, True, "trusted")
            case.trusted.pop()
        install(own.ca, "".join(c.trusted_pem() for c in (Case("own"), revoked, good, expiring, renewed)).encode())
        until("the connection of the dropped CA ends", lambda: not served()[1], pause_s=0.1)
        expect("after a CA was dropped", served(), [False, False, True, True, True])


def leaf_of(label: str, number: int) -> Case:
    """Cases with one label have one CA."""
    case = Case(label)
    case.leaf.serial, case.label = 100 + number, f"{label}{number}"
    return case


@options(not_on_etcd=NOT_ON_ETCD)
def test_peers_outlast_a_rotation_but_not_a_revocation() -> None:
    with Cluster(3) as cluster:
        old, new = Case("old"), Case("new")
        ca, path = f"{cluster.dir}/peer-ca", f"{cluster.dir}/crl"

        def issue(label: str) -> None:
            for number, member in enumerate(cluster.members):
                case = leaf_of(label, number)
                install(f"{cluster.dir}/{member.name}.pem", (case.chain_pem() + case.key_pem()).encode())

        def all_write() -> None:
            for member in cluster.members:
                until(f"a write at {member}", lambda m=member: m.http("/v3/kv/put", '{"key": "aw=="}')[0] == 200)

        issue("old")
        install(ca, old.trusted_pem().encode())
        install(path, crl(ca=old.line[1]))
        for member in cluster.members:
            pair = f"{cluster.dir}/{member.name}.pem"
            member.peer_url = member.peer_url.replace("http:", "https:")
            member.flags = [f"--peer-cert-file={pair}", f"--peer-key-file={pair}", f"--peer-trusted-ca-file={ca}",
                            "--peer-client-cert-auth", f"--peer-crl-file={path}"]
        cluster.start()
        all_write()
        install(ca, (old.trusted_pem() + new.trusted_pem()).encode())
        issue("new")
        install(ca, new.trusted_pem().encode())
        for member in cluster.members:
            member.wait_log("lost the connection to member")
        all_write()

        outcast = cluster.followers()[0]
        install(path, crl(100 + cluster.members.index(outcast), ca=new.line[1]))
        until("the revoked member has no leader", lambda: outcast.status().leader == 0, pause_s=0.2)
        for member in cluster.members:
            if member is not outcast:
                until(f"a write at {member}", lambda m=member: m.http("/v3/kv/put", '{"key": "aw=="}')[0] == 200)
