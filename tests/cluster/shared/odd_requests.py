"""gRPC requests that no client library sends, each with the status that it must get."""

from tests.lib.wire.protobuf import msg

PUT = msg((1, "k"), (2, "v"))
WATCH = "/etcdserverpb.Watch/Watch"


def framed(message, flag=0):
    return bytes([flag]) + len(message).to_bytes(4, "big") + message


OK = framed(PUT)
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
