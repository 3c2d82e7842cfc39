"""API 2 through deaths: what etcd's documentation shows, long polls, queues, counters and locks."""

import collections
import http.client
import json
import os
import random
import re
import subprocess
import threading
import time

from tests.cluster.shared.snapshots import ctl, restore, save, started
from tests.cluster.shared.v2 import WAIT_S, Keys, Unknown
from tests.lib import Failure, expect, options, until
from tests.lib.harness import DAEMONS, Cluster, Target

LOCK_S = 1
PAUSE_S = 0.005  # so that workers do not spin while their member is down or the lock is taken


def flags(target, *more):
    return (["--enable-v2"] if target.is_etcd else []) + list(more)


# ---- the examples of etcd's documentation ----

def node(key, value, modified, created=None, more=""):
    value = f',"value":"{value}"' if value is not None else ""
    return f'{{"key":"{key}"{value}{more},"modifiedIndex":{modified},"createdIndex":{created or modified}}}'


def event(action, new, old=None):
    return f'{{"action":"{action}","node":{new}' + (f',"prevNode":{old}' if old else "") + "}\n"


TTL = ',"expiration":"T","ttl":%d'

# Indexes count from the store's when the test begins.
EXAMPLES = [
    ("GET", "", None, 200, '{"action":"get","node":{"dir":true}}\n'),
    ("PUT", "/message", {"value": "Hello world"}, 201, event("set", node("/message", "Hello world", 1))),
    ("PUT", "/message", {"value": "Hello etcd"}, 200,
     event("set", node("/message", "Hello etcd", 2), node("/message", "Hello world", 1))),
    ("GET", "/message", None, 200, event("get", node("/message", "Hello etcd", 2))),
    ("DELETE", "/message", None, 200,
     event("delete", node("/message", None, 3, 2), node("/message", "Hello etcd", 2))),
    ("GET", "/message", None, 404,
     '{"errorCode":100,"message":"Key not found","cause":"/message","index":3}\n'),
    ("PUT", "/foo", {"value": "bar", "ttl": 500}, 201,
     event("set", node("/foo", "bar", 4, more=TTL % 500))),
    ("PUT", "/foo", {"value": "bar", "ttl": "", "prevExist": "true"}, 200,
     event("update", node("/foo", "bar", 5, 4), node("/foo", "bar", 4, more=TTL % 500))),
    ("PUT", "/foo", {"ttl": 600, "refresh": "true", "prevExist": "true"}, 200,
     event("update", node("/foo", "bar", 6, 4, TTL % 600), node("/foo", "bar", 5, 4))),
    ("POST", "/queue", {"value": "Job1"}, 201,
     event("create", node("/queue/00000000000000000007", "Job1", 7))),
    ("POST", "/queue", {"value": "Job2"}, 201,
     event("create", node("/queue/00000000000000000008", "Job2", 8))),
    ("GET", "/queue?recursive=true&sorted=true", None, 200,
     event("get", '{"key":"/queue","dir":true,"nodes":['
           + node("/queue/00000000000000000007", "Job1", 7) + ","
           + node("/queue/00000000000000000008", "Job2", 8) + '],"modifiedIndex":7,"createdIndex":7}')),
    ("PUT", "/dir", {"dir": "true", "ttl": 300}, 201,
     event("set", node("/dir", None, 9, more=',"dir":true' + TTL % 300))),
    ("PUT", "/dir", {"dir": "true"}, 403,
     '{"errorCode":102,"message":"Not a file","cause":"/dir","index":9}\n'),
    ("PUT", "/dir/asdf", {"value": "bar"}, 201, event("set", node("/dir/asdf", "bar", 10))),
    ("DELETE", "/dir?dir=true", None, 403,
     '{"errorCode":108,"message":"Directory not empty","cause":"/dir","index":10}\n'),
    ("DELETE", "/dir?recursive=true", None, 200,
     event("delete", node("/dir", None, 11, 9, ',"dir":true'),
           node("/dir", None, 9, more=',"dir":true' + TTL % 300))),
    ("PUT", "/foo?prevExist=false", {"value": "three"}, 412,
     '{"errorCode":105,"message":"Key already exists","cause":"/foo","index":11}\n'),
    ("PUT", "/foo?prevValue=two", {"value": "three"}, 412,
     '{"errorCode":101,"message":"Compare failed","cause":"[two != bar]","index":11}\n'),
    ("PUT", "/foo?prevValue=bar", {"value": "two"}, 200,
     event("compareAndSwap", node("/foo", "two", 12, 4), node("/foo", "bar", 6, 4, TTL % 600))),
    ("DELETE", "/foo?prevIndex=1", None, 412, None),
    ("DELETE", "/foo?prevValue=two", None, 200,
     event("compareAndDelete", node("/foo", None, 13, 4), node("/foo", "two", 12, 4))),
    ("PUT", "/_message", {"value": "Hello hidden world"}, 201,
     event("set", node("/_message", "Hello hidden world", 14))),
    ("PUT", "/nv", {"value": "1", "noValueOnSuccess": "true"}, 201, '{"action":"set"}\n'),
    ("GET", "/?sorted=true", None, 200,
     event("get", '{"dir":true,"nodes":[' + node("/nv", "1", 15) + ","
           + node("/queue", None, 7, more=',"dir":true') + "]}")),
]


