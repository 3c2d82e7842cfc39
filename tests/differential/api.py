"""The messages and methods of the v3 API, as in `api.PutRequest`.

They are compiled from lib/etcd/rpc.proto on first use, because the classes of python3-etcd3 lack the newer fields.
"""

import collections
import functools
import itertools
import subprocess

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

from tests.lib import TOP

Error = collections.namedtuple("Error", "code text")  # a call's outcome if it is not a response
DENIED = Error("PERMISSION_DENIED", "etcdserver: permission denied")
NO_USER = Error("INVALID_ARGUMENT", "etcdserver: user name is empty")
BAD_TOKEN = Error("UNAUTHENTICATED", "etcdserver: invalid auth token")
LEASE_NOT_FOUND = Error("NOT_FOUND", "etcdserver: requested lease not found")

OPEN = b"\0"  # as a range_end: all keys from the first on
ALL = {"key": b"\0", "range_end": OPEN}
READ, WRITE, READWRITE = range(3)
PUT, DELETE = range(2)  # the types of events, and the filters that leave them out
OPS = {"RangeRequest": "request_range", "PutRequest": "request_put", "DeleteRangeRequest": "request_delete_range",
       "TxnRequest": "request_txn"}


@functools.cache
def _factory():
    compiled = subprocess.check_output(["protoc-c", "--include_imports", "-o/dev/stdout", "lib/etcd/rpc.proto"], cwd=TOP)
    pool = descriptor_pool.DescriptorPool()
    for file in descriptor_pb2.FileDescriptorSet.FromString(compiled).file:
        pool.Add(file)
    return message_factory.MessageFactory(pool)


@functools.cache
def _class(name):
    return _factory().GetPrototype(_factory().pool.FindMessageTypeByName(f"etcdserverpb.{name}"))


def __getattr__(name):
    if not name[0].isupper():
        raise AttributeError(name)
    return _class(name)


@functools.cache
def methods():
    """Their descriptors by name."""
    services = _factory().pool.FindFileByName("lib/etcd/rpc.proto").services_by_name.values()
    return {method.name: method for service in services for method in service.methods}


@functools.cache
def _first_method(request_type):
    return next(name for name, method in methods().items() if method.input_type.name == request_type)


def method_of(request):
    return _first_method(request.DESCRIPTOR.name)


def op(request):
    return _class("RequestOp")(**{OPS[request.DESCRIPTOR.name]: request})


def txn(*requests, **fields):
    return _class("TxnRequest")(success=map(op, requests), **fields)


def content(union):
    """What a RequestOp or a ResponseOp holds, or None."""
    return next((value for _, value in union.ListFields()), None)


def is_a(message, name):
    return isinstance(message, _class(name))


def walk(request):
    """A request and, if it is a txn, all requests in both of its branches at any depth."""
    yield request
    if is_a(request, "TxnRequest"):
        for inner in filter(None, map(content, [*request.success, *request.failure])):
            yield from walk(inner)


def pairs_in_order(request):
    """All pairs of requests in a txn of which the second can be executed after the first."""
    for branch in (request.success, request.failure) if is_a(request, "TxnRequest") else ():
        earlier = []
        for inner in filter(None, map(content, branch)):
            yield from pairs_in_order(inner)
            yield from itertools.product(earlier, walk(inner))
            earlier += walk(inner)


def executed(request, response):
    """Pairs of a request that is not a txn and its response, along the path that a txn has taken."""
    if not is_a(response, "TxnResponse"):
        yield request, response
        return
    for inner, result in zip(request.success if response.succeeded else request.failure, response.responses):
        yield from executed(content(inner), content(result))


def prefix(key):
    return {"key": key, "range_end": key[:-1] + bytes([key[-1] + 1])}


def contains(span, key):
    """`span` is any message with a key and a range_end."""
    first = span.key or b"\0"
    return key >= first and (span.range_end == OPEN or key < span.range_end) if span.range_end else key == first
