"""Sends the same HTTP requests of API 2 to Conclave and to Debian's etcd, and compares the answers.

CLUSTER_TARGET=etcd compares etcd with itself, which shows what of a script two servers never agree on.

Status, headers and body must be the same once what is known to differ is replaced: ids, URLs, raft's
index and term, versions, measured times. Points in time may be three seconds apart. The children of a
directory are compared in the order of their keys unless the request has "sorted=true". How a body is
framed is not compared. Of /v2/stats/store it is what has been counted since it was last asked for, without
failed gets: etcd looks for its own keys that way with every request. Each script has a fresh cluster on both sides; they begin at the same index.

A script of v2/ has one request per line: method, target, and perhaps a body, which is sent as a form, or as JSON
if it begins with "{". Lines after it that begin with "| " are more header fields ("| Content-Type:"
leaves that one out). "~ " and a reason after it stand for answers that differ on purpose. "#" begins a
comment. Instead of a request there may be
    NAME: REQUEST    a request on a connection of its own, answered as far as the end of its header
    NAME:            the rest of that answer
    NAME: 2 lines    two more lines of it
    NAME: silent     nothing more has come of it
    100 times REQUEST    the same request again and again; %I counts from 0
    as USER:PASSWORD     who the following requests come from; "as -" for nobody
    to leader        which member they go to; or follower
    until REQUEST    again while the server cannot (5xx), for half a minute
    align            the store that has seen fewer events gets some more (etcd keeps its members there)
\\r, \\n, \\\\ and \\xNN stand for bytes, %x{1000} for a thousand x. %M is the id of the first member, %L of the
leader, %N of the member added last, %P the first member's peer URL, %H the server's host and port.
"# members N" in the first line asks for clusters of N members.
"""

import base64
import concurrent.futures
import http.client
import json
import re
import select
import socket

from tests.compat.comparison import CHEAP_PASSWORDS, choose_route, etcd_target, scripts, verdict, with_routes
from tests.lib import Failure, harness, options, until

ANSWER_S = 20
APART_S = 3
CONTINUE = b"HTTP/1.1 100 Continue\r\n\r\n"
FORM = "application/x-www-form-urlencoded"
REQUEST = re.compile(r"(?:(?P<name>\w+):|(?P<times>\d+) times|(?P<until>until))? *"
                     r"(?:(?P<method>[A-Z]+) (?P<target>\S+)(?: (?P<body>.*))?|"
                     r"(?P<lines>\d+) lines?|(?P<silent>silent))?")
TIME = re.compile(r'"expiration":"(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(?:\.\d+)?Z"|"ttl":(\d+)')
MASKS = [
    (re.compile(r'"(startTime|uptime)":"[^"]+"'), r'"\1":"T"'),
    (re.compile(r'"(current|average|standardDeviation|minimum|maximum|(?:recv|send)\w+Rate)":[-+.e\d]+'),
     r'"\1":0'),
    (re.compile(r'"((?:recv|send)AppendRequestCnt|success|fail)":\d+'), r'"\1":0'),
    (re.compile(r',"(?:recv|send)\w+Rate":0'), ""),  # left out when there was nothing
    (re.compile(r'"etcdserver":"[^"]+"'), '"etcdserver":"V"'),
    (re.compile(r'"etcdcluster":"[^"]+"'), '"etcdcluster":"V"'),
]
FRAMING = ("content-length", "transfer-encoding")


def unescape(text):
    """A script's notation as bytes."""
    text = re.sub(r"%(\w)\{(\d+)\}", lambda m: m[1] * int(m[2]), text)
    names = {b"r": b"\r", b"n": b"\n", b"\\": b"\\"}
    return re.sub(rb"\\(?:x([0-9a-f]{2})|([rn\\]))",
                  lambda m: bytes.fromhex(m[1].decode()) if m[1] else names[m[2]], text.encode())


