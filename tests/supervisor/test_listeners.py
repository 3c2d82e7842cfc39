"""The supervisor binds the sockets, and keeps them for its daemons."""

import os
import re
import signal
import socket

from tests.lib import expect
from tests.lib.ports import free_port
from tests.supervisor.member import Member


def test_are_marked():
    with Member() as m:
        http, metrics = free_port(), free_port()
        both = f"http://127.0.0.1:{m.port}"
        m.start(f"--listen-client-http-urls=http://127.0.0.1:{http}",
                f"--listen-metrics-urls=http://127.0.0.1:{metrics}")
        expect("each listener says what it is for",
               f"gatewayd0 listens grpc+{both} http+http://127.0.0.1:{http} "
              f"metrics+http://127.0.0.1:{metrics}" in m.events())
        m.end(signal.SIGTERM)
        m.start(f"--listen-client-http-urls={both}")
        m.wait_event(f"^gatewayd0 listens {re.escape(both)}$")  # what is for both has no mark


def test_overlapping_urls_share_a_socket():
    with Member() as m:
        for hosts, served in ((("127.0.0.1", "0.0.0.0"), "0.0.0.0"), (("127.0.0.1", "localhost"), "127.0.0.1")):
            m.start("--listen-client-urls=" + ",".join(f"http://{host}:{m.port}" for host in hosts))
            m.wait_event(f"^gatewayd0 listens {re.escape(f'http://{served}:{m.port}')}")
            socket.create_connection(("127.0.0.1", m.port), timeout=30).close()
            m.end(signal.SIGTERM)


def test_overlapping_urls_of_two_settings_are_refused():
    for flags in [], ["--check-config"]:
        with Member() as m:
            m.launch(f"--listen-metrics-urls=http://0.0.0.0:{m.port}", *flags)
            expect("status 1", m.end(), 1)
            expect("it names the other URL", f"it overlaps http://127.0.0.1:{m.port} of --listen-client-urls" in m.log())


def test_socket_outlives_gatewayd():
    with Member() as m:
        m.start()
        m.mode("gatewayd0", "die")
        os.kill(m.starts("gatewayd0")[-1][0], signal.SIGKILL)
        m.wait_event("^gatewayd0 start", 2)
        for _ in range(20):
            socket.create_connection(("127.0.0.1", m.port), timeout=5).close()


def test_second_member_is_refused():
    with Member() as m:
        m.start()
        other = m.beside()
        other.port = m.port
        other.log_path = m.where + "/log2"
        other.launch()
        expect("status 1", other.end() == 1)
        expect("it says why", "bind: address already in use" in other.log())


def test_port_in_use():
    with Member() as m:
        with socket.socket() as s:
            s.bind(("127.0.0.1", m.port))
            s.listen()
            m.launch()
            expect("status 1", m.end() == 1)
        expect("it says why", f"listen tcp 127.0.0.1:{m.port}: bind: address already in use" in m.log())
        expect("nothing was started", m.events() == [])


def test_port_in_use_for_a_moment():
    """As after kill -9 of a member with another data directory: its children end a little later."""
    with Member() as m:
        with socket.socket() as s:
            s.bind(("127.0.0.1", m.port))
            s.listen()
            m.launch()
            m.wait_log("address already in use")
        m.wait_log("ready to serve client requests")


def test_peer_port_in_use():
    with Member() as m:
        port = int(m.peer_url.rsplit(":", 1)[1])
        with socket.socket() as s:
            s.bind(("127.0.0.1", port))
            s.listen()
            m.launch()
            expect("status 1", m.end() == 1)
        expect("it says why", f"listen tcp 127.0.0.1:{port}: bind: address already in use" in m.log())


def test_unix_socket():
    with Member() as m:
        path = m.where + "/client.sock"
        url = f"unix://{path}"
        dead = socket.socket(socket.AF_UNIX)
        dead.bind(path)  # as one that was killed leaves it behind
        dead.close()
        m.start(f"--listen-client-urls={url}")
        expect("gatewayd got the socket", f"gatewayd0 listens {url}" in m.events())
        with socket.socket(socket.AF_UNIX) as s:
            s.connect(path)
        other = m.beside()
        other.log_path = m.where + "/log2"
        other.launch(f"--listen-client-urls={url}")
        expect("status 1 for who wants the same", other.end() == 1)
        expect("it says why", f"listen unix {path}: bind: address already in use" in other.log())
        expect("the socket of the first stays", os.path.exists(path))
        m.end(signal.SIGTERM)
        expect("the socket goes with its owner", not os.path.exists(path))
        with open(path, "w"):
            pass
        m.launch(f"--listen-client-urls={url}")
        expect("status 1", m.end() == 1)
        expect("nothing but a socket is removed", os.path.exists(path))
        m.launch(f"--listen-client-urls=unix://{m.where}/{'x' * 120}")
        expect("status 1 for a path that is too long", m.end() == 1)
        expect("it says why", "bind: invalid argument" in m.log())
