#!/usr/bin/python3
"""Load balancing over the live instances of service-discovery.sh. Needs python3-etcd3.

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
import os
import sys
import threading
import time
from urllib.parse import urlsplit

import etcd3
import grpc
from etcd3 import etcdrpc
from etcd3.utils import increment_last_byte

PREFIX = b"/services/web/"


def connect() -> etcd3.Etcd3Client:
    host, port = os.environ.get("ETCDCTL_ENDPOINTS", "127.0.0.1:2379").removeprefix("http://").split(":")
    # This program repeats failed calls itself. gRPC 1.51's retries can block a stream forever when the server stops.
    options = [("grpc.max_reconnect_backoff_ms", 1000), ("grpc.enable_retries", 0)]
    return etcd3.client(host, int(port), timeout=2, grpc_options=options)


def wait_for_change(etcd: etcd3.Etcd3Client, revision: int, timeout: float) -> None:
    """Until a change after `revision`, a compaction or the timeout. The caller then reads again."""
    # etcd.watch() reconnects in a busy loop while the cluster is unreachable, so this uses the stub.
    create = etcdrpc.WatchCreateRequest(key=PREFIX, range_end=increment_last_byte(PREFIX), start_revision=revision + 1)
    stream = etcdrpc.WatchStub(etcd.channel).Watch(iter([etcdrpc.WatchRequest(create_request=create)]), timeout)
    try:
        for response in stream:
            if response.events or response.compact_revision:
                return
    except grpc.RpcError as error:
        if error.code() != grpc.StatusCode.DEADLINE_EXCEEDED:
            raise
    finally:
        stream.cancel()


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
                wait_for_change(etcd, listing.header.revision, timeout=30)
            except (etcd3.Etcd3Exception, grpc.RpcError) as error:
                print(f"retrying after {error!r}", file=sys.stderr)
                time.sleep(1)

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
