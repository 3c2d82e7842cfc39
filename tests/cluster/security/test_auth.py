"""Auth: every RPC with every kind of caller against a small reference model; tokens at all members;
changing, enabling and disabling under load.

Requests are written as bytes here, so that methods newer than the Python client are covered too. The
member's own metrics list every method it offers: one without a row in the table fails the test.
"""

import os
import re
import threading
import time
import urllib.request

import grpc

from tests.cluster.shared.auth import (BAD_TOKEN, DENIED, EMPTY, OLD, READ, READWRITE, REFUSALS, ROLES, USERS, WRITE, Setup,
                                       add_users, ask, jwt_cluster, login, rows)
from tests.lib import Failure, hold, options, until
from tests.lib.certificates import Certs, curl
from tests.lib.harness import Cluster
from tests.lib.wire.calls import CLUSTER, KV, MAINT, OK, Caller, auth, rng
from tests.lib.wire.protobuf import fields_of, msg

TOP = "\U0010ffff"  # above every key used here


def bounds(key, end):
    return key, (key + "\0" if end == "" else TOP if end == "\0" else end)


def covered(user, write, key, end):
    """By looking at every point where the answer could change, nothing cleverer."""
    low, high = bounds(key, end)
    if low >= high:
        return False
    granted = [bounds(k, e) for role in USERS[user] for t, k, e in ROLES.get(role, [])
               if t == READWRITE or t == (WRITE if write else READ)]
    points = {low} | {p for pair in granted for p in pair if low <= p < high}
    return all(any(a <= p < b for a, b in granted) for p in points)


def allowed(user, need):
    if "root" in USERS[user]:
        return True
    if need in ("user", "root"):
        return need == "user"
    if isinstance(need, tuple) and need[0] == "self":
        return need[1] == user
    if isinstance(need, tuple) and need[0] == "role":
        return need[1] in USERS[user]
    return all(covered(user, kind == "w", key, end) for kind, key, end in need)


def methods_of(member):
    with urllib.request.urlopen(member.client_url + "/metrics", timeout=30) as f:
        text = f.read().decode()
    found = re.findall(r'^grpc_server_started_total\{([^}]*)\}', text, re.M)
    labels = [dict(re.findall(r'(\w+)="([^"]*)"', one)) for one in found]
    return {f"/{one['grpc_service']}/{one['grpc_method']}" for one in labels}


