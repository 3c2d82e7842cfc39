"""Episodes in which Conclave's processes stop or die. No request is in flight then, so each has one outcome."""

from tests.lib import until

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
        until("the proxy uses the members that run", lambda: f"conclave_proxyd_endpoints_available {len(conclave.members)}\n" in
              conclave.proxy.http("/proxy/metrics")[1])
    search.forget_sessions()


def _halt(search, members):
    _prepare(search, members)
    if search.generator.chance(0.5):
        for member in members:
            member.crash()
    else:
        for member in members:
            member.terminate()
        for member in members:
            member.stop()


def restart(search):
    members = search.conclave.members
    _halt(search, members)
    for member in members:
        member.start()
    _await_service(search)
    search.compare_state()


def kill_daemon(search):
    victim, daemon = search.rng.choice(search.conclave.members), search.generator.one_of("stored", "stored", "raftd", "gatewayd")
    _prepare(search, [victim] if daemon == "gatewayd" else [])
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
