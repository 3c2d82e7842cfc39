#!/usr/bin/python3
"""A small S3 server with one bucket in memory. It verifies signatures, lists in small pages, and fails on request.

    with Bucket() as bucket:
        run(..., bucket.url("prod"), env=bucket.environment())
        bucket.inject("lose", "^PUT .*segment", times=1)

inject() takes one of these faults, and a pattern for "METHOD /path?query":

    drop      closes the connection             lose      does the work, and then closes the connection
    hang      holds the request until heal()    slow      delays it by `seconds`
    throttle  503 SlowDown                      error     500 InternalError
    deny      403 AccessDenied                  late      200, and then an InternalError as the body
    cut       sends half of the response        portal    200 with a web page
    flip      alters a byte of the request's body, as a bad link does
    rot       alters a byte of the response's body, as a bad disk does
    garble    leaves out the first </Contents> of a listing
    busy      429 with `seconds` as Retry-After
    archived  403 InvalidObjectState, as for an object in an archive storage class

These arguments, which are also attributes that may change at any time, imitate kinds of stores:

    unsorted      lists in the order of the keys' hashes
    empty_pages   sends an empty page before each page of a listing
    slash_only    refuses to list a prefix without a final slash
    plain_keys    ignores the encoding-type of a listing
    versioned     keeps `versions`: for each key a list of (time, bytes), oldest first, with None for a delete marker
    max_versions  is versioned, and refuses a write to a key that has so many versions
    object_lock   is versioned, and refuses a write without Content-MD5 or a checksum
    virtual_only  refuses requests whose Host does not begin with the bucket's name

The server is also an HTTP proxy at `proxy`, which leads to this bucket whatever host is requested. With `tls`, it
takes CONNECT. `proxied` counts such requests, `request_count` all, and `bytes_received` and `bytes_sent` their bodies.

This file needs only Python, so a booted host can run it. It then also takes, without a signature,
`POST /-/inject?fault=NAME[&match=PATTERN][&times=N]`, `POST /-/heal` and `GET /-/objects`.
"""

import argparse
import base64
import calendar
import contextlib
import email.utils
import hashlib
import hmac
import http.client
import http.server
import json
import re
import signal
import secrets
import socket
import ssl
import threading
import time
from dataclasses import dataclass, field
from urllib.parse import parse_qsl, quote, quote_plus, unquote
from xml.etree import ElementTree
from xml.sax.saxutils import escape

ACCESS_KEY_ID, SECRET_ACCESS_KEY = "AKIATESTONLY4EXAMPLE", "test/only+secret7Qx9ZpLm2Vw8RkT3nYb6HdEXAMPLE"
PART_BYTES_MIN, SKEW_S_MAX = 5 << 20, 900
REFUSALS = {"throttle": (503, "SlowDown"), "error": (500, "InternalError"), "deny": (403, "AccessDenied"),
            "late": (200, "InternalError"), "busy": (429, "TooManyRequests"), "archived": (403, "InvalidObjectState")}
FAULTS = {*REFUSALS, "drop", "lose", "hang", "slow", "cut", "portal", "flip", "rot", "garble"}


class Refusal(Exception):
    """Its arguments are the HTTP status, S3's code, and further elements as a dict."""


@dataclass
class Fault:
    name: str
    match: str
    times: float
    seconds: float
    hits: int = 0
    ended: threading.Event = field(default_factory=threading.Event)


def _xml(root, *children, **elements):
    inner = "".join(f"<{name}>{escape(str(value), {chr(34): '&#34;'})}</{name}>" for name, value in elements.items())
    return f"<{root}>{inner}{''.join(children)}</{root}>"


def _document(root, *children, **elements):
    text = _xml(root, *children, **elements).replace(">", ' xmlns="http://s3.amazonaws.com/doc/2006-03-01/">', 1)
    return f'<?xml version="1.0" encoding="UTF-8"?>\n{text}'.encode()


def _etag(data):
    return f'"{hashlib.md5(data).hexdigest()}"'


def _iso(seconds):
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(seconds)) + f".{int(seconds % 1 * 1000):03}Z"


def flipped(data, offset=None):
    offset = len(data) // 2 if offset is None else offset
    return data[:offset] + bytes([data[offset] ^ 1]) + data[offset + 1:] if data else data