@options(timeout_s=400)
def test_auth_table(target):
    flags = [] if target.is_etcd else ["--bcrypt-cost", "4"]
    with Cluster(target, 1, flags + ["--auth-token-ttl", "3"]).start() as cluster:
        member = cluster.members[0]
        nobody = Caller(member)
        add_users(nobody)
        expired = login(nobody, "root", "pw-root")
        probe = Caller(member, expired)
        if probe.call(KV + "Range", rng("a"))[0] != OK:
            raise Failure("a new token is not good")
        hold("the token expires, which a use would put off", 4)
        wrong = expired[:-1] + ("1" if expired[-1] != "1" else "2")
        callers = [("none", nobody, EMPTY)]
        for name, token in (("unknown", "abcdefghijklmnop.5"), ("malformed", "x"), ("empty", ""),
                            ("expired", expired), ("tampered", wrong)):
            callers.append((name, Caller(member, token), BAD_TOKEN))
        tokens = {}

        def caller_of(user):  # tokens are short-lived here
            if time.monotonic() - tokens.get(user, (0, None))[0] > 1:
                tokens[user] = (time.monotonic(), Caller(member, login(nobody, user, "pw-" + user)))
            return tokens[user][1]

        class Root:
            must = staticmethod(lambda path, request: caller_of("root").must(path, request))

        wrong_answers, absent, cells, seen = [], [], 0, set()

        def expect_cell(name, path, request, outcome, want):
            nonlocal cells
            cells += 1
            good = outcome == want if want else outcome not in REFUSALS
            if not good:
                wrong_answers.append(f"{path} {request!r} as {name}: {outcome}, expected "
                                     f"{want or 'not to be refused'}")

        for path, request, need in rows(Setup(Root)):
            seen.add(path)
            if target.is_etcd and need not in (None,) and not path.startswith(KV):
                continue
            make = request if callable(request) else lambda request=request: request
            probe = ask(caller_of("root"), path, make()) if need != "last" else OK
            if probe[0] == grpc.StatusCode.UNIMPLEMENTED:
                absent.append(path)
                continue
            for name, caller, refusal in callers:
                body = make()
                expect_cell(name, path, body, ask(caller, path, body), refusal if need and (need, name) != ("anyone", "none") else None)
            for user in USERS:
                if need == "last":
                    if user != "root":
                        expect_cell(user, path, b"", ask(caller_of(user), path, b""), DENIED)
                    continue
                body = make()
                want = None if need in (None, "anyone") or allowed(user, need) else DENIED
                expect_cell(user, path, body, ask(caller_of(user), path, body), want)
        if not target.is_etcd:
            missing = methods_of(member) - seen
            if missing:
                wrong_answers.append(f"not in the table: {sorted(missing)}")
            health = urllib.request.urlopen(member.client_url + "/health", timeout=30).status
            if health != 200:
                wrong_answers.append(f"/health: {health}")
        Root.must(auth("AuthDisable"), b"")
        if nobody.call(KV + "Range", rng("z"))[0] != OK:
            wrong_answers.append("off does not mean open")
        if wrong_answers:
            raise Failure("\n".join(wrong_answers))
        member.expect_not_logged("pw-")
        cluster.stop()
        return f"{cells} calls, {len(seen)} methods" + (f", not offered: {absent}" if absent else "")


def files_with(directory, text):
    """Files below the directory that hold these bytes."""
    found = []
    for root, _, names in os.walk(directory):
        for name in names:
            try:
                with open(os.path.join(root, name), "rb") as f:
                    if text in f.read():
                        found.append(name)
            except OSError:
                pass
    return found


def test_auth_tokens_of_3(target):
    """A token from one member is good at every other at once, and the password is nowhere on disk."""
    flags = [] if target.is_etcd else ["--bcrypt-cost", "4"]
    with Cluster(target, 3, flags).start() as cluster:
        cluster.wait_leader()
        callers = [Caller(m) for m in cluster.members]
        add_users(callers[0])
        for round_ in range(10):
            token = login(callers[round_ % 3], "rwuser", "pw-rwuser")
            for m in cluster.members:
                outcome, _ = Caller(m, token).call(KV + "Range", rng("a"))
                if outcome != OK:
                    raise Failure(f"the token of round {round_} at {m.name}: {outcome}")
        root = Caller(cluster.members[1], login(callers[1], "root", "pw-root"))
        root.must(auth("UserChangePassword"), msg((1, "rwuser"), (2, "pw-other")))
        for m in cluster.members:
            until(f"{m.name} has dropped the token",
                  lambda m=m: Caller(m, token).call(KV + "Range", rng("a"))[0] == BAD_TOKEN)
        login(callers[2], "rwuser", "pw-other")
        root.must(auth("AuthDisable"), b"")
        cluster.stop()
        for m in cluster.members:
            for text in (b"pw-rwuser", b"pw-other", token.split(".")[0].encode()):
                if files_with(m.data_dir, text) and not target.is_etcd:
                    raise Failure(f"{text!r} is in {files_with(m.data_dir, text)} of {m.name}")
        return "10 tokens, 3 members"


