"""gRPC requests as no client library sends them: what must be refused is, and writes nothing."""

import os
import re
import subprocess
import tempfile
import urllib.error
import urllib.request

from calls import KV, LEASE, Caller, rng
from harness import Cluster, Failure
from protobuf_wire import fields_of, msg
from tests import test

PUT = msg((1, "k"), (2, "v"))
WATCH = "/etcdserverpb.Watch/Watch"


def framed(message, flag=0):
    return bytes([flag]) + len(message).to_bytes(4, "big") + message


OK = framed(PUT)
TYPE = "content-type: application/grpc"
# name, headers, body, the path if it is not Put's, HTTP status, gRPC status, part of the message
ROWS = [
    ("no deadline", [], OK, None, 200, 0, ""),
    ("a deadline", ["grpc-timeout: 20S"], OK, None, 200, 0, ""),
    ("a very far one", ["grpc-timeout: 99999999H"], OK, None, 200, 0, ""),
    ("deadline 0", ["grpc-timeout: 0n"], OK, None, 200, 4, "context deadline exceeded"),
    ("deadline over", ["grpc-timeout: 1n"], OK, None, 200, 4, "context deadline exceeded"),
    ("unknown unit", ["grpc-timeout: 1x"], OK, None, 400, 13, "malformed grpc-timeout"),
    ("negative", ["grpc-timeout: -1S"], OK, None, 400, 13, "malformed grpc-timeout"),
    ("nine digits", ["grpc-timeout: 123456789S"], OK, None, 400, 13, "too long"),
    ("the second one malformed", ["grpc-timeout: 5S", "grpc-timeout: 1x"], OK, None, 400, 13, "1x"),
    ("the last one counts", ["grpc-timeout: 5S", "grpc-timeout: 0S"], OK, None, 200, 4, "deadline"),
    ("stream, deadline 0", ["grpc-timeout: 0n"], b"", WATCH, 200, 4, "deadline"),
    ("stream, malformed", ["grpc-timeout: 1x"], b"", WATCH, 400, 13, "malformed"),
    ("unknown encoding", ["grpc-encoding: snappy"], OK, None, 200, 12, "Decompressor"),
    ("unknown flag", ["grpc-encoding: gzip"], framed(PUT, 2), None, 200, 13, "payload format 2"),
    ("compressed, no encoding", [], framed(PUT, 1), None, 200, 13, "compressed flag"),
    ("cut message", [], OK[:-1], None, 200, 13, "unexpected EOF"),
    ("a length beyond the limit", [], b"\0\xff\xff\xff\xff", None, 200, 8, "larger than max"),
    ("two messages", [], OK + OK, None, 200, 13, "multiple request messages"),
    ("not POST", ["x-method: PUT"], OK, None, 405, 13, "should be POST"),
]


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


@test("grpc-requests", 5)
def grpc_requests(target):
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


@test("grpc-deadlines-at-a-proxy", 2)
def deadlines_at_a_proxy(target):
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