def counted_from(base, text):
    """With indexes from the beginning of the test, and without times."""
    text = re.sub(r'("(?:modifiedIndex|createdIndex|index)":)(\d+)',
                  lambda m: m[1] + str(int(m[2]) - base), text)
    text = re.sub(r"/(\d{20})", lambda m: f"/{int(m[1]) - base:020}", text)
    return re.sub(r'"expiration":"[-0-9]+T[0-9:.]+Z"', '"expiration":"T"', text)


def as_given(text, elapsed_s):
    """The examples give TTLs in hundreds of seconds; no more than the elapsed time may be missing from one."""
    def given(match):
        missing = -int(match[1]) % 100
        return f'"ttl":{int(match[1]) + missing}' if missing <= elapsed_s else match[0]
    return re.sub(r'"ttl":(\d+)', given, text)


def test_v2_examples(target):
    with Cluster(target, 1, flags(target)).start() as cluster:
        keys = Keys(cluster.members[0])
        base, begun = keys.ask("GET", "")[1], time.monotonic()
        for method, path, form, status, text in EXAMPLES:
            got = keys.ask(method, path, form)
            what = f"{method} {path} {form}"
            expect(what, got[0], status)
            if text is not None:
                expect(what, as_given(counted_from(base, got[2]), time.monotonic() - begun), text)
        index = keys.ask("PUT", "/t", {"value": "1", "ttl": 1})[1]
        with keys.open("GET", f"/t?wait=true&waitIndex={index + 1}") as response:
            expect("an expired key", json.loads(response.readline())["action"], "expire")
        ctl = subprocess.run(["etcdctl", "--endpoints", cluster.members[0].client_url, "ls", "/"],
                             env={"ETCDCTL_API": "2", "PATH": "/usr/bin:/bin"}, capture_output=True,
                             text=True, timeout=WAIT_S, check=False)
        expect("etcdctl ls", (sorted(ctl.stdout.split()), ctl.stderr), (["/nv", "/queue"], ""))
        cluster.stop()
    return f"{len(EXAMPLES)} examples"


# ---- long polls ----

class Poll(threading.Thread):
    """One request that waits; what came of it."""

    def __init__(self, keys, path, query=""):
        super().__init__(daemon=True)
        self.response = keys.open("GET", f"{path}?wait=true{query}", timeout=4 * WAIT_S)
        expect("a wait", self.response.status, 200)
        self.lines, self.error = [], None
        self.start()

    def run(self):
        try:
            self.lines = [json.loads(line) for line in self.response]
        except (OSError, http.client.HTTPException, ValueError) as e:
            self.error = e

    def events(self):
        self.join(2 * WAIT_S)
        if self.is_alive() or self.error:
            raise Failure(f"a poll got {self.error or 'nothing'}")
        return [(e["action"], e["node"]["key"], e["node"].get("value")) for e in self.lines]


def write(members, path, value):
    """Through whoever can, until it is known to be there."""
    def attempt():
        try:
            return Keys(random.choice(members)).do("PUT", path, {"value": value})[0] < 300
        except Unknown:
            return False
    until(f"{path} is written", attempt)