def test_auth_open_cluster_info(target):
    """Who has no login is told of the cluster as by etcd up to 3.5, no more."""
    raise_alarm = msg((1, 1), (3, 1))
    informing = [CLUSTER + "MemberList", MAINT + "Status", MAINT + "Alarm"]
    for is_open in (True,) if target.is_etcd else (False, True):
        flags = [] if target.is_etcd else ["--bcrypt-cost", "4"]
        flags += ["--auth-open-cluster-info"] if is_open and not target.is_etcd else []
        with Cluster(target, 1, flags).start() as cluster:
            member = cluster.members[0]
            add_users(Caller(member))
            for token, refusal in ((None, EMPTY), ("ended.1", BAD_TOKEN)):
                caller = Caller(member, token)
                for path in informing if token is None else informing[:2]:
                    outcome = caller.call(path, b"")[0]
                    if outcome != (OK if is_open else refusal):
                        raise Failure(f"{path} with the token {token}, open {is_open}: {outcome}")
                if caller.call(KV + "Range", rng("a"))[0] != refusal:
                    raise Failure("a key was read")
                if not target.is_etcd and caller.call(MAINT + "Alarm", raise_alarm)[0] == OK:
                    raise Failure("an alarm was raised")
            if not is_open:
                until("the log names the setting",
                      lambda m=member: "auth-open-cluster-info: true allows it" in m.log())
            root = Caller(member, login(Caller(member), "root", "pw-root"))
            root.must(MAINT + "Alarm", raise_alarm)
            root.must(auth("AuthDisable"), b"")
            cluster.stop()
    return "members, status, alarms"


def test_auth_under_load(target):
    """Rights change and auth goes on and off under writers: whoever is allowed is never refused for
    long, nothing that is refused is written, and nothing else happens to anybody."""
    flags = [] if target.is_etcd else ["--bcrypt-cost", "4"]
    with Cluster(target, 3, flags).start() as cluster:
        cluster.wait_leader()
        boss = Caller(cluster.members[0])
        add_users(boss)
        root = Caller(cluster.members[0], login(boss, "root", "pw-root"))
        stop, done, bad = threading.Event(), [0, 0], []

        def writer(member, user, key, may, token):
            count = 0
            while not stop.is_set():
                count += 1
                outcome, _ = Caller(member, token).call(KV + "Put", msg((1, key), (2, str(count))))
                done[0] += outcome == OK
                if outcome in (BAD_TOKEN, OLD, EMPTY):
                    done[1] += 1
                    try:
                        token = login(Caller(member), user, "pw-" + user)
                    except Failure as e:
                        if "not enabled" not in str(e):
                            bad.append(str(e))
                elif outcome == DENIED and may:
                    bad.append(f"{user} was refused {key}")
                elif outcome not in (OK, DENIED):
                    bad.append(f"{user}: {outcome}")

        threads = [threading.Thread(target=writer, args=(*args, login(boss, args[1], "pw-" + args[1])))
                   for args in (
            (cluster.members[1], "rwuser", "a-load", True),
            (cluster.members[2], "both", "a-load2", True),
            (cluster.members[1], "rouser", "a-forbidden", False))]
        for t in threads:
            t.start()
        for i in range(30):  # every change makes what is under way old
            root.must(auth("RoleAdd"), msg((1, f"extra{i}")))
            root.must(auth("UserGrantRole"), msg((1, "nob"), (2, f"extra{i}")))
        forbidden = root.must(KV + "Range", rng("a-forbidden"))
        if 2 in fields_of(forbidden):
            bad.append("what was refused was written")
        for _ in range(3):
            root.must(auth("AuthDisable"), b"")
            boss.must(KV + "Range", rng("z"))
            boss.must(auth("AuthEnable"), b"")
            root = Caller(cluster.members[0], login(boss, "root", "pw-root"))
            if boss.call(KV + "Range", rng("z"))[0] != EMPTY:
                bad.append("nobody is let in after enabling")
        written = done[0]
        until("the writers go on", lambda: done[0] > written + 20)
        stop.set()
        for t in threads:
            t.join()
        root.must(auth("AuthDisable"), b"")
        if bad:
            raise Failure("\n".join(bad[:10]))
        for m in cluster.members:
            until(f"{m.name} is open again",
                  lambda m=m: Caller(m).call(KV + "Range", rng("z"))[0] == OK)
        cluster.check_equal()
        cluster.stop()
        return f"{done[0]} writes, {done[1]} new logins"


