"""A TCP load balancer: round robin over the servers that accept TCP, which is all that it checks.

Usage: balancer.py LISTENING-FD PORT IP...   It prints a dot for each connection, and exits when its standard input ends.
"""

import contextlib
import itertools
import socket
import sys
import threading


def copy(source: socket.socket, sink: socket.socket) -> None:
    with contextlib.suppress(OSError):
        sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(65536):
            sink.sendall(data)
    with contextlib.suppress(OSError):
        sink.shutdown(socket.SHUT_RDWR)


def serve(client: socket.socket, servers: list[tuple[str, int]], turn: int) -> None:
    with client:
        for step in range(len(servers)):
            try:
                server = socket.create_connection(servers[(turn + step) % len(servers)])
            except OSError:
                continue
            with server:
                back = threading.Thread(target=copy, args=(server, client), daemon=True)
                back.start()
                copy(client, server)
                back.join()
            return


def accept(listener: socket.socket, servers: list[tuple[str, int]]) -> None:
    for turn in itertools.count():
        threading.Thread(target=serve, args=(listener.accept()[0], servers, turn), daemon=True).start()
        print(".", end="", flush=True)


if __name__ == "__main__":
    fd, port, *ips = sys.argv[1:]
    threading.Thread(target=accept, args=(socket.socket(fileno=int(fd)), [(ip, int(port)) for ip in ips]), daemon=True).start()
    sys.stdin.read()
