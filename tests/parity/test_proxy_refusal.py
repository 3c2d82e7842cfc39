"""A proxy remembers its cluster only in a directory that it was given, and its clients learn why it refuses members."""

import json
import os
import pathlib
import shutil
import subprocess
import tempfile
from concurrent.futures import ThreadPoolExecutor

from tests.lib import Cluster, error_of, expect, pb, start_together, throughout, until
from tests.parity import chains
from tests.parity.commands import command_line, ctl, must, refused
from tests.parity.proxies import Proxy

# A proxy that came earlier would report a refused connection, and the real cause only 30 s later.
READY = "ready to serve client requests"


def grpc_proxy(cluster, name, *flags):
    return Proxy(cluster, name, "grpc-proxy", "start", "--listen-addr={}", "--endpoints", cluster.members[0].client_url, *flags)


def local_proxy(cluster, name, *flags):
    return Proxy(cluster, name, "--proxy=on", "--listen-client-urls=http://{}", *cluster.way(), *flags)


def expect_cause(proxy, cause, member):
    until(lambda: f"{proxy} names the cause in {proxy.http('/v2/keys/a')}", lambda: cause in proxy.http("/v2/keys/a")[1])
    for path, body in (("/v2/keys/a", None), ("/v3/kv/range", '{"key":"YQ=="}')):
        status, text = proxy.http(path, body)
        expect(f"{path}: {text}", (status, cause in json.loads(text)["message"]), (503, True))
        expect(f"{text} hides the member", member.address not in text and member.peer_url not in text)
    refused(ctl(proxy, "put", "a", "b"), 1, cause)
    # A read is repeated until its limit, within which one attempt has to end.
    refused(ctl(proxy, "--command-timeout=5s", "--dial-timeout=5s", "get", "a"), 1, cause)
    refused(ctl(proxy, "get", "a", api=2), 4, cause)
    for words in (["watch", "a"], ["lease", "keep-alive", "--once", "1"], ["snapshot", "save", f"{proxy.dir}/snapshot"]):
        with tempfile.TemporaryFile() as errors, subprocess.Popen(command_line(proxy, *words), stderr=errors) as waiting:
            try:
                until(f"{words} names the cause", lambda f=errors: cause.encode() in os.pread(f.fileno(), 10000, 0))
            finally:
                waiting.kill()
    expect("the error of a JSON watch names the cause", cause in proxy.http("/v3/watch", '{"create_request":{"key":"YQ=="}}')[1])


def test_recreated_cluster():
    with Cluster(1) as cluster:
        member = cluster.start().members[0]
        stateless = grpc_proxy(cluster, "stateless")
        forgetting = [stateless, local_proxy(cluster, "default")]
        pinned = [grpc_proxy(cluster, "grpc", "--data-dir=kept"), local_proxy(cluster, "local", "--data-dir=kept")]
        start_together(forgetting + pinned)
        for proxy in forgetting + pinned:
            must(proxy, "put", "a", "b")
            proxy.stop()
        expect("the files of a grpc-proxy", os.listdir(stateless.dir), ["log"])
        member.stop()
        shutil.rmtree(member.data_dir)
        member.flags += ["--initial-cluster-token=another"]
        member.start()
        for proxy in forgetting + pinned:
            proxy.launch()
        for proxy in pinned:
            expect_cause(proxy, f"belongs to cluster {member.status().header.cluster_id:x}", member)
        with pinned[0].client() as client:
            error = error_of(client.put, "a", "b")
            expect(f"{error} names the cause", "belongs to cluster" in str(error))
        for proxy in forgetting:
            proxy.wait_healthy()
            must(proxy, "put", "a", "b")


def test_untrusted_certificate():
    with Cluster(1, tls=True) as cluster:
        member = cluster.start().members[0]
        cluster.tls.authority("other")
        other, ours = cluster.tls.path("other.pem"), cluster.tls.path("ca.pem")
        proxies = [grpc_proxy(cluster, "grpc", "--cacert", other), local_proxy(cluster, "local", "--peer-trusted-ca-file", other),
                   grpc_proxy(cluster, "bare-grpc", "--cacert", ours), local_proxy(cluster, "bare", "--peer-trusted-ca-file", ours)]
        for proxy in proxies:
            proxy.launch()
        certificates, cluster.tls = cluster.tls, None  # The proxies' clients use none.
        try:
            for proxy in proxies:
                expect_cause(proxy, "certificate", member)
        finally:
            cluster.tls = certificates


def certify(cluster, label, name):
    """Gives the member a certificate for `name`, and returns the file of its CA."""
    case, member = chains.Case(label), cluster.members[0]
    chains.alt_names(name)(case.leaf)
    for file, text in (("cert", case.chain_pem()), ("key", case.key_pem()), ("ca", case.trusted_pem())):
        pathlib.Path(cluster.dir, file).write_text(text)
    member.client_url = member.client_url.replace("http:", "https:")
    member.flags += [f"--cert-file={cluster.dir}/cert", f"--key-file={cluster.dir}/key"]
    return f"{cluster.dir}/ca"


def test_names_of_a_certificate_stay_hidden():
    with Cluster(1) as cluster:
        ca = certify(cluster, "hidden", "DNS:hidden.example.test")
        cluster.members[0].launch()
        cluster.members[0].wait_log(READY)
        for proxy, cause, logged in ((grpc_proxy(cluster, "trusting", "--cacert", ca), "not valid for the host", "hidden.example"),
                                     (grpc_proxy(cluster, "distrusting"), "not trusted", "common name hidden")):
            proxy.launch()
            until("the log has the names", lambda p=proxy, text=logged: text in p.log())
            text = proxy.http("/v2/keys/a")[1]
            expect(f"{text} has the cause and no name", (cause in text, "hidden" in text, "127.0.0" in text), (True, False, False))


def test_one_refused_endpoint_leaves_an_outage_an_outage():
    with Cluster(1) as cluster, Cluster(1) as other:
        member, ca = cluster.members[0], certify(cluster, "good", chains.HERE)
        certify(other, "other", chains.HERE)
        other.members[0].launch()
        other.members[0].wait_log(READY)
        proxy = Proxy(cluster, "p", "grpc-proxy", "start", "--listen-addr={}", "--cacert", ca,
                      f"--endpoints={member.client_url},{other.members[0].client_url}")
        proxy.launch()
        until("the proxy reports the outage", lambda: "no member is available" in proxy.log() and "not trusted" in proxy.log())
        with proxy.client() as client, ThreadPoolExecutor() as pool:
            created = pool.submit(lambda: next(client.channel.stream_stream("/etcdserverpb.Watch/Watch")(
                iter([pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"a")).SerializeToString()]), timeout=60)))
            throughout("a new watch waits", lambda: not created.done(), 2)
            member.launch()
            expect("the watch is created", pb.WatchResponse.FromString(created.result()).created)


def test_one_endpoint_that_is_down_hides_no_refusal():
    with Cluster(1) as first, Cluster(1) as second, Cluster(1) as down:
        ca = certify(down, "good", chains.HERE)
        for cluster in first, second:
            certify(cluster, "other", chains.HERE)
            cluster.members[0].launch()
        endpoints = ",".join(cluster.members[0].client_url for cluster in (first, second, down))
        proxy = Proxy(down, "p", "grpc-proxy", "start", "--listen-addr={}", "--cacert", ca, f"--endpoints={endpoints}")
        proxy.launch()
        expect_cause(proxy, "not trusted", first.members[0])
