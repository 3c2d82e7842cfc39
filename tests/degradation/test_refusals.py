"""A member stops refusing connections once that has not moved a client, so that those who read from it are served."""

import contextlib
import http.client
import time

from tests.degradation.entries import PORT, Name, OnePortCluster, refuses
from tests.degradation.test_steering import LIKE_GO, ONLY_OURS
from tests.lib import expect, options, until, wire
from tests.lib.cluster import SHARED_NAME, Member

AUTHORITY = f"{SHARED_NAME}:{PORT}"
READ = ("/v3/kv/range", '{"key":"aw==","serializable":true}')


def cut_all(cluster: OnePortCluster) -> list[Member]:
    for member in cluster.members:
        cluster.links.cut(member)
    for member in cluster.members:
        member.wait_state("cut-off")
    return cluster.members


@options(network=True, not_on_etcd=ONLY_OURS)
def test_reads_are_served_after_go_has_come_back() -> None:
    with OnePortCluster(3) as cluster:
        first, second, _ = members = cut_all(cluster.start())
        deadline = time.monotonic() + 600

        def put(member: Member, key: str) -> None:
            with until("a connection opens", lambda: wire.Http2(member.endpoint()), despite=OSError) as go:
                go.answers_pings = False  # A refusal then lasts longer.
                timeout = f"{round((deadline - time.monotonic()) * 1000)}m"
                go.call("/etcdserverpb.KV/Put", wire.msg((1, key)), {**LIKE_GO, ":authority": AUTHORITY, "grpc-timeout": timeout})

        def read_after_put(key: str) -> int:
            put(first, key)
            return first.http(*READ)[0]
        expect("the status of a read", first.http(*READ)[0], 200)
        until("a call that is back causes a refusal", lambda: read_after_put("key") == 0)
        put(second, "key")
        statuses = [read_after_put(key) for key in ("key", "key", "other", "other")]
        expect("the reads once it is back from another member", statuses, [200] * 4)

        cluster.end_faults()
        cluster.links.cut(first)
        with contextlib.closing(Name(cluster, members)) as name:
            expect("the error of a put once the others have a quorum", name.put("key", 90)[1], "")
        cluster.end_faults()


@options(network=True, not_on_etcd=ONLY_OURS)
def test_reads_are_served_after_a_v2_client_has_come_back() -> None:
    with OnePortCluster(3, ["--enable-v2", f"--advertise-client-urls=http://{AUTHORITY}"]) as cluster:
        member = cut_all(cluster.start())[0]

        def write(after: str = "/v2/keys/") -> int:
            until(f"{after} is served", lambda: member.http(after)[0] == 200)
            with contextlib.closing(http.client.HTTPConnection(member.address, timeout=60)) as connection:
                connection.request("POST", "/v2/keys/queue", "", {"Host": AUTHORITY, "User-Agent": "Go-http-client/1.1"})
                return connection.getresponse().status
        for probe in "/livez", "/health?serializable=true":
            expect(f"the writes between probes of {probe}", [write(probe) for _ in range(3)], [307] * 3)
        expect("the status of the first write", write(), 307)
        until("a write fails instead", lambda: write() >= 500)
        expect("a refusal after that failure", refuses(member.host.ip, PORT), False)
        cluster.end_faults()
