"""No secret of the settings or of a request shows in a log, an error message or /debug/vars."""

import json
import os
import subprocess
import urllib.request

from tests.cluster.shared.logins import ctl, enable_auth, must
from tests.cluster.shared.v2 import NOBODY, User
from tests.lib import Failure, expect, options
from tests.lib.harness import Cluster

SECRET = "sesame42"
WAIT_S = 30


def expect_masked(what, text):
    if SECRET in text or "***" not in text:
        raise Failure(f"{what} is not masked: {text}")


@options(not_on_etcd="etcd shows them")
def test_secrets_of_a_running_member(target):
    flags = ["--log-level=debug", "--warning-unary-request-duration=1ns", "--discovery-password", SECRET,
             f"-discovery-password={SECRET}", f"--discovery-user=ann:{SECRET}", "--socket-reuse-port",
             "--discovery-proxy", f"http://ann:{SECRET}@127.0.0.1:1", f"--discovery-proxy=ann:{SECRET}@127.0.0.1:1"]
    with Cluster(target, 1, [*flags, "--bcrypt-cost=4"]) as cluster:
        m = cluster.members[0]
        m.environment = {"ETCD_ROOT_PASSWORD": SECRET, "CONCLAVE_UPSTREAM": f"https://ann:{SECRET}@example.org",
                         "ETCD_AUTH_TOKEN": f"simple,priv-key={SECRET},ttl=5m"}
        cluster.start()

        def command_line():
            with urllib.request.urlopen(m.client_url + "/debug/vars", timeout=WAIT_S) as r:
                words = json.load(r)["cmdline"]
            expect("words", len(words), len(m.args()))
            expect_masked("/debug/vars", " ".join(words))
            return words

        expect("the members without auth", cluster.way()[1] in command_line(), True)
        enable_auth(m)
        expect("the members with auth", cluster.way()[1] in command_line(), False)
        expect("other values", m.data_dir in command_line(), True)
        expect_masked("--debug", must(m, "--debug", "--user=root:pw", "user", "add", f"bob:{SECRET}") +
                      ctl(m, "--debug", f"--user=bob:{SECRET}", "get", "k")[1] +
                      ctl(m, "--debug", "--user=bob", f"--password={SECRET}", "get", "k")[1] +
                      ctl(m, "--debug", f"--auth-jwt-token={SECRET}", "get", "k")[1])
        must(m, "--username=root:pw", "user", "add", f"bob:{SECRET}", ETCDCTL_API="2")
        User("bob", SECRET).must(m, "GET", "members")
        cluster.stop()
        expect_masked("the log", m.log())
        expect("token options", "ETCD_AUTH_TOKEN=simple,priv-key=***,ttl=5m" in m.log(), True)
    return "flags, variables and requests"


@options(not_on_etcd="etcd shows them")
def test_secrets_in_errors(target):
    url = f"http://ann:{SECRET}@127.0.0.1:1"
    cases = [([f"--listen-client-urls={url}"], {}), ([f"--initial-cluster=a=http://127.0.0.1:2,b={url}"], {}),
             ([f"---discovery-password={SECRET}"], {}), ([f"discovery-password={SECRET}"], {}),
             ([f"\u2014discovery-token={SECRET}"], {}), ([f"--discovery={url}"], {}),
             *(([f"--auth-token={value}"], {}) for value in (
                 SECRET, f"jwt,sign-method=HS256,priv-key={SECRET}", f"jwt,priv-key=a,{SECRET}",
                 f"jwt,priv-key=a,priv-key={SECRET}")),
             *(([f"--discovery={origin}/{SECRET}"], {}) for origin in ("127.0.0.1:1", "http://127.0.0.1:x")),
             ([], {"ETCD_LISTEN_PEER_URLS": f"http://ann:a@b/{SECRET}@127.0.0.1:1"})]
    with Cluster(target, 1) as cluster:
        m = cluster.members[0]
        for flags, variables in cases:
            own = [] if variables else [f"--listen-peer-urls={m.peer_url}", f"--initial-advertise-peer-urls={m.peer_url}"]
            r = subprocess.run([target.program, f"--listen-client-urls={m.client_url}",
                                f"--advertise-client-urls={m.client_url}", *own, *flags],
                               env={"PATH": os.environ["PATH"], **variables}, cwd=m.dir, capture_output=True,
                               text=True, timeout=WAIT_S, check=False)
            expect(f"{flags} is refused", r.returncode != 0, True)
            expect_masked(f"{flags} {variables}", r.stdout + r.stderr)
        expect_masked("conclavectl", ctl(m, f"--endpoints={url}", "get", "k")[1])
    return f"{len(cases)} starts"


@options(not_on_etcd="etcd shows them")
def test_secrets_in_discovery_errors(target):
    with Cluster(target, 1).start() as registry, Cluster(target, 1) as cluster:
        server, m = registry.members[0], cluster.members[0]
        NOBODY.must(server, "PUT", f"keys/{SECRET}", "not a directory")
        for path in f"no-registry/{SECRET}", f"v2/keys/{SECRET}":
            r = subprocess.run([target.program, f"--listen-client-urls={m.client_url}",
                                f"--advertise-client-urls={m.client_url}", f"--listen-peer-urls={m.peer_url}",
                                f"--initial-advertise-peer-urls={m.peer_url}", f"--discovery={server.client_url}/{path}"],
                               env={}, cwd=m.dir, capture_output=True, text=True, timeout=WAIT_S, check=False)
            expect(f"{path} is refused", r.returncode != 0, True)
            expect_masked(path, r.stdout + r.stderr)
        registry.stop()
    return "a wrong path and a refusal"
