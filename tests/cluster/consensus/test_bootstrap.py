"""Clusters whose members find each other: by a discovery URL, keys of another cluster, or DNS."""

import os

from tests.cluster.shared.bootstrap import ends, meet, name_server, put
from tests.cluster.shared.snapshots import ctl, run
from tests.lib import Failure, options, until
from tests.lib.certificates import Certs
from tests.lib.harness import Cluster


def becomes_proxy(cluster, flags):
    """The only one of the cluster finds the members of another and serves what they have."""
    cluster.discovery = flags
    m = cluster.members[0]
    m.start()
    if ctl(m, "get", "met") != "met\nyes\n" or not os.path.exists(f"{m.data_dir}/proxy/cluster") or \
            os.path.exists(f"{m.data_dir}/member"):
        raise Failure(f"{m.name} is no proxy")


def test_birth_by_url(target):
    """Three members meet at a directory of API 2; a fourth, one without its disk and typos are told."""
    flags = ["--enable-v2"] if target.is_etcd else []
    with Cluster(target, 1, flags).start() as registry, Cluster(target, 3) as cluster, \
            Cluster(target, 1) as late, Cluster(target, 1) as lost:
        place = registry.members[0]
        url = f"{place.client_url}/v2/keys/discovery/token"
        late.discovery = lost.discovery = ["--discovery", url, "--discovery-fallback", "exit"]
        ends(late.members[0], "size key not found" if not target.is_etcd else "Key not found")
        put(place, "discovery/token/_config/size", "many")
        ends(late.members[0], "discovery: size key is bad")
        put(place, "discovery/token/_config/size", "3")
        cluster.discovery = late.discovery
        meet(cluster, None if target.is_etcd else cluster.members[0])
        ends(late.members[0], "discovery: cluster is full")
        becomes_proxy(late, ["--discovery", url])
        late.members[0].stop()
        lost.members[0].peer_url = cluster.members[1].peer_url
        cluster.members[1].stop()
        ends(lost.members[0], "discovery: found duplicate id" if not target.is_etcd else
             "Please check the given data dir path")
        registry.stop()
        cluster.members[1].start()  # with its data; the registry is not asked any more
        cluster.stop()
    return "3 members, 4 refusals"


@options(not_on_etcd="Debian's etcd is too old")
def test_birth_by_endpoints(target):
    """Three members meet in the keys of another cluster, whose users they need."""
    with Cluster(target, 1, ["--bcrypt-cost=4"]).start() as registry, Cluster(target, 3) as cluster, \
            Cluster(target, 1) as late:
        place = registry.members[0]
        lines = run([os.path.join(os.path.dirname(target.program), "conclavectl"), "--endpoints",
                     place.address, "discovery", "new", "--size", "3"]).split()
        token, endpoints = (lines[lines.index(f"--discovery-{what}") + 1] for what in ("token", "endpoints"))
        ctl(place, "user", "add", "root:pw")
        ctl(place, "auth", "enable")
        late.discovery = ["--discovery-token", token, "--discovery-endpoints", endpoints]
        ends(late.members[0], "discovery: etcdserver: user name is empty")
        late.discovery += ["--discovery-user", "root", "--discovery-password", "pw"]
        cluster.discovery = late.discovery
        meet(cluster, cluster.members[1])
        ends(late.members[0], "discovery: cluster is full")
        with Cluster(target, 1) as proxies:
            becomes_proxy(proxies, late.discovery + ["--proxy", "on"])
            proxies.stop()
        cluster.stop()
        registry.stop()
    return "3 members"


@options(namespaces=True, not_on_etcd="Debian's etcd finds members with TLS alone")
def test_birth_by_dns(target):
    """Three members whose names and ports are in DNS, in namespaces of their own with its server."""
    with name_server() as tell, Cluster(target, 3) as cluster, Cluster(target, 1) as stranger:
        tell("127.0.0.1", *(f"--srv-host=_etcd-server-x._tcp.example.org,{m.name}.example.org,{m.peer_port}"
                            for m in cluster.members))
        cluster.discovery = stranger.discovery = ["--discovery-srv", "example.org",
                                                  "--discovery-srv-name", "x"]
        meet(cluster)
        ends(stranger.members[0], "cannot find local etcd member \"n1\" in SRV records")
        with Cluster(target, 1) as proxies:
            becomes_proxy(proxies, cluster.discovery + ["--proxy", "on"])
            proxies.stop()
        stranger.discovery = ["--discovery-srv", "other.org"]
        ends(stranger.members[0], "error querying DNS SRV records for _etcd-server lookup")
        cluster.stop()
        by_dns_one_after_the_other(target, tell)
        by_dns_with_tls(target, tell)
    return "3 members, 2 in turn, 2 more with TLS, 3 refusals"


def clients_by_dns(target, certs):
    """conclavectl finds the members by their records, with both APIs."""
    command = [os.path.join(os.path.dirname(target.program), "conclavectl"), "--discovery-srv", "example.org"]
    v3 = run([*command, "--cacert", certs.path("ca.pem"), "--dial-timeout", "30s", "get", "met"])
    v2 = run(["env", "ETCDCTL_API=2", *command, "--ca-file", certs.path("ca.pem"), "--timeout", "30s",
              "--total-timeout", "30s", "set", "met", "too"])
    if (v3, v2) != ("met\nyes\n", "too\n"):
        raise Failure(f"conclavectl printed {v3!r} and {v2!r}")


def by_dns_with_tls(target, tell):
    """With the system's authorities a member must prove the domain; with the cluster's own, its host name."""
    hosts = "subjectAltName=IP:127.0.0.1,DNS:*.example.org"
    with Certs() as certs, Cluster(target, 2, tls=certs) as cluster:
        os.environ["SSL_CERT_FILE"] = certs.path("ca.pem")
        for side in ("", "peer-"):
            cluster.flags += [f"--{side}cert-file", certs.path("server.pem"),
                              f"--{side}key-file", certs.path("server.key")]
        cluster.discovery = ["--discovery-srv", "example.org"]
        tell("127.0.0.1", *(f"--srv-host=_etcd-{kind}-ssl._tcp.example.org,{m.name}.example.org,{port}"
                            for m in cluster.members
                            for kind, port in (("server", m.peer_port), ("client", m.client_port))))
        certs.sign("server", "ca", "member", hosts)
        for m in cluster.members:
            m.launch()
        until("a certificate without the domain is refused",
              lambda: all("not for example.org" in m.log() for m in cluster.members))
        certs.sign("server", "ca", "member", hosts + ",DNS:example.org")
        cluster.stop(settle=False)
        meet(cluster)
        clients_by_dns(target, certs)
        cluster.stop()
        certs.sign("server", "ca", "member", hosts)
        cluster.flags += ["--peer-trusted-ca-file", certs.path("ca.pem")]
        meet(cluster)
        cluster.stop()


def by_dns_one_after_the_other(target, tell):
    """The second member is connected before it has a log, and its question gets no answer."""
    with Cluster(target, 2) as cluster:
        tell("127.0.0.1", *(f"--srv-host=_etcd-server._tcp.example.org,{m.name}.example.org,{m.peer_port}"
                            for m in cluster.members))
        cluster.discovery = ["--discovery-srv", "example.org"]
        first, second = cluster.members
        first.launch()
        until("the first member has its log", lambda: " takes part " in first.log())
        second.start()
        cluster.wait_healthy()
        cluster.stop()