@options(not_on_etcd="etcd's polls end with its process")
def test_v2_polls_outlive_stored(target):
    """Killed while nothing happens, while events are missed, and again: each poll gets its one event.
    Polls end if stored stays away for three election timeouts, which a slow machine must not reach."""
    with Cluster(target, 3, flags(target, "--election-timeout=5000")).start() as cluster:
        member = cluster.members[0]
        keys = Keys(member)
        polls = [Poll(keys, f"/polls/{i}") for i in range(60)]
        deep = Poll(keys, "/polls", "&recursive=true")
        member.kill("stored")
        # more than any history has: stored comes back and has to go on where they all were
        for i in range(20):
            write(cluster.members, f"/polls/{i}", "first")
        for i in range(1500):
            write(cluster.members, f"/noise/{i % 7}", str(i))
        pids = member.pause(["stored"])
        for i in range(20, 40):
            write(cluster.members[1:], f"/polls/{i}", "first")
        member.kill("stored")
        member.resume(pids)
        member.wait_healthy()
        for i in range(60):
            write(cluster.members, f"/polls/{i}", "second" if i < 40 else "first")
        for i, poll in enumerate(polls):
            expect(f"poll {i}", poll.events(), [("set", f"/polls/{i}", "first")])
        expect("the recursive one", deep.events(), [("set", "/polls/0", "first")])
        cluster.stop()
    return "61 polls, one event each"


def test_v2_polls_change_of_leader(target):
    with Cluster(target, 3, flags(target)).start() as cluster:
        leader = cluster.wait_leader()
        follower = next(m for m in cluster.members if m is not leader)
        polls = [Poll(Keys(follower), f"/polls/{i}") for i in range(20)]
        leader.kill("raftd")
        for i in range(20):
            write(cluster.members, f"/polls/{i}", "x")
        for i, poll in enumerate(polls):
            expect(f"poll {i}", poll.events(), [("set", f"/polls/{i}", "x")])
        cluster.wait_healthy()
        cluster.stop()
    return "20 polls"


# ---- what people build of it, while each daemon dies in turn ----

class Workers:
    """Threads that go on until told to stop; a Failure of one is the test's."""

    def __init__(self):
        self.stopping = threading.Event()
        self.threads, self.errors = [], []

    def add(self, function, *args):
        def run():
            try:
                function(*args)
            except Exception as e:  # pylint: disable=broad-except
                self.errors.append(e)
                self.stopping.set()
        self.threads.append(threading.Thread(target=run, daemon=True))
        self.threads[-1].start()

    def stop(self):
        self.stopping.set()
        for t in self.threads:
            t.join(2 * WAIT_S)
            if t.is_alive():
                raise Failure("a client did not end")
        if self.errors:
            raise self.errors[0]


def hurt(cluster, workers):
    """Kills each daemon of each member, one after the other, and then the whole member."""
    for member in cluster.members:
        for role in (*DAEMONS, "supervisor") if not cluster.target.is_etcd else ("etcd",):
            if not workers.stopping.is_set():
                member.kill_and_recover(role)


def test_v2_queue_and_counter(target):
    with Cluster(target, 3, flags(target)).start() as cluster:
        workers = Workers()
        queued = collections.defaultdict(list)  # by producer: (value, key or None)
        counted = collections.Counter()
        write(cluster.members, "/counter", "0")

        def produce(name):
            keys, n = Keys(cluster.members[name % 3]), 0
            while not workers.stopping.is_set():
                n += 1
                try:
                    _, answer = keys.do("POST", "/queue", {"value": f"{name}-{n}"})
                    queued[name].append((f"{name}-{n}", answer["node"]["key"]))
                except Unknown:
                    queued[name].append((f"{name}-{n}", None))
                workers.stopping.wait(PAUSE_S)

        def count(name):
            keys = Keys(cluster.members[name % 3])
            while not workers.stopping.is_set():
                try:
                    now = keys.do("GET", "/counter?quorum=true")[1]["node"]
                    status, _ = keys.do("PUT", f"/counter?prevIndex={now['modifiedIndex']}",
                                        {"value": int(now["value"]) + 1})
                    counted["done" if status == 200 else "lost the race"] += 1
                except Unknown:
                    counted["unknown"] += 1
                workers.stopping.wait(PAUSE_S)

        for name in range(3):
            workers.add(produce, name)
            workers.add(count, name)
        hurt(cluster, workers)
        until("much was done", lambda: counted["done"] >= 100 or workers.stopping.is_set(), 90)
        workers.stop()
        cluster.wait_healthy()

        listing = Keys(cluster.members[0]).do("GET", "/queue?sorted=true&quorum=true")[1]["node"]["nodes"]
        there = [(n["value"], n["key"]) for n in listing]
        by_value = dict(there)
        expect("values that are there twice", len(there) - len(by_value), 0)
        for name, jobs in queued.items():
            for value, key in jobs:
                if key is not None:
                    expect(f"job {value}", by_value.get(value), key)
            # a producer waits for each answer, so its jobs are in the order it made them
            known = [int(v.split("-")[1]) for v, k in there if v.startswith(f"{name}-")
                     and (v, k) in jobs]
            expect(f"the order of producer {name}", known, sorted(known))
        total = int(Keys(cluster.members[1]).do("GET", "/counter?quorum=true")[1]["node"]["value"])
        if not counted["done"] <= total <= counted["done"] + counted["unknown"]:
            raise Failure(f"the counter is {total} after {dict(counted)}")
        for member in cluster.members:
            until(f"{member.name} has the same queue", lambda m=member: [
                (n["value"], n["key"]) for n in
                Keys(m).do("GET", "/queue?sorted=true")[1]["node"]["nodes"]] == there)
        cluster.stop()
    return f"{len(there)} jobs, counted to {total}"


