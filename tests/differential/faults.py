"""Episodes in which Conclave's processes stop or die. No request is in flight then, so each has one outcome."""

import os
import re
import signal
from pathlib import Path

from tests.differential import api
from tests.differential.bursts import at_once, watch_all
from tests.lib import processes, start_together, until

CATCH_UP_ENTRIES = 20  # A member that has missed more may get a snapshot.


def _prepare(search, victims):
    """Streams at a proxy outlive a member, and those at a member outlive its other daemons unless they take long."""
    if search.model.has_auth:
        search.watches.close_older_than_auth()
    search.watches.close([pair for pair in search.watches.pairs if pair.endpoint in victims])
    for victim in victims:
        search.conclave.disconnect(victim)


def _await_service(search):
    conclave = search.conclave
    for member in filter(None, [*conclave.members, conclave.proxy]):
        member.wait_healthy()
    if conclave.proxy:
        conclave.proxy.wait_metric("conclave_proxyd_endpoints_available", len(conclave.members))
    search.forget_sessions()


def _save_counts(member):
    """Only the stored of coverage.sh catches this signal (coverage_dump.c)."""
    pid = member.pid("stored")
    caught = int(re.search(r"SigCgt:\s*(\w+)", Path(f"/proc/{pid}/status").read_text())[1], 16)
    if caught >> (signal.SIGWINCH - 1) & 1:
        os.kill(pid, signal.SIGWINCH)
        until(f"the stored of {member} has written its counts", lambda: processes.stat(pid)["state"] == "T")


def _halt(search, members):
    _prepare(search, members)
    if search.generator.chance(0.5):
        for member in members:
            _save_counts(member)
            member.crash()
    else:
        for member in members:
            member.terminate()
        for member in members:
            member.stop()


def halt_and_start(search):
    members = search.conclave.members
    _halt(search, members)
    start_together(members)
    _await_service(search)


def restart(search):
    halt_and_start(search)
    search.compare_state()


def kill_daemon(search):
    victim, daemon = search.rng.choice(search.conclave.members), search.generator.one_of("stored", "stored", "raftd", "gatewayd")
    _prepare(search, [victim] if daemon == "gatewayd" else [])
    if daemon == "stored":
        watch_all(search, [api.prefix(b"c")])  # gatewayd has to create it again.
        _save_counts(victim)
    victim.kill(daemon)
    _await_service(search)
    search.compare_state()


def absence(search):
    """One member of three misses requests."""
    if len(search.conclave.members) < 3:
        return
    victim = search.rng.choice(search.conclave.members)
    _halt(search, [victim])
    _await_service(search)
    search.random_steps(search.generator.one_of(CATCH_UP_ENTRIES, 10 * CATCH_UP_ENTRIES))
    victim.start()
    _await_service(search)
    search.compare_state()


def lag(search):
    """A follower's raftd misses so many entries that its stored gets a snapshot, while the watches stay open. Some are behind."""
    conclave = search.conclave
    if len(conclave.members) < 3:
        return
    leader = conclave.cluster.wait_leader()
    victim = search.rng.choice([member for member in conclave.members if member is not leader])
    _prepare(search, [])
    revision = search.must(api.PutRequest(key=b"c")).header.revision
    pair, compaction, compacted = search.watches.open(search.root(), victim), api.CompactionRequest(revision=revision, physical=True), []
    for start in (0, revision + 9, revision + 9999):
        search.watches.create(pair, api.WatchCreateRequest(key=b"c", start_revision=start))
    stalled = search.watches.open(search.root(), victim)
    for _ in range(12):
        search.watches.create(stalled, api.WatchCreateRequest(key=b"b/large"))
    search.watches.check(until_synced=True)
    stalled.ours.is_read.clear()
    for request in (api.PutRequest(key=b"b/large", value=b"v" * 1000000), api.DeleteRangeRequest(key=b"b/large")):
        search.must(request, endpoint=victim)

    def kill_when_dropped(calls, _):
        for call in calls:
            call()
        # The leader's stored syncs for a compaction, and only then may its raftd drop entries.
        compacted.append(conclave.connection(leader).call("Compact", compaction, search.root().tokens.get(conclave)))
        until("the leader has dropped the entries that the follower lacks",
              lambda: leader.raft_log_start() > index + CATCH_UP_ENTRIES)
        victim.kill("raftd")  # This also drops the entries that wait in its sockets.
    index = leader.status().raftIndex
    victim.pause(["raftd"])
    at_once(search, [api.PutRequest(key=b"c")] * 6 * CATCH_UP_ENTRIES, endpoint=leader, meanwhile=kill_when_dropped)
    _await_service(search)
    search.must(compaction, endpoint=leader, ours=compacted[0])
    search.watches.close([pair, stalled])
