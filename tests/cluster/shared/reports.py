"""Reads what a member reports about the cluster under /conclave/."""

import json

from etcd3.etcdrpc import rpc_pb2 as pb

from tests.lib import expect, until


def wait_for(page, route, what, predicate, token=None):
    last = []

    def look():
        response = page.get(f"/conclave/{route}", {"Authorization": token})
        last[:] = [response.status, response.body]
        return response.status == 200 and predicate(found := json.loads(response.body)) and found

    return until(lambda: f"{what}: {last}", look, 60, 0.1)


def by_name(report):
    return {m["name"]: m for m in report["members"]}


def findings(status, check, level):
    return [f for f in status["findings"] if (f["check"], f["level"]) == (check, level)]


def check_hashes(page, token, members, absent=()):
    missing = {m.name for m in absent}
    report = wait_for(page, "hashes", "the hashes", lambda r: {m["name"] for m in r["members"] if "error" in m} == missing, token)
    for m in members:
        entry = by_name(report)[m.name]
        if m in absent:
            expect(f"the fields for {m.name}", sorted(entry), ["error", "id", "name"])
            continue
        with m.client() as c:
            own = c.maintenance.HashKV(pb.HashKVRequest(revision=int(report["revision"])), metadata=[("token", token)], timeout=30)
        expect(f"the hash of {m.name}", (entry.get("hash"), entry.get("compact_revision")), (own.hash, str(own.compact_revision)))
