"""Watch requests that are sent without waiting for responses get etcd's responses, in etcd's order.

A model predicts the responses, and etcd confirms it. Only progress requests are left out at etcd, because its releases
disagree on them. For those the model follows progressIfSync of etcd 3.5.30 and 3.7.1.
"""

import contextlib
import http.client
import itertools
import json
import random
import threading

from google.protobuf import json_format

from tests.compat.comparison import etcd_target
from tests.differential import api
from tests.differential.side import TIMEOUT_S, Side
from tests.lib import Cluster, expect, options
from tests.lib.wire.watch_stream import Response, WatchStream

KEY, FORBIDDEN, FUTURE, LAST_ID = b"a", b"z", 1 << 40, 1 << 30
PROGRESS = "progress"


def _request(rng):
    kind, watch_id = rng.random(), rng.choice((0, 0, rng.randrange(4), rng.randrange(12)))
    if kind < 0.15:
        return api.WatchRequest(progress_request={})
    if kind < 0.55:
        return api.WatchRequest(cancel_request={"watch_id": watch_id})
    variant = rng.choices(({}, {"key": FORBIDDEN}, {"range_end": KEY}, {"start_revision": FUTURE}), (10, 2, 2, 1))[0]
    return api.WatchRequest(create_request={"key": KEY, "watch_id": watch_id, **variant})


def _sequence(rng):
    """A few begin with more creations than a member or a proxy passes on at a time. The last response marks the end."""
    burst = [api.WatchRequest(create_request={"key": KEY})] * rng.choices((0, 600), (9, 1))[0]
    return [*burst, *(_request(rng) for _ in range(rng.choice((3, 8, 30)))),
            api.WatchRequest(create_request={"key": KEY, "watch_id": LAST_ID})]


def _predict(requests, has_auth):
    """Returns the responses, and the IDs of the watches that then get a put of KEY."""
    watches, responses, counter = {}, [], itertools.count()
    for request in requests:
        create = request.create_request
        if request.HasField("progress_request"):
            if watches and not any(watch.start_revision for watch in watches.values()):
                responses.append(PROGRESS)
        elif request.HasField("cancel_request"):
            if watches.pop(request.cancel_request.watch_id, None) is not None:
                responses.append(f"canceled {request.cancel_request.watch_id}")
        elif has_auth and create.key == FORBIDDEN:
            responses.append("refused: rpc error: code = PermissionDenied desc = etcdserver: permission denied")
        elif create.range_end:
            responses.append("refused: mvcc: watcher range is empty")
        elif create.watch_id and create.watch_id in watches:
            responses.append("refused: mvcc: duplicate watch ID provided on the WatchStream")
        else:
            watch_id = create.watch_id or next(n for n in counter if n not in watches)
            watches[watch_id] = create
            responses.append(f"created {watch_id}")
    return responses, [n for n, watch in watches.items() if watch.key == KEY and not watch.start_revision]


def _describe(response):
    if response.created and response.canceled:
        return f"refused: {response.cancel_reason}"
    if response.created or response.canceled:
        return f"{'created' if response.created else 'canceled'} {response.watch_id}"
    return f"event {response.watch_id}" if response.events else PROGRESS if response.watch_id == -1 else str(response.all())


@contextlib.contextmanager
def _by_grpc(endpoint, token, requests):
    with WatchStream(endpoint.address, [("token", token)] if token else ()) as stream:
        for request in requests:
            stream.send(request.SerializeToString())
        yield stream.next


@contextlib.contextmanager
def _by_json(endpoint, token, requests):
    """All requests arrive at once."""
    with contextlib.closing(http.client.HTTPConnection(endpoint.address, timeout=TIMEOUT_S)) as connection:
        connection.request("POST", "/v3/watch", "\n".join(json.dumps(json_format.MessageToDict(r, preserving_proto_field_name=True))
                                                          for r in requests), {"Authorization": token} if token else {})
        lines = connection.getresponse()
        yield lambda: Response(json_format.ParseDict(json.loads(lines.readline())["result"], api.WatchResponse()).SerializeToString())


def _must(side, method, token=None, **fields):
    response = side.connection().call(method, getattr(api, api.methods()[method].input_type.name)(**fields), token)
    expect(f"{method} at {side.name}: {response}", not isinstance(response, api.Error))
    return response


