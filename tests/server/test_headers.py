"""The limit on headers, and the checks of hosts and origins."""

import json

from tests.lib import expect, wire
from tests.lib.wire import Http2, WebSocket, http_call, http_exchange, http_request
from tests.server.calls import OK, expect_code, expect_one_of, get, get_json, member_of, still_serves
from tests.server.every_node import GOOD_ORIGIN, at_every_node


@at_every_node()
def test_header_limit(node, e):
    many = {f"x-note-{i}": "x" * 1000 for i in range(70)}
    expect("HTTP/1.1", http_call(e, "GET", "/version", headers=many)[0], 431)
    with Http2(e) as c:
        expect("HTTP/2", c.call(wire.RANGE, get(e), many).status, 431)
        still_serves(c, e)


@at_every_node()
def test_late_headers_count_or_are_refused(node, e):
    many = {f"x-note-{i}": "1" for i in range(150)}
    with Http2(e) as c:
        stream = c.call(wire.RANGE, get(e), {**many, "grpc-timeout": "1x"})
        expect_one_of("a malformed timeout after 150 fields", stream.status, 400, 431)
    if e.writes and e.serves_v2:
        status, _, text = http_call(e, "PUT", f"/v2/keys/late-{e.mode}", b"value=green", many)
        if status != 431:
            expect("a form whose type comes after 150 fields", json.loads(text)["node"]["value"], "green")


@at_every_node("plain")
def test_host_check(node, e):
    foreign = {"Host": "rebound.example"}
    for data in (http_request("GET", "/version", headers=foreign), http_request("GET", "/v2/keys/", headers=foreign),
                 http_request("POST", "/v3/kv/range", get_json(e), foreign), http_request("POST", "/v3/watch", b"", foreign),
                 wire.websocket_request("/v3/watch", foreign)):
        expect(data.split(b"\r")[0].decode(), http_exchange(e, data)[0], 421)
    with Http2(e) as c:
        expect_code("gRPC, which a browser cannot send", c.call(wire.RANGE, get(e), {":authority": "rebound.example"}), OK)


@at_every_node("tuned")
def test_empty_cors_refuses_foreign_origins(node, e):
    foreign = {"Origin": "http://evil.example"}
    for data in (http_request("PUT", "/v2/keys/forged", b"value=1", foreign), wire.websocket_request("/v3/watch", foreign),
                 http_request("POST", "/v3/kv/put", get_json(e, "forged"), foreign),
                 http_request("POST", "/v3/watch", b"", foreign)):
        expect(data.split(b"\r")[0].decode(), http_exchange(e, data)[0], 403)
    expect("the v3 key exists", b'"kvs"' in http_call(e, "POST", "/v3/kv/range", get_json(e, "forged"))[2], False)
    expect("the v2 key", http_call(member_of(node).endpoint, "GET", "/v2/keys/forged")[0], 404)


@at_every_node()
def test_cors_list_refuses_other_origins(node, e):
    for origin in "http://evil.example", "null", GOOD_ORIGIN + "0":
        page = {"Origin": origin, "Sec-Fetch-Site": "cross-site"}
        for data in (http_request("POST", "/v2/keys/unlisted", b"value=1", page), wire.websocket_request("/v3/watch", page),
                     http_request("POST", "/v3/kv/put", get_json(e, "unlisted"), page),
                     http_request("POST", "/v3/watch", b"", page), http_request("POST", "/conclave/logout", b"", page)):
            expect(data.split(b"\r")[0].decode(), http_exchange(e, data)[0], 403)
        expect("a GET", http_call(e, "GET", "/version", b"", page)[0], 403)
    for page, status in (({"Sec-Fetch-Dest": "script"}, 403), ({"Sec-Fetch-Dest": "document"}, 200),
                         ({"Sec-Fetch-Dest": "empty", "Origin": GOOD_ORIGIN}, 200)):
        expect(f"a GET with {page}", http_call(e, "GET", "/version", b"", page | {"Sec-Fetch-Site": "cross-site"})[0], status)
    expect("the v3 key exists", b'"kvs"' in http_call(e, "POST", "/v3/kv/range", get_json(e, "unlisted"))[2], False)
    expect("the v2 key", http_call(member_of(node).endpoint, "GET", "/v2/keys/unlisted")[0], 404)
    front = {"Origin": "https://front.example"}
    for own in ({"Origin": "https://localhost:1", "Host": "localhost:1"}, front | {"Sec-Fetch-Site": "same-origin"},
                front | {"X-Forwarded-Host": "front.example"}):
        expect(f"the server's own page: {own}", http_call(e, "POST", "/v3/kv/range", get_json(e), own)[0], 200)


@at_every_node()
def test_cors_allows_listed_origins(node, e):
    foreign, good = {"Origin": "http://evil.example"}, {"Origin": GOOD_ORIGIN}
    for method, path, body in (("POST", "/v3/kv/range", get_json(e)), ("OPTIONS", "/v3/kv/range", b""),
                               ("GET", "/v2/keys/" if e.serves_v2 else "/version", b"")):
        status, headers, _ = http_call(e, method, path, body, good)
        expect(f"{method} {path}", (status, headers.get_all("Access-Control-Allow-Origin")), (200, [GOOD_ORIGIN]))
        expect(f"{method} {path}, foreign", http_call(e, method, path, body, foreign)[1]["Access-Control-Allow-Origin"], None)
    with WebSocket(e, "/v3/watch", good) as s:
        expect("a WebSocket of the allowed origin", s.status, 101)
