"""Reads a server's metrics of the response budget."""

import http.client
import socket

from tests.cluster.shared.gateway import Gateway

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


def own_page(server):
    return "/proxy/metrics" if isinstance(server, Gateway) else "/metrics"


def hits(limit):
    return f'conclave_limit_hits_total{{limit="{limit}"}}'


def settles(server):
    server.wait_metric(USED, 0, own_page(server))
