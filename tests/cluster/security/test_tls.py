"""TLS towards clients and between members, with certificates made on the spot by openssl(1)."""

import os
import socket
import ssl

from tests.lib import Failure, expect, until
from tests.lib.certificates import Certs, curl, etcdctl, loaded, run
from tests.lib.harness import DAEMONS, Cluster
from tests.lib.load import Load


def expect_of(what, good, r):
    expect(f"{what}: status {r.returncode}: {r.stdout}{r.stderr}", good)


def check_strangers(certs, member):
    with_cert = ["--cert", certs.path("client.pem"), "--key", certs.path("client.key")]
    for version in ("1.1", "2"):
        r = curl(certs, member.client_url + "/version", f"--http{version}", *with_cert)
        expect_of(f"curl with HTTP/{version}",
               r.returncode == 0 and r.stdout.endswith(f"HTTP/{version}"), r)
    r = curl(certs, member.client_url + "/health")
    expect_of("curl without a certificate", r.returncode != 0 and "true" not in r.stdout, r)
    r = curl(certs, member.client_url.replace("https:", "http:") + "/health")
    expect_of("curl without TLS", "true" not in r.stdout, r)
    r = etcdctl(certs, member, "get", "x", client="stranger")
    expect_of("etcdctl of another authority", r.returncode != 0, r)
    for port in (member.client_port, member.peer_port):
        old = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        old.check_hostname = False
        old.verify_mode = ssl.CERT_NONE
        old.set_ciphers("DEFAULT:@SECLEVEL=0")
        old.minimum_version = old.maximum_version = ssl.TLSVersion.TLSv1_1
        try:
            with socket.create_connection(("127.0.0.1", port), 5) as s, old.wrap_socket(s):
                raise Failure(f"TLS 1.1 was accepted at port {port}")
        except OSError:
            pass


def test_tls_of_3(target):
    """Mutual TLS everywhere; then everything is replaced, the authority included, under load."""
    with Certs() as certs, Cluster(target, 3, certs.flags, tls=certs).start() as cluster:
        first, second, third = cluster.members
        certs.authority("other")
        certs.sign("stranger", "other", "stranger")
        expect_of("etcdctl put", etcdctl(certs, first, "put", "a", "b").returncode == 0,
               etcdctl(certs, first, "get", "a"))
        r = etcdctl(certs, second, "get", "a", "--print-value-only")
        expect_of("etcdctl get", r.stdout.strip() == "b", r)
        check_strangers(certs, third)
        with Load(cluster.members) as load:
            load.wait_more(60)
            if not target.is_etcd:  # which reads authorities at its start only
                certs.authority("new-ca")
                certs.bundle("ca", "new-ca")
                for m in cluster.members:  # each sees it when the next connection begins
                    m.wait_healthy()
                    loaded(m, "client", 1)
                certs.sign("server", "new-ca", "member")
                certs.sign("new-client", "new-ca", "somebody new")
                certs.client = "new-client"
                load.reconnect()
                cluster.pick("follower").kill("raftd")  # new connections between members
                load.wait_more(40)
                certs.bundle("new-ca")
                cluster.wait_healthy()
                cluster.wait_leader()
                cluster.pick("leader").kill("raftd")
                load.wait_more(40)
                r = etcdctl(certs, first, "get", "a", client="client")
                expect_of("a client of the old authority", r.returncode != 0, r)
            else:
                certs.sign("server", "ca", "member")
                cluster.wait_healthy()
            r = etcdctl(certs, first, "get", "a", "--print-value-only")
            expect_of("etcdctl after all was replaced", r.stdout.strip() == "b", r)
            load.wait_more(40)
            summary = load.finish()
        cluster.check_equal()
        cluster.stop()
        return summary


def test_tls_kills_of_3(target):
    """Every process of the leader, and a stopped raftd: connections of dead members hold nobody up."""
    with Certs() as certs, Cluster(target, 3, certs.flags, tls=certs).start() as cluster:
        with Load(cluster.members) as load:
            load.wait_more(40)
            for role in DAEMONS + ("supervisor",):
                victim = cluster.pick("leader")
                victim.kill(role)
                load.wait_more(20, [m for m in cluster.members if m is not victim])
                victim.wait_healthy()
                load.wait_more(20)
            victim = cluster.pick("leader")
            paused = victim.pause(["raftd"])
            others = [m for m in cluster.members if m is not victim]
            cluster.wait_leader(others)
            load.wait_more(20, others)
            victim.resume(paused)
            load.wait_more(20)
            summary = load.finish(allow_timeouts=True)
        cluster.check_equal()
        cluster.stop()
        return summary


def test_auto_tls_of_3(target):
    """Certificates that sign themselves: encryption, and whoever wants may connect."""
    with Cluster(target, 3, ["--auto-tls", "--peer-auto-tls"], tls=True) as cluster:
        for m in cluster.members:
            m.launch()
        for m in cluster.members:
            def works(m=m):
                return run(["etcdctl", "--endpoints", m.client_url, "--insecure-skip-tls-verify",
                            "--insecure-transport=false", "put", "a", m.name]).returncode == 0
            until(f"{m.name} takes a put", works)
            for side in ("client", "peer"):
                key = os.path.join(m.data_dir, "fixtures", side, "key.pem")
                if os.stat(key).st_mode & 0o777 != 0o600:
                    raise Failure(f"{key} is not private")
        cluster.stop(settle=False)
        return "three puts"
