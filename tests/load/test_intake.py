"""Request bodies and headers on their way into a member and through a proxy."""

from tests.lib import Cluster, expect, until, wire
from tests.load.neighbors import Flood

INVALID_ARGUMENT = 3


def peak_mb(way_in, daemon):
    with open(f"/proc/{way_in.pid(daemon)}/status") as status:
        return next(int(line.split()[1]) >> 10 for line in status if line.startswith("VmHWM"))


def test_large_puts_wait_in_the_client():
    """Each flood has 1 GB in flight, and sends it a frame of each request in turn."""
    with Cluster(1) as cluster:
        cluster.start()
        member, proxy = cluster.members[0], cluster.add_proxy()
        for way_in, daemon, connections in ((member, "gatewayd", 100), (proxy, "proxyd", 1)):
            with Flood("large-puts", way_in, connections=connections) as load:
                until("the flood makes progress", lambda: load.progress() >= 100)
            expect("the flooder's errors", load.result["failed"], {})
            expect(f"{daemon} took {peak_mb(way_in, daemon)} MB, less than half", peak_mb(way_in, daemon) < 500)
        member.wait_log("buffered-bytes-wait")


def test_repeated_headers_keep_their_user():
    """Requests share the decoding of a header block that consists of references."""
    def call(connection, block):
        stream = wire.Stream(2 * len(connection.streams) + 1, 0)
        connection.streams[stream.id] = stream
        connection.send(wire.frame(wire.HEADERS, wire.END_HEADERS, stream.id, block) +
                        wire.frame(wire.DATA, wire.END_STREAM, stream.id, wire.framed(wire.msg((1, "key")))))
        return connection.finish(stream).code

    with Cluster(1, ["--bcrypt-cost", "4"]) as cluster:
        cluster.start()
        proxy = cluster.add_proxy()
        cluster.enable_auth()
        with wire.Http2(proxy.endpoint()) as root, wire.Http2(proxy.endpoint()) as other:
            for connection, last in ((root, *root.log_in(*cluster.user).items()), (other, ("a", "b"))):
                fields = [(":path", wire.RANGE), ("content-type", "application/grpc"), last]
                call(connection, b"\x83\x86" + b"".join(b"\x40" + b"".join(map(wire.hpack_string, f)) for f in fields))
            with_last, without = b"\x83\x86\xc0\xbf\xbe", b"\x83\x86\xc0\xbf"
            for connection, block, code in [(root, with_last, 0), (other, with_last, INVALID_ARGUMENT), (root, with_last, 0),
                                            (root, without, INVALID_ARGUMENT)] * 2:
                expect("the codes", [call(connection, block) for _ in range(4)], [code] * 4)