def test_auth_jwt(target):
    """A JWT is good at every member and after their restart, until auth changes."""
    for method in ("RS256", "PS256", "ES256"):
        with jwt_cluster(target, method).start() as cluster:
            cluster.wait_leader()
            first, second = cluster.members
            nobody = Caller(first)
            add_users(nobody)
            token = login(nobody, "rwuser", "pw-rwuser")
            if token.count(".") != 2:
                raise Failure(f"{token} is no JWT")
            get, put = (KV + "Range", rng("a")), (KV + "Put", msg((1, "x"), (2, "v")))

            def expect_outcome(member, token, what, want):
                outcome, _ = Caller(member, token).call(*what)
                if outcome != want:
                    raise Failure(f"{method} at {member.name}: {outcome}, expected {want}")

            for m in (first, second):
                expect_outcome(m, token, get, OK)
                expect_outcome(m, token, put, DENIED)
                expect_outcome(m, token[:-8] + ("AAAAAAAA" if token[-8:] != "AAAAAAAA" else "BBBBBBBB"), get,
                       BAD_TOKEN)
                expect_outcome(m, "eyJhbGciOiJub25lIn0." + token.split(".")[1] + ".", get, BAD_TOKEN)
            if not target.is_etcd:
                first.kill("stored")  # and the token goes on being good
                until("stored is back", lambda: Caller(first, token).call(*get)[0] == OK)
            root = Caller(first, login(nobody, "root", "pw-root"))
            root.must(auth("RoleAdd"), msg((1, "later")))
            expect_outcome(first, token, get, OLD)
            until("the other member knows too",
                  lambda: Caller(second, token).call(*get)[0] == OLD)
            expect_outcome(second, login(Caller(second), "rwuser", "pw-rwuser"), get, OK)
            Caller(first, login(nobody, "root", "pw-root")).must(auth("AuthDisable"), b"")
            cluster.stop()
    return "RS256, PS256, ES256"


def test_auth_common_name(target):
    """With client-cert-auth a verified certificate names its user to gRPC, and not to the gateway."""
    with Certs() as certs:
        for user in ("root", "rouser", "ghost"):
            certs.sign(user, "ca", user)
        with Cluster(target, 1, [*certs.flags, "--bcrypt-cost=4"], tls=certs).start() as cluster:
            member = cluster.members[0]
            certs.client = "root"
            boss = Caller(member, credentials=certs.credentials())
            add_users(boss)
            # nobody showed a token: these are who their certificates say
            expected = {"root": (OK, OK), "rouser": (OK, DENIED), "ghost": (DENIED, DENIED),
                        "client": (DENIED, DENIED)}
            for name, wanted in expected.items():
                certs.client = name
                caller = Caller(member, credentials=certs.credentials())
                got = (caller.call(KV + "Range", rng("a"))[0],
                       caller.call(KV + "Put", msg((1, "a1"), (2, name)))[0])
                if got != wanted:
                    raise Failure(f"{name}: {got}, expected {wanted}")
            token = login(boss, "rouser", "pw-rouser")
            certs.client = "root"
            caller = Caller(member, token, credentials=certs.credentials())
            if caller.call(KV + "Put", msg((1, "a1"), (2, "v")))[0] != DENIED:
                raise Failure("the certificate went before the token")
            caller = Caller(member, credentials=certs.credentials())
            caller.metadata = [("grpcgateway-accept", "application/json")]
            if caller.call(KV + "Range", rng("a"))[0] != EMPTY:
                raise Failure("a gateway's certificate named a user")
            if not target.is_etcd:
                r = curl(certs, member.client_url + "/v3/kv/range", "--cert",
                             certs.path("root.pem"), "--key", certs.path("root.key"), "-d",
                             '{"key":"YQ=="}', "-o", "-", "-w", " %{http_code}")
                if "CommonName of client" not in r.stdout or not r.stdout.endswith(" 400"):
                    raise Failure(f"through the gateway: {r.stdout}")
            boss.must(auth("AuthDisable"), b"")
            cluster.stop()
    return f"{len(expected)} certificates"
