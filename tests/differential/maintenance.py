"""Episodes about the two maintenance requests whose effect outlasts them: alarms, and hashes that are repeated."""

from tests.differential import api


def alarms(search, kinds=("NOSPACE", "CORRUPT")):
    """NOSPACE refuses what needs space, and CORRUPT all writes. Only root asks, because etcd then checks no permissions."""
    generator = search.generator
    for kind in search.rng.sample(kinds, len(kinds)):
        alarm = {"memberID": 7, "alarm": kind}
        search.must(api.AlarmRequest(action="DEACTIVATE", **alarm))
        if search.release > (3, 4):  # etcd 3.4 keeps such an alarm.
            search.must(api.AlarmRequest(action="ACTIVATE", memberID=7))
        search.must(api.AlarmRequest(action="ACTIVATE", **alarm))
        search.must(api.AlarmRequest(action="GET", alarm="CORRUPT" if kind == "NOSPACE" else "NOSPACE"))
        search.must(api.AlarmRequest(action="ACTIVATE", **alarm))
        makers = [generator.put, generator.delete, generator.range, generator.lease_request, generator.changed_twice, generator.grant,
                  generator.compaction, lambda: api.LeaseRevokeRequest(ID=generator.lease())]
        for make in search.rng.sample(2 * makers, 2 * len(makers)):
            search.send(make())
        search.must(api.AlarmRequest(action="GET"))
        search.must(api.AlarmRequest(action="DEACTIVATE", **alarm))


def repeated_hashes(search):
    """A hash that was asked for before its compaction is repeated afterwards. etcd 3.4 repeats none, so the later responses
    are compared with etcd's first one. The first revision has no key, which changes what etcd's hash covers."""
    member, hashes = search.rng.choice(search.conclave.members), {}
    for write in (api.DeleteRangeRequest(**api.ALL), api.PutRequest(key=b"c")):
        search.must(api.PutRequest(key=b"c"))
        revision = search.must(write).header.revision
        for _ in range(2):
            search.must(api.PutRequest(key=b"c/1", value=search.generator.value()))
            hashes[revision] = search.must(api.HashKVRequest(revision=revision), endpoint=member)
        search.must(api.CompactionRequest(revision=revision, physical=True))
        for hashed, first in hashes.items():
            x = search.exchange(api.HashKVRequest(revision=hashed))
            search.catch_up()
            x.ours = search.conclave.connection(member).call(x.method, x.request, x.session.tokens.get(search.conclave))
            first.header.revision = search.model.revision
            x.theirs = first
            search.compare(x, member)
    search.send(api.HashKVRequest(revision=search.model.revision + 1))