def in_order(node):
    """The same with children by key, members by name and followers by id, which are masked by then."""
    if isinstance(node, list):
        return [in_order(v) for v in node]
    if not isinstance(node, dict):
        return node
    node = {k: in_order(v) for k, v in node.items()}
    for name, key in (("nodes", "key"), ("members", "id")):
        if name in node:
            node[name].sort(key=lambda n, k=key: n[k])
    if "followers" in node:
        node["followers"] = dict(sorted(node["followers"].items()))
    return node


class Answer:
    """What came back: a text to compare, and the times that were in it."""

    def __init__(self, text):
        self.times = []
        self.text = TIME.sub(self.note_time, text)

    def note_time(self, match):
        if match[2]:
            self.times.append(int(match[2]))
            return '"ttl":TTL'
        clock = [int(n) for n in match[1][11:].split(":")]
        self.times.append(clock[0] * 3600 + clock[1] * 60 + clock[2])
        return '"expiration":"TIME"'

    def __eq__(self, other):
        return self.text == other.text and all(
            min((a - b) % 86400, (b - a) % 86400) <= APART_S
            for a, b in zip(self.times, other.times))

    def __str__(self):
        return f"{self.text}{' times ' + str(self.times) if self.times else ''}"


class Side:
    """One cluster, the connection to it, and what its answers look like once they are masked."""

    def __init__(self, target, members):
        self.cluster = harness.Cluster(target, members, CHEAP_PASSWORDS + ["--enable-v2" if target.is_etcd else "--cors=*"])
        self.member = self.cluster.members[0]
        self.connection = None
        self.open = {}  # by name: socket, response
        self.user = None
        self.ids = {}
        self.counted = {}  # by /v2/stats/store
        self.added = ""

    def __enter__(self):
        self.cluster.__enter__()
        self.cluster.start()
        until("all members have said who they are", self.complete)
        if len(self.cluster.members) > 1:
            until("the first member leads", self.first_leads)
        return self

    def __exit__(self, *args):
        self.disconnect()
        for sock, response in self.open.values():
            response.close()
            sock.close()
        return self.cluster.__exit__(*args)

    def complete(self):
        if b"not_decided" in self.ask("GET", "/version")[1]:
            return False
        members = json.loads(self.ask("GET", "/v2/members")[1])["members"]
        if not all(m["name"] and m["clientURLs"] for m in members):
            return False
        self.ids = {m["id"]: m["name"] for m in members}
        return True

    def first_leads(self):
        """On both sides the same member leads, so answers that name it are the same."""
        leader = self.cluster.wait_leader()
        if leader is not self.member:
            target = next(int(i, 16) for i, name in self.ids.items() if name == self.member.name)
            with leader.client() as c:
                try:
                    c.maintenance.MoveLeader(harness.pb.MoveLeaderRequest(targetID=target), timeout=5)
                except harness.grpc.RpcError:
                    pass  # tried again
        return leader is self.member

    def disconnect(self):
        if self.connection is not None:
            self.connection.close()
            self.connection = None

    def connect(self):
        sock = socket.create_connection(tuple(self.member.address.split(":")), ANSWER_S)  # its proxy, if it has one
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return sock

    def ask(self, method, target):
        """A request of our own, not compared."""
        connection = http.client.HTTPConnection("127.0.0.1", self.member.client_port, timeout=ANSWER_S)
        try:
            connection.request(method, target)
            response = connection.getresponse()
            return response.headers, response.read()
        finally:
            connection.close()

    def index(self):
        return int(self.ask("GET", "/v2/keys/")[0]["X-Etcd-Index"])

    def fill_in(self, text, count=0):
        leader = ""
        if "%L" in text:
            leader = json.loads(self.ask("GET", "/v2/members/leader")[1])["id"]
        for name, value in (("%M", next(i for i, n in self.ids.items() if n == "n1")), ("%L", leader),
                            ("%N", self.added), ("%P", self.cluster.members[0].peer_url), ("%H", self.member.address), ("%I", str(count))):
            text = text.replace(name, value)
        return text

    def send(self, sock, request, fields, count):
        """Sends a request; True if the server asked for its body first."""
        body = unescape(self.fill_in(request["body"] or "", count))
        header = {"Host": self.member.address}
        if self.user:
            header["Authorization"] = "Basic " + base64.b64encode(self.user.encode()).decode()
        if request["body"] is not None:
            header["Content-Type"] = "application/json" if body[:1] == b"{" else FORM
            header["Content-Length"] = str(len(body))
        more = [f.partition(":")[::2] for f in fields]
        for name, value in more:
            if name == "Transfer-Encoding":
                header.pop("Content-Length", None)
            header[name] = value.strip()
        head = unescape(self.fill_in(f"{request['method']} {request['target']}", count)) + b" HTTP/1.1\r\n"
        for name, value in header.items():
            if value:
                head += unescape(f"{name}: {value}") + b"\r\n"
        if "Expect" not in header:
            sock.sendall(head + b"\r\n" + body)
            return False
        sock.sendall(head + b"\r\n")
        if sock.recv(len(CONTINUE), socket.MSG_PEEK | socket.MSG_WAITALL) != CONTINUE:
            return False
        sock.recv(len(CONTINUE), socket.MSG_WAITALL)
        sock.sendall(body)
        return True

    def request(self, request, fields, count=0):
        """The status and the masked answer to one request."""
        if self.connection is None:
            self.connection = self.connect()
        asked = self.send(self.connection, request, fields, count)
        response = http.client.HTTPResponse(self.connection, method=request["method"])
        response.begin()
        text = ("100 Continue, " if asked else "") + self.head(response, request["method"])
        body = response.read()
        if request["method"] == "POST" and request["target"] == "/v2/members" and response.status == 201:
            self.added = json.loads(body)["id"]
            self.ids[self.added] = "added"
        if response.will_close:
            self.disconnect()
        return response.status, self.masked(text, body, "sorted=true" not in request["target"])

    def begin(self, name, request, fields):
        sock = self.connect()
        self.send(sock, request, fields, 0)
        response = http.client.HTTPResponse(sock, method=request["method"])
        response.begin()
        if name in self.open:
            self.open[name][0].close()
        self.open[name] = sock, response
        return response.status, self.masked(self.head(response, request["method"]), b"")

    def go_on(self, name, lines, silent):
        sock, response = self.open[name]
        if silent:
            sock.setblocking(False)
            more = response.fp.peek(1).strip()
            if not more and select.select([sock], [], [], 0.1)[0]:  # the end of a chunk is nothing
                more = sock.recv(8, socket.MSG_PEEK).strip() or not sock.recv(8, socket.MSG_PEEK)
            sock.settimeout(ANSWER_S)
            return 0, Answer("something" if more else "nothing")
        body = b"".join(response.readline() for _ in range(int(lines))) if lines else response.read()
        return 0, self.masked("", body)

    def head(self, response, method):
        fields = []
        for name, value in response.getheaders():
            name = name.lower()
            if name == "date" or name in FRAMING and method != "HEAD":
                continue
            if name in ("x-raft-index", "x-raft-term") and value.isdigit():
                value = "N"
            elif name == "x-etcd-cluster-id" and re.fullmatch("[0-9a-f]+", value):
                value = "ID"
            fields.append(f"{name}: {value}")
        return "\n    ".join([f"{response.status} {response.reason}"] + sorted(fields)) + "\n    "

    def masked(self, head, body, reorder=False):
        text = body.decode("utf-8", "backslashreplace")
        ids = re.findall(r'"id":"([0-9a-f]+)","name"', text)
        for number, name in self.ids.items():
            text = text.replace(number, f"ID-{name}")
        for m in self.cluster.members:
            text = text.replace(m.address, f"CLIENT-{m.name}").replace(m.peer_url, f"PEER-{m.name}")
            text = text.replace(m.own_url or m.client_url, f"http://CLIENT-{m.name}")
        for pattern, replacement in MASKS:
            text = pattern.sub(replacement, text)
        if text.startswith("http://CLIENT"):
            text = ", ".join(sorted(text.split(", ")))
        elif text.startswith('{"getsSuccess"'):
            counts = json.loads(text)
            text = str({k: n if k == "watchers" else n - self.counted.get(k, n)
                        for k, n in counts.items() if k != "getsFail"})
            self.counted = counts
        elif reorder and text.startswith(('{"action"', '{"members"', '{"leader"')):
            text = json.dumps(in_order(json.loads(text)), separators=(",", ":"), ensure_ascii=False) + "\n"
            text += "not by id" if ids != sorted(ids, key=lambda i: int(i, 16)) else ""
        return Answer(head + text)

    def step(self, command, fields):
        """What one command of a script comes to here."""
        verb, _, rest = command.partition(" ")
        if verb == "as":
            self.user = None if rest == "-" else rest
            return Answer("")
        if verb == "to":
            self.disconnect()
            self.member = self.cluster.pick(rest)
            return Answer("")
        parts = REQUEST.fullmatch(command)
        if parts is None:
            raise Failure(f"not a command: {command}")
        try:
            if parts["name"] and parts["method"]:
                return self.begin(parts["name"], parts, fields)[1]
            if parts["name"]:
                return self.go_on(parts["name"], parts["lines"], parts["silent"])[1]
            if parts["until"]:
                return until(command, lambda: self.able(parts, fields))
            for count in range(int(parts["times"] or 1)):
                answer = self.request(parts, fields, count)[1]
            return answer
        except (OSError, http.client.HTTPException) as e:
            self.disconnect()
            return Answer(f"no answer: {type(e).__name__}")

    def able(self, parts, fields):
        status, answer = self.request(parts, fields)
        return answer if status < 500 else None