def test_v2_lock(target):
    """Taken with prevExist=false and a TTL, given back with prevValue, or left to its TTL. What the
    holders write under the lock tells whether there were two."""
    with Cluster(target, 3, flags(target)).start() as cluster:
        workers = Workers()
        held = {}  # what was certainly written under the lock, by key

        def contend(name):
            keys, n = Keys(cluster.members[name % 3]), 0
            while not workers.stopping.is_set():
                n += 1
                me, begun = f"{name}-{n}", time.monotonic()
                try:
                    status, answer = keys.do("PUT", "/lock?prevExist=false", {"value": me, "ttl": LOCK_S})
                    if status != 201:
                        keys.do("GET", "/lock?quorum=true")
                        workers.stopping.wait(PAUSE_S)
                        continue
                    since = answer["node"]["modifiedIndex"]
                    _, note = keys.do("POST", "/holders", {"value": me})
                    if time.monotonic() - begun < LOCK_S:
                        held[note["node"]["key"]] = since
                    if random.random() < 0.9:
                        keys.do("DELETE", f"/lock?prevValue={me}")
                except Unknown:
                    workers.stopping.wait(PAUSE_S)  # its TTL ends it

        for name in range(4):
            workers.add(contend, name)
        hurt(cluster, workers)
        until("the lock has gone round", lambda: len(held) >= 50 or workers.stopping.is_set(), 90)
        workers.stop()
        cluster.wait_healthy()
        taken = [held[key] for key in sorted(held)]  # keys are in order of writing
        expect("who held the lock when, by what they wrote", taken, sorted(taken))
        until("the last holder's TTL is over", lambda: Keys(cluster.members[1]).do(
            "GET", "/lock?quorum=true")[0] == 404)
        cluster.stop()
    return f"held {len(held)} times"


@options(not_on_etcd="it leaves the keys of API 2 out")
def test_v2_snapshot(target):
    """A backup has everything, for API 2 as for API 3; what etcd makes of the file lacks the one."""
    with Cluster(target, 1) as one, Cluster(target, 3) as three, Cluster(Target("etcd"), 1) as etcd:
        one.start()
        keys = Keys(one.members[0])
        for i in range(300):
            keys.do("PUT", f"/dir{i % 7}/{i}", {"value": "x" * i})
        keys.do("PUT", "/timed", {"value": "t", "ttl": 1000})
        ctl(one.members[0], "put", "three", "3")
        path = os.path.join(one.dir, "snap")
        save(one.members[0], path)

        def everything(member):
            return re.sub(r'"(expiration|ttl)":[^,]*,', "", Keys(member).ask("GET", "/?recursive=true")[2])

        there = everything(one.members[0])
        for cluster in (three, etcd):
            restore(cluster, path)
            started(cluster, None)
            expect("the key of API 3", ctl(cluster.members[0], "get", "three"), "three\n3\n")
        for m in three.members:
            expect(f"the tree of {m.name}", everything(m), there)
            ttl = Keys(m).do("GET", "/timed")[1]["node"]["ttl"]
            if not 900 < ttl <= 1000:
                raise Failure(f"{m.name}: {ttl} s are left of 1000")
        expect("a write", Keys(three.members[1]).do("PUT", "/dir1/1", {"value": "new"})[0], 200)
        for cluster in (one, three, etcd):
            cluster.stop()
        return f"{len(there)} bytes of JSON"
