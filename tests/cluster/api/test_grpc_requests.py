"""gRPC requests as no client library sends them: what must be refused is, and writes nothing."""

import os
import re
import subprocess
import tempfile
import urllib.error
import urllib.request

from tests.cluster.shared.odd_requests import ROWS, framed
from tests.lib import Failure
from tests.lib.harness import Cluster
from tests.lib.wire.calls import KV, LEASE, Caller, rng
from tests.lib.wire.protobuf import fields_of, msg

TYPE = "content-type: application/grpc"


def ask(member, headers, body, path):
    method = next((h.split(": ")[1] for h in headers if h.startswith("x-method")), "POST")
    with tempfile.NamedTemporaryFile() as f:
        f.write(body)
        f.flush()
        command = ["curl", "-s", "-i", "-m", "20", "--http2-prior-knowledge", "-X", method,
                   "--data-binary", "@" + f.name, "-o", "-"]
        for h in [TYPE, "te: trailers"] + headers:
            command += ["-H", h]
        answer = subprocess.run(command + [f"http://{member.address}{path or KV + 'Put'}"],
                                capture_output=True, timeout=30, check=False).stdout
    answer = answer.decode("latin-1")
    status = re.search(r"^HTTP/2 (\d+)", answer)
    code = re.search(r"grpc-status: (\d+)", answer)
    return status and int(status[1]), code and int(code[1]), answer


def ask_json(member, timeout):
    request = urllib.request.Request(f"http://{member.address}/v3/kv/put",
                                     b'{"key":"aw==","value":"dg=="}', {"Grpc-Timeout": timeout})
    try:
        with urllib.request.urlopen(request, timeout=20) as answer:
            return answer.status
    except urllib.error.HTTPError as e:
        return e.code


def test_grpc_requests(target):
    with Cluster(target, 1).start() as cluster:
        member = cluster.members[0]
        caller = Caller(member)

        def revision():
            header = fields_of(caller.must(KV + "Range", rng("k")))[1][0]
            return fields_of(header)[3][0]

        for name, headers, body, path, want_status, want_code, text in ROWS:
            before = revision()
            status, code, answer = ask(member, headers, body, path)
            if (status, code) != (want_status, want_code) or text not in answer:
                raise Failure(f"{name}: {answer}, not {want_status}, {want_code}, {text}")
            if revision() - before != (code == 0):
                raise Failure(f"{name}: {revision() - before} writes with status {code}")
        for timeout, want in (("1x", 400), ("1n", 504), ("0S", 200)):  # to etcd's gateway 0 is none
            before = revision()
            status = ask_json(member, timeout)
            if status != want or revision() - before != (want == 200):
                raise Failure(f"JSON, {timeout}: {status}, {revision() - before} writes")
        cluster.stop()
    return f"{len(ROWS)} requests"


def test_grpc_deadlines_at_a_proxy(target):
    """A proxy takes the steps of a lock itself, so no member sees the deadline of that call."""
    os.environ["CLUSTER_PROXY"] = "1"
    rows = [("0n", 4), ("1n", 4), ("1x", 13), ("123456789S", 13), ("20S", 0)]
    with Cluster(target, 1).start() as cluster, Caller(cluster.members[0]) as caller:
        member = cluster.members[0]
        caller.must(LEASE + "LeaseGrant", msg((1, 600), (2, 7)))
        for timeout, want in rows:
            # The refusal can come before the body is sent, and curl then shows no answer.
            answer = subprocess.run(
                ["nghttp", "-v", "-d", "-", "-H", TYPE, "-H", f"grpc-timeout: {timeout}",
                 f"http://{member.address}/v3lockpb.Lock/Lock"],
                input=framed(msg((1, timeout), (2, 7))), capture_output=True, timeout=30, check=False).stdout
            if f"grpc-status: {want}\n".encode() not in answer:
                raise Failure(f"{timeout}: {answer}, not {want}")
        keys, revision = member.contents()
        if revision != 2:
            raise Failure(f"{revision - 1} writes for one lock: {keys}")
        cluster.stop()
    return f"{len(rows)} locks"