def read_script(path):
    """The number of members, and commands as (line number, text, header fields, reasons to differ)."""
    members, commands = 1, []
    with open(path, encoding="utf-8") as f:
        for number, line in enumerate(f, 1):
            line = line.rstrip("\n")
            if number == 1 and line.startswith("# members "):
                members = int(line.split()[2])
            elif line.startswith("| "):
                commands[-1][2].append(line[2:])
            elif line.startswith("~ "):
                commands[-1][3].append(line[2:])
            elif line and not line.startswith("#"):
                commands.append((number, line, [], []))
    return members, commands


def align(sides):
    """Makes the store that has seen fewer events than the other see as many."""
    def are_level():
        ours, theirs = (side.index() for side in sides)
        for _ in range(abs(ours - theirs)):
            sides[ours > theirs].ask("PUT", "/v2/keys/_aligned")
        return ours == theirs
    until("both stores have the same index", are_level)


# A script that adds members makes the servers dial their URLs.
@options(cases=with_routes(scripts("v2"), ["auth", "keys", "watch"]), name="v2/{}",
         namespaces=lambda case: "peerURLs" in case[0].read_text(encoding="utf-8"))
def test_script(case, target, verbose=False):
    script, through_proxy = case
    choose_route(target, through_proxy)
    members, commands = read_script(script)
    differences = []
    with Side(target, members) as ours, Side(etcd_target(), members) as theirs, \
            concurrent.futures.ThreadPoolExecutor(2) as pool:
        align((ours, theirs))
        for number, command, fields, reasons in commands:
            if command == "align":
                align((ours, theirs))
                continue
            a, b = pool.map(lambda side, c=command, f=fields: side.step(c, f), (ours, theirs))
            where = f"{script.name}:{number}: {command[:200]}"
            if a != b and not reasons:
                differences.append(f"{where}\n  Conclave: {str(a)[:3000]}\n  etcd:     {str(b)[:3000]}")
            elif verbose:
                print(f"{where}\n    {str(b)[:3000]}")
        remark = verdict(len(commands), "commands", differences)
        for side in (ours, theirs):
            side.cluster.stop(settle=False)  # A script may enable auth or remove members.
    return remark
