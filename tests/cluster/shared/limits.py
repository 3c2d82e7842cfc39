"""Reads a server's metrics of the response budget."""

import http.client
import socket

from tests.cluster.shared.gateway import Gateway
from tests.lib import until
from tests.lib.wire import sample

WAIT_S = 60
RECEIVE_BUFFER = 65536
USED = "conclave_response_budget_used_bytes"


def connect(server):
    """With a small receive buffer, so that the kernel holds little of what is not read."""
    host, port = server.address.rsplit(":", 1)
    sock = socket.socket()
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER)
    sock.settimeout(WAIT_S)
    sock.connect((host, int(port)))
    return sock


def begin(server, method, path, body=None):
    """Returns the HTTP/1.1 response once its headers have come."""
    connection = http.client.HTTPConnection(server.address)
    connection.sock = connect(server)
    connection.request(method, path, body, {"Content-Type": "application/x-www-form-urlencoded"})
    return connection.getresponse()


def metric(server, name):
    with begin(server, "GET", "/proxy/metrics" if isinstance(server, Gateway) else "/metrics") as response:
        return sample(response.read().decode(), name)


def hits(server, limit):
    return metric(server, f'conclave_limit_hits_total{{limit="{limit}"}}')


def settles(server):
    until("the budget is free again", lambda: metric(server, USED) == 0)