class Bucket:
    """`objects` maps keys to bytes, and a test may change it. `uploads` has the open multipart uploads, `log` each
    request as "METHOD /path?query", and `statuses` those of the responses. `tls` is a pair of files, certificate and
    key. With `upstream`, a "host:port", that server handles the requests, and this one only adds the faults."""

    def __init__(self, address="127.0.0.1", port=0, *, name="backups", region="us-east-1", page_size=5,
                 session_token=None, tls=None, upstream=None, unsorted=False, empty_pages=False, slash_only=False,
                 versioned=False, max_versions=None, object_lock=False, virtual_only=False, plain_keys=False):
        self.unsorted, self.empty_pages, self.slash_only = unsorted, empty_pages, slash_only
        self.versioned, self.max_versions, self.object_lock = versioned, max_versions, object_lock
        self.virtual_only, self.plain_keys, self.versions = virtual_only, plain_keys, {}
        self.proxied = self.request_count = self.bytes_received = self.bytes_sent = 0
        self.address, self.port, self.name, self.region, self.page_size = address, port, name, region, page_size
        self.session_token, self.tls, self.upstream = session_token, tls, upstream
        self.objects, self.modified, self.uploads, self.log, self.faults = {}, {}, {}, [], []
        self.statuses, self.clock_offset_s, self.is_standalone = [], 0, False
        self.lock, self.server, self.connections = threading.RLock(), None, set()
        self.up()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.down()
        self._end_faults()

    @property
    def endpoint(self):
        return f"{'https' if self.tls else 'http'}://{self.address}:{self.port}"

    @property
    def proxy(self):
        return f"http://{self.address}:{self.port}"

    def url(self, prefix="prod"):
        return f"s3://{self.name}/{prefix}"

    def settings(self):
        """The fields of an off-host settings file that lead here."""
        return {"endpoint": self.endpoint, "region": self.region, "access_key_id": ACCESS_KEY_ID,
                "secret_access_key": SECRET_ACCESS_KEY,
                **({"session_token": self.session_token} if self.session_token else {})}

    def environment(self):
        """The same as AWS_* variables. It also overrides those of the caller that would lead elsewhere."""
        found = {f"AWS_{name.upper()}": value for name, value in self.settings().items() if name != "endpoint"}
        return {"AWS_SESSION_TOKEN": "", "AWS_CA_BUNDLE": "", "AWS_S3_ADDRESSING_STYLE": "", "AWS_ENDPOINT_URL_S3": "",
                "AWS_ENDPOINT_URL": self.endpoint, **found}

    def keys(self, prefix=""):
        with self.lock:
            return sorted(key for key in list(self.objects) if key.startswith(prefix))

    def write(self, key, data):
        """Changes an object as a client does. None deletes it."""
        with self.lock:
            if self.versioned or self.object_lock or self.max_versions:
                earlier = [(self.modified.get(key, self.now()), self.objects[key])] if key in self.objects else []
                versions = self.versions.setdefault(key, earlier)
                if self.max_versions and len(versions) >= self.max_versions:
                    raise Refusal(400, "MaxVersionsExceeded", {})
                versions.append((self.now(), data))
            if data is None:
                self.objects.pop(key, None)
            else:
                self.objects[key], self.modified[key] = data, self.now()

    def count(self, counter, amount=1):
        with self.lock:
            setattr(self, counter, getattr(self, counter) + amount)

    def corrupt(self, key, offset=None):
        self.objects[key] = flipped(self.objects[key], offset)

    def inject(self, name, match="", times=float("inf"), seconds=1.0):
        """Returns the fault, whose `hits` counts the requests that met it."""
        assert name in FAULTS, name
        fault = Fault(name, match, times, seconds)
        with self.lock:
            self.faults.append(fault)
        return fault

    def _end_faults(self):
        with self.lock:
            while self.faults:
                self.faults.pop().ended.set()

    def heal(self):
        """Ends all faults, also down(). Requests that hung are then carried out, even if their clients have left."""
        self._end_faults()
        self.up()

    def up(self):
        if self.server is None:
            self.server = _Server((self.address, self.port), _Handler)
            self.server.bucket, self.port = self, self.server.server_address[1]
            threading.Thread(target=self.server.serve_forever, args=(0.05,), daemon=True).start()

    def down(self):
        """Refuses connections, and ends the open ones."""
        if self.server is not None:
            self.server.shutdown()
            self.server.server_close()
            self.server = None
        for connection in list(self.connections):
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def now(self):
        return time.time() + self.clock_offset_s

    def take_fault(self, line):
        with self.lock:
            self.log.append(line)
            self.request_count += 1
            for fault in self.faults:
                if fault.hits < fault.times and re.search(fault.match, line):
                    fault.hits += 1
                    return fault
        return Fault("", "", 0, 0)

    def authenticate(self, method, path, query, headers, body):
        """As in "Authenticating Requests (AWS Signature Version 4)" of the S3 API reference."""
        found = re.fullmatch(r"AWS4-HMAC-SHA256 Credential=([^/]+)/(\d{8}/([^/]+)/s3/aws4_request), ?"
                             r"SignedHeaders=([^,]+), ?Signature=(\w+)", headers.get("Authorization", ""))
        if not found:
            raise Refusal(403, "AccessDenied", {})
        key_id, scope, region, names, signature = found.groups()
        stamp, payload, token = (headers.get(f"x-amz-{n}") for n in ("date", "content-sha256", "security-token"))
        if key_id != ACCESS_KEY_ID:
            raise Refusal(403, "InvalidAccessKeyId", {"Message": f"The key {key_id} does not exist."})
        if token != self.session_token:
            raise Refusal(400, "InvalidToken", {"Token-0": token})
        if region != self.region:
            raise Refusal(400, "AuthorizationHeaderMalformed", {"Region": self.region})
        required = {"host", *(n.lower() for n in headers if n.lower().startswith(("x-amz-", "content-type")))}
        if not required <= set(names.split(";")):
            raise Refusal(403, "AccessDenied", {"Message": "Headers are not signed."})
        if abs(calendar.timegm(time.strptime(stamp, "%Y%m%dT%H%M%SZ")) - self.now()) > SKEW_S_MAX:
            raise Refusal(403, "RequestTimeTooSkewed", {})
        pairs = sorted((quote(name, safe=""), quote(value, safe="")) for name, value in query.items())
        canonical = "\n".join([method, quote(path), "&".join(map("=".join, pairs)),
                               *(f"{name}:{headers.get(name, '').strip()}" for name in sorted(names.split(";"))),
                               "", names, payload])
        text = f"AWS4-HMAC-SHA256\n{stamp}\n{scope}\n{hashlib.sha256(canonical.encode()).hexdigest()}"
        digest = f"AWS4{SECRET_ACCESS_KEY}".encode()
        for part in (stamp[:8], region, "s3", "aws4_request", text):
            digest = hmac.digest(digest, part.encode(), "sha256")
        if digest.hex() != signature:
            raise Refusal(403, "SignatureDoesNotMatch", {"AWSAccessKeyId": key_id, "CanonicalRequest": canonical})
        if payload not in ("UNSIGNED-PAYLOAD", hashlib.sha256(body).hexdigest()):
            raise Refusal(400, "XAmzContentSHA256Mismatch", {})
        if "Content-MD5" in headers and base64.b64decode(headers["Content-MD5"]) != hashlib.md5(body).digest():
            raise Refusal(400, "BadDigest", {})

    def serve(self, method, target, headers, body):
        """Returns the status, the headers and the body."""
        path, _, text = target.partition("?")
        path, query = unquote(path), dict(parse_qsl(text, keep_blank_values=True))
        self.authenticate(method, path, query, headers, body)
        if headers["Host"].startswith(f"{self.name}."):
            path = f"/{self.name}{path}"
        elif self.virtual_only:
            raise Refusal(403, "SecondLevelDomainForbidden", {"Message": "Please use virtual hosted style to access."})
        name, _, key = path[1:].partition("/")
        if name != self.name:
            raise Refusal(404, "NoSuchBucket", {})
        has_checksum = any(n.lower().startswith(("content-md5", "x-amz-checksum-")) for n in headers)
        if self.object_lock and method == "PUT" and not has_checksum:
            raise Refusal(400, "InvalidRequest", {"Message": "Content-MD5 OR x-amz-checksum- HTTP header is required "
                                                             "for Put Object requests with Object Lock parameters"})
        with self.lock:
            if not key and method == "GET":
                return 200, {}, self._list_uploads(query) if "uploads" in query else self._list(query)
            if "uploads" in query or "uploadId" in query:
                return self._multipart(method, key, query, body)
            if key and method == "PUT":
                self.write(key, body)
                return 200, {"ETag": _etag(body), **self._version(key)}, b""
            if key and method == "DELETE":
                self.write(key, None)
                return 204, {}, b""
            if method == "GET":
                return self._get(key, headers.get("Range"))
        raise Refusal(405, "MethodNotAllowed", {})

    def _version(self, key):
        return {"x-amz-version-id": len(self.versions[key])} if key in self.versions else {}

    def _get(self, key, wanted):
        if key not in self.objects and key in self.versions and self.versions[key][-1][1] is None:
            return 404, {"x-amz-delete-marker": "true"}, _xml("Error", Code="NoSuchKey").encode()
        if key not in self.objects:
            raise Refusal(404, "NoSuchKey", {})
        data = self.objects[key]
        headers = {"ETag": _etag(f"{self.modified.get(key)} {len(data)}".encode()), **self._version(key)}
        if not wanted:
            return 200, headers, data
        first, last = map(int, wanted.removeprefix("bytes=").split("-"))
        if first >= len(data):
            raise Refusal(416, "InvalidRange", {})
        last = min(last, len(data) - 1)
        return 206, {**headers, "Content-Range": f"bytes {first}-{last}/{len(data)}"}, data[first:last + 1]

    def _rank(self, key):
        return hashlib.md5(key.encode()).hexdigest() if self.unsorted else key

    def _list(self, query):
        token, prefix = query.get("continuation-token", "+/"), query.get("prefix", "")
        if self.slash_only and prefix and not prefix.endswith("/"):
            raise Refusal(400, "InvalidRequest", {"Message": "The prefix must end with a slash."})
        if self.empty_pages and token.startswith("+/"):
            return _document("ListBucketResult", KeyCount=0, IsTruncated="true", NextContinuationToken="-/" + token[2:])
        after = base64.b64decode(token[2:]).decode()
        keys = sorted((key for key in self.keys(prefix) if self._rank(key) > after), key=self._rank)
        page, more = keys[:self.page_size], {}
        if page != keys:
            more["NextContinuationToken"] = "+/" + base64.b64encode(self._rank(page[-1]).encode()).decode()
        encoding = {"EncodingType": "url"} if query.get("encoding-type") == "url" and not self.plain_keys else {}
        return _document("ListBucketResult",
                         *(_xml("Contents", Key=quote_plus(key, "/") if encoding else key,
                                LastModified=_iso(self.modified.get(key, self.now())),
                                Size=len(self.objects.get(key, b""))) for key in page),
                         KeyCount=len(page), IsTruncated=str(bool(more)).lower(), **more, **encoding)

    def _list_uploads(self, query):
        after = query.get("key-marker", ""), query.get("upload-id-marker", "")
        found = sorted((u["key"], name) for name, u in self.uploads.items()
                       if u["key"].startswith(query.get("prefix", "")) and (u["key"], name) > after)
        page = found[:self.page_size]
        more = {"NextKeyMarker": page[-1][0], "NextUploadIdMarker": page[-1][1]} if page != found else {}
        return _document("ListMultipartUploadsResult",
                         *(_xml("Upload", Key=key, UploadId=name, Initiated=_iso(self.uploads[name]["time"]))
                           for key, name in page),
                         UploadIdMarker=after[1], IsTruncated=str(bool(more)).lower(), **more)

    def _multipart(self, method, key, query, body):
        if method == "POST" and "uploads" in query:
            name = f"{secrets.token_hex(8)}+/="
            self.uploads[name] = {"key": key, "time": self.now(), "parts": {}}
            return 200, {}, _document("InitiateMultipartUploadResult", Key=key, UploadId=name)
        upload = self.uploads.get(query.get("uploadId"))
        if upload is None or upload["key"] != key:
            raise Refusal(404, "NoSuchUpload", {})
        if method == "PUT":
            etag = _etag(body)
            upload["parts"][query["partNumber"]] = etag, body
            return 200, {"ETag": etag}, b""
        if method == "POST":
            named = [(p.findtext("{*}PartNumber"), p.findtext("{*}ETag")) for p in ElementTree.fromstring(body)]
            if not named or any(upload["parts"].get(number, [None])[0] != etag for number, etag in named):
                raise Refusal(400, "InvalidPart", {})
            parts = [upload["parts"][number][1] for number, _ in named]
            if any(len(part) < PART_BYTES_MIN for part in parts[:-1]):
                raise Refusal(400, "EntityTooSmall", {})
            self.write(key, b"".join(parts))
        del self.uploads[query["uploadId"]]
        return (200, {}, _document("CompleteMultipartUploadResult", Key=key)) if method == "POST" else (204, {}, b"")

    def control(self, target):
        path, _, text = target.partition("?")
        query = dict(parse_qsl(text))
        if path == "/-/inject":
            self.inject(query["fault"], query.get("match", ""), float(query.get("times", "inf")))
        elif path == "/-/heal":
            self.heal()
        with self.lock:
            return 200, {}, json.dumps({key: len(self.objects[key]) for key in self.keys()}).encode()


