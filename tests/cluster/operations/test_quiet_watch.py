"""`conclavectl watch` resumes although the last revision that concerned its keys was compacted.
Commands that can start over instead do not poll for that."""

from tests.examples.support import Site, until
from tests.lib import expect, hold

MESSAGES = 'grpc_server_msg_%s_total{grpc_method="Watch"*'


def test_resumes_after_a_compaction():
    with Site() as site:
        member = site.plan(1)
        site.cluster.start()
        site.put("quiet", "old")
        watch = site.start("conclavectl", "watch", "--prefix", "--rev=1", "quiet")
        watch.wait_for("old")
        site.compact()

        def sent():
            return member.metric(MESSAGES % "sent")
        before = until("the metric", sent)
        until("the watch has asked for the progress", lambda: sent() > before)
        member.stop()
        member.start()
        site.put("quiet", "new")
        watch.wait_for("new")
        expect("the output", [line for line in watch.output().splitlines() if not line.startswith("{")],
               ["PUT", "quiet", "old", "PUT", "quiet", "new"])


def test_idle_sessions_do_not_poll():
    with Site() as site:
        member = site.plan(1)
        site.cluster.start()
        for words, sign in ("register service here", "registered"), ("lock a", "a/"), ("elect b me", "b/"):
            site.start("conclavectl", *words.split()).wait_for(sign)

        def requests_and_streams():
            return (member.metric(MESSAGES % "received"), member.metric('grpc_server_started_total{grpc_method="Watch"*'))
        hold("the commands are idle for longer than the period of polls", 11)
        until("each watch has sent only the request that creates it", lambda: (n := requests_and_streams())[0] == n[1] >= 3)
