"""Hands out loopback ports that no other test gets while this process lives.

A port that nobody listens on is not free: its member may be about to start, or down for a moment. So each port is
reserved by a socket in the abstract namespace. Such a name has the reach of a port, one network namespace, and the
kernel releases it when the process ends in any way.
"""

import errno
import random
import socket

# Below the ephemeral range, so that no outgoing connection takes one, and below 23790, the port of gateways.
PORTS = range(11000, 23000)

_reservations: list[socket.socket] = []


def reserve(port: int) -> bool:
    """False if the port is reserved or in use."""
    reservation = socket.socket(socket.AF_UNIX)
    try:
        reservation.bind(f"\0conclave-test-port-{port}")
        with socket.socket() as probe:
            probe.bind(("127.0.0.1", port))
    except OSError as e:
        reservation.close()
        if e.errno != errno.EADDRINUSE:
            raise
        return False
    _reservations.append(reservation)
    return True


def free_port() -> int:
    while True:
        port = random.SystemRandom().choice(PORTS)
        if reserve(port):
            return port