def _enable_auth(side):
    """Returns the token of a user who may use only KEY."""
    for name in ("root", "user"):
        _must(side, "UserAdd", name=name, password="secret")
        _must(side, "RoleAdd", name=name)
        _must(side, "UserGrantRole", user=name, role=name)
    _must(side, "RoleGrantPermission", name="user", perm={"permType": "READWRITE", "key": KEY})
    _must(side, "AuthEnable")
    return _must(side, "Authenticate", name="user", password="secret").token


def _check(side, endpoint, transport, token, requests):
    responses, watching = _predict(requests, bool(token))
    what = f"{transport.__name__} at {side.name} {endpoint}, after {[json_format.MessageToDict(r) for r in requests[-31:]]}"
    with transport(endpoint, token, requests) as receive:
        for number, response in enumerate(responses):
            expect(f"response {number} {what}", _describe(receive()), response)
        _must(side, "Put", token, key=KEY)
        expect(f"the events {what}", sorted(_describe(receive()) for _ in watching), sorted(f"event {n}" for n in watching))


@options(seeds=[1], long_seeds=range(2, 8), not_on_etcd="it compares with etcd")
def test_watch_requests(seed, target, etcd="", sequences=15):
    rng, count = random.Random(seed), 0
    with Side("etcd", etcd_target(etcd), []) as theirs, Side("Conclave", target, []) as ours:
        theirs.replace(1)
        ours.replace(1, has_proxy=True)
        for has_auth in (False, True):
            their_token, our_token = (_enable_auth(side) if has_auth else None for side in (theirs, ours))
            for _ in range(sequences):
                requests = _sequence(rng)
                count += len(requests)
                _check(theirs, theirs.members[0], _by_grpc, their_token, [r for r in requests if not r.HasField("progress_request")])
                for endpoint, transport in itertools.product((ours.members[0], ours.proxy), (_by_grpc, _by_json)):
                    _check(ours, endpoint, transport, our_token, requests)
    return f"{count} requests"


@options(not_on_etcd="its releases disagree on progress requests")
def test_progress_before_a_cancellation(target):
    """A progress response vouches for all events up to its revision, also if the watch's cancellation is on its way."""
    def write():
        while not is_done.is_set():
            _must(side, "Put", key=KEY)

    is_done, answered = threading.Event(), 0
    with Side("Conclave", target, ["--unsafe-no-fsync"]) as side:
        side.replace(1)
        _must(side, "Put", key=KEY)
        writers = [threading.Thread(target=write) for _ in range(3)]
        try:
            for writer in writers:
                writer.start()
            requests = [request for n in range(1, 1001) for request in (
                api.WatchRequest(create_request={"key": KEY, "watch_id": n}), api.WatchRequest(progress_request={}),
                api.WatchRequest(cancel_request={"watch_id": n}))]
            with _by_json(side.members[0], None, requests) as receive:
                while _describe(response := receive()) != "canceled 1000":
                    if response.created or response.events:
                        delivered = response.events[-1].revision if response.events else response.revision
                    elif not response.canceled:
                        answered += 1
                        expect("the revision of a progress response", response.revision, delivered)
        finally:
            is_done.set()
            for writer in writers:
                writer.join()
    expect("some progress requests have got a response", answered > 0)


@options(not_on_etcd="it needs a proxy")
def test_unanswered_progress_request_at_a_proxy(target):
    """It holds back a later request only for a while."""
    with Side("Conclave", target, []) as side:
        side.replace(1, has_proxy=True)
        with WatchStream(side.proxy.address) as stream:
            stream.create(key=KEY)
            expect("the first response", _describe(stream.next()), "created 0")
            paused = side.members[0].pause(["stored"])
            stream.progress()
            stream.cancel(0)
            expect("the next response", _describe(stream.next()), "canceled 0")
        side.members[0].resume(paused)


@options(network=True, not_on_etcd="it needs a proxy")
def test_slow_progress_builds_no_backlog_at_a_proxy(target):
    """Each progress request takes two round trips, so waiting for them one by one would take 20 s."""
    count = 50
    with Cluster(1, target=target) as cluster:
        proxy = cluster.start().add_proxy()
        with WatchStream(proxy.address) as stream:
            for _ in range(count + 1):
                stream.create(key=KEY)
                expect("a watch is created", stream.next().created)
            cluster.links.delay(0.2, proxy)
            for watch_id in range(count):
                stream.progress()
                stream.cancel(watch_id)
            responses = [_describe(stream.next()) for _ in range(2 * count)]
        cluster.heal()
    expect("the cancellations", [r for r in responses if r != PROGRESS], [f"canceled {n}" for n in range(count)])
    expect("the last cancellation has overtaken a progress response", responses[-1], PROGRESS)
