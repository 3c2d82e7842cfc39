"""Requests and expectations that the tests of several protocols share. `e` is a node's endpoint."""

from tests.lib import Failure, expect, wire
from tests.lib.wire import Http2, b64
from tests.lib.wire.protobuf import msg

OK, INVALID_ARGUMENT, DEADLINE_EXCEEDED, RESOURCE_EXHAUSTED, UNIMPLEMENTED, INTERNAL, UNAVAILABLE = 0, 3, 4, 8, 12, 13, 14


def expect_one_of(what, got, *allowed):
    expect(f"{what}: {got!r:.400} is among {allowed}", got in allowed)


def expect_code(what, stream, code, text=""):
    if stream.code != code or text not in stream.text:
        raise Failure(f"{what}: {stream}, expected code {code} {text}")


def get(e, name="present"):
    return msg((1, e.key(name)))


def get_json(e, name="present"):
    return {"key": b64(e.key(name))}


def still_serves(c, e):
    expect_code("the next call on the connection", c.call(wire.RANGE, get(e)), OK)


def member_of(node):
    return node.upstream[0] if node.upstream else node


def put_at_member(node, name):
    member = member_of(node).endpoint
    with Http2(member) as c:
        expect_code("a put at the member", c.call(wire.PUT, msg((1, member.key(name)), (2, "v"))), OK)