class _Server(http.server.ThreadingHTTPServer):
    request_queue_size = 64

    def server_bind(self):
        http.server.socketserver.TCPServer.server_bind(self)  # HTTPServer would look up its name

    def accept_tunnel(self, request):
        if request.recv(1, socket.MSG_PEEK) == b"C":
            with request.makefile("rb") as lines:
                while lines.readline().strip():
                    pass
            self.bucket.count("proxied")
            request.sendall(b"HTTP/1.1 200 OK\r\n\r\n")

    def finish_request(self, request, client_address):
        with contextlib.suppress(OSError), contextlib.ExitStack() as stack:
            if self.bucket.tls:
                self.accept_tunnel(request)
                context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
                context.load_cert_chain(*self.bucket.tls)
                request = stack.enter_context(context.wrap_socket(request, server_side=True))
            self.bucket.connections.add(request)
            stack.callback(self.bucket.connections.discard, request)
            if self.bucket.server is self:
                super().finish_request(request, client_address)


class _Handler(http.server.BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

    def log_message(self, *_):
        pass

    def forward(self, body):
        with contextlib.closing(http.client.HTTPConnection(self.server.bucket.upstream)) as connection:
            connection.request(self.command, self.path, body, {k: v for k, v in self.headers.items() if k != "Expect"})
            response = connection.getresponse()
            headers = {k: v for k, v in response.getheaders() if k.lower() not in ("transfer-encoding", "connection")}
            return response.status, headers, response.read()

    def respond(self, fault, body):
        bucket = self.server.bucket
        try:
            if fault in REFUSALS:
                raise Refusal(*REFUSALS[fault], {})
            if fault == "portal":
                return 200, {}, b"<html>Please log in.</html>"
            if bucket.is_standalone and self.path.startswith("/-/"):
                return bucket.control(self.path)
            return self.forward(body) if bucket.upstream else bucket.serve(self.command, self.path, self.headers, body)
        except Refusal as refusal:
            status, code, elements = refusal.args
            return status, {}, _xml("Error", **{"Code": code, "Message": f"The error is {code}.", **elements}).encode()

    def handle_request(self):
        bucket, length = self.server.bucket, int(self.headers.get("Content-Length", 0))
        body = self.rfile.read(length)
        self.close_connection = True
        if len(body) < length:
            return
        self.path, is_proxied = re.subn("^http://[^/]*", "", self.path)
        bucket.count("proxied", is_proxied)
        bucket.count("bytes_received", length)
        fault = Fault("", "", 0, 0) if self.path.startswith("/-/") else bucket.take_fault(f"{self.command} {self.path}")
        if fault.name in ("hang", "slow"):
            fault.ended.wait(fault.seconds if fault.name == "slow" else None)
        if fault.name == "drop":
            return
        status, headers, body = self.respond(fault.name, flipped(body) if fault.name == "flip" else body)
        bucket.statuses.append(status)
        if fault.name == "lose":
            return
        if fault.name == "garble":
            body = body.replace(b"</Contents>", b"", 1)
        if fault.name == "busy":
            headers["Retry-After"] = int(fault.seconds)
        bucket.count("bytes_sent", len(body))
        self.send_response_only(status)
        for name, value in {"Date": email.utils.formatdate(bucket.now(), usegmt=True), **headers,
                            "Content-Length": len(body)}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body[:len(body) // 2] if fault.name == "cut" else flipped(body) if fault.name == "rot" else body)
        self.close_connection = fault.name == "cut"

    do_GET = do_PUT = do_POST = do_DELETE = handle_request


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--address", default="127.0.0.1")
    parser.add_argument("--port", type=int, default=9000)
    parser.add_argument("--bucket", default="backups")
    parser.add_argument("--tls", nargs=2, metavar=("CERTIFICATE", "KEY"))
    args = parser.parse_args()
    with Bucket(args.address, args.port, name=args.bucket, tls=args.tls) as bucket:
        bucket.is_standalone = True
        print(*(f"{name}={value}" for name, value in bucket.environment().items() if value), sep="\n", flush=True)
        signal.pause()


if __name__ == "__main__":
    main()
