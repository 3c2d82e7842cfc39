#!/usr/bin/python3
"""Load balancing over the live instances of service-discovery.sh. Needs connection.py.

    examples/load-balancer.py 8000
    curl http://127.0.0.1:8000/

Guarantees: connections go round-robin to the registered instances. An instance that does not accept
a connection is skipped, so a dead one fails no new client while its key lasts. While the cluster is
unreachable, the last known instances are used.
Does not guarantee: that a connection survives the death of its instance.
"""

import asyncio
import contextlib
import itertools
import sys
import threading
from urllib.parse import urlsplit

import etcd3
from connection import ERRORS, connect, recover, wait_for_change
from etcd3.utils import increment_last_byte

PREFIX = b"/services/web/"


class Balancer:
    def __init__(self) -> None:
        self.instances: list[str] = []
        self.connections = itertools.count()

    def follow_instances(self, etcd: etcd3.Etcd3Client) -> None:
        while True:
            try:
                listing = etcd.get_prefix_response(PREFIX)
                instances = [kv.value.decode(errors="replace") for kv in listing.kvs]
                if instances != self.instances:
                    self.instances = instances
                    print("instances:", *instances, flush=True)
                wait_for_change(etcd, PREFIX, increment_last_byte(PREFIX), listing.header.revision, timeout=30)
            except ERRORS as error:
                recover(etcd, error)

    async def forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        instances = self.instances
        first = next(self.connections) % max(len(instances), 1)
        with contextlib.closing(writer):
            for instance in instances[first:] + instances[:first]:
                try:
                    url = urlsplit("//" + instance)
                    reply, request = await asyncio.wait_for(asyncio.open_connection(url.hostname, url.port), 2)
                except (OSError, ValueError):
                    continue
                with contextlib.closing(request), contextlib.suppress(OSError):
                    await asyncio.gather(copy(reader, request), copy(reply, writer))
                return

    async def serve(self, port: int) -> None:
        server = await asyncio.start_server(self.forward, "127.0.0.1", port)
        threading.Thread(target=self.follow_instances, args=[connect()], daemon=True).start()
        await server.serve_forever()


async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    while data := await reader.read(65536):
        writer.write(data)
        await writer.drain()
    writer.write_eof()


if __name__ == "__main__":
    if len(sys.argv) != 2 or not sys.argv[1].isdigit():
        sys.exit(f"usage: {sys.argv[0]} PORT")
    with contextlib.suppress(KeyboardInterrupt):
        asyncio.run(Balancer().serve(int(sys.argv[1])))
