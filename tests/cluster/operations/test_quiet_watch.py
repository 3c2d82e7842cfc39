"""`conclavectl watch` resumes although the last revision that concerned its keys was compacted."""

from tests.examples.support import Site, until
from tests.lib import expect


def test_resumes_after_a_compaction():
    with Site() as site:
        member = site.plan(1)
        site.cluster.start()
        site.put("quiet", "old")
        watch = site.start("conclavectl", "watch", "--prefix", "--rev=1", "quiet")
        watch.wait_for("old")
        site.compact()

        def sent():
            return member.metric("etcd_network_client_grpc_sent_bytes_total")
        before = until("the metric", sent)
        until("the watch has asked for the progress", lambda: sent() > before)
        member.stop()
        member.start()
        site.put("quiet", "new")
        watch.wait_for("new")
        expect("the output", [line for line in watch.output().splitlines() if not line.startswith("{")],
               ["PUT", "quiet", "old", "PUT", "quiet", "new"])
