"""What the log says about the connections between members."""

import re

from tests.lib import Cluster, expect, until


def test_silent_member():
    # With this interval, the first attempt to connect outlasts the wait for the warning.
    with Cluster(2, ["--heartbeat-interval", "400", "--election-timeout", "2000"]) as cluster:
        member, silent = cluster.start().members
        member.stop()
        silent.freeze()  # Its kernel still accepts connections.
        seen = member.log_mark()
        member.launch()
        line = r"cannot reach member \w+ at (.*)\n"
        url, _, reason = until("the warning", lambda: re.search(line, member.log(seen)))[1].partition(": ")
        expect("the URL", url, silent.peer_url)
        expect("a reason", reason != "")
        silent.thaw()


def test_join_is_no_mismatch():
    with Cluster(1) as cluster:
        cluster.start()
        for _ in range(2):
            new = cluster.add_member()
            new.start()
        for member in cluster.members:
            member.expect_not_logged("id mismatch")
