"""Episodes about leases that random requests do not produce: expiry, and an ID that is chosen again at once."""

from tests.differential import api
from tests.differential.generator import KEYS, LONG_TTL_S
from tests.lib import expect, until


def expiry(search):
    """The lease expires at Conclave, and is revoked at etcd, where that is the same entry. So no clock can part the sides."""
    lease, connection = search.generator.any_lease(), search.conclave.connection(search.any_endpoint())
    token = search.root().tokens.get(search.conclave)
    search.send(api.LeaseRevokeRequest(ID=lease))
    puts = api.txn(*(api.PutRequest(key=key, lease=lease) for key in search.rng.sample(KEYS, 3)))
    granted = connection.call("LeaseGrant", api.LeaseGrantRequest(ID=lease, TTL=search.generator.one_of(-1, 0, 1)), token)
    expect("the TTL is raised to one and a half election timeouts", granted.TTL, 2)
    written = connection.call("Txn", puts, token)
    until("the lease expires", lambda: api.LeaseStatus(ID=lease) not in
          connection.call("LeaseLeases", api.LeaseLeasesRequest(), token).leases, pause_s=0.1)
    with search.etcd_alone():
        search.must(api.LeaseGrantRequest(ID=lease, TTL=LONG_TTL_S))
    if written != api.LEASE_NOT_FOUND:
        search.must(puts, ours=written)
    with search.etcd_alone():
        search.must(api.LeaseRevokeRequest(ID=lease))
    search.must(api.LeaseTimeToLiveRequest(ID=lease, keys=True))
    search.must(api.RangeRequest(**api.ALL))


def chosen_again(search):
    lease = search.generator.any_lease()
    for _ in range(3):
        search.send(api.LeaseRevokeRequest(ID=lease))
        search.must(api.LeaseGrantRequest(ID=lease, TTL=LONG_TTL_S + search.rng.randrange(1000)))
        search.must(api.PutRequest(key=search.rng.choice(KEYS), lease=lease))
        search.must(api.LeaseTimeToLiveRequest(ID=lease, keys=True))
