"""Removed members that return with their old files next to a member that has missed their removal, and what they make."""

import contextlib
import copy
import shutil
from collections.abc import Callable
from typing import Any

from tests.lib import expect
from tests.trust.estate import Estate, Host, Refused, insist, new_public_key, refuses, until
from tests.trust.scenes import PLANTED


def at(token: str, member: Host) -> str:
    fields = token.split("_")
    return "_".join([*fields[:2], member.address, *fields[3:]])


def records(host: Host) -> set[str]:
    """The IDs of all that grants access."""
    registry = host.registry()
    return {key for table in ("tokens", "hosts", "authorities") for key in registry.get(table, {})}


class Return:
    """Begins before the removals, by copying the files. `stale` is to be cut off or stopped at the same moment."""

    def __init__(self, estate: Estate, stale: Host, removed: list[Host]) -> None:
        self.e, self.stale, self.removed = estate, stale, removed
        self.made: set[str] = set()
        self.tokens: list[str] = []
        for host in removed:
            with host.locked():
                shutil.copytree(host.dir, host.root / "old-files")
        with estate.lock:
            stale.raft = copy.deepcopy(estate.raft)

    def begin(self, with_old_logs: bool) -> None:
        """With their old logs too, the removed members and the stale one may be a quorum of the old membership."""
        side = [self.stale, *self.removed]
        for host in self.removed:
            host.stop()
            shutil.rmtree(host.dir)
            shutil.copytree(host.root / "old-files", host.dir)
            host.relay([])
            host.raft = self.stale.raft if with_old_logs else None
        for host in self.e.hosts:
            host.cut(*(other for other in self.e.hosts if (other in side) != (host in side)))
        for host in side:
            for other in side:
                (host.root / "cuts" / f"{other.address}:{self.e.port}").unlink(missing_ok=True)
        for host in side:
            if not host.proc:
                host.start()

    def make(self, victim: Host) -> None:
        """Tries everything that would give access, and to revoke `victim`. Nothing of it has to succeed."""
        maker, known = self.removed[0], set().union(*map(records, [self.stale, *self.removed]))

        def attempt(action: Callable[[], Any]) -> None:
            with contextlib.suppress(Refused):
                action()

        for target in (maker, self.stale):
            attempt(lambda t=target: self.tokens.append(maker.call(t, "token-create", role="member", ttl_s=3600)["token"]))
            attempt(lambda t=target: maker.call(t, "issue", name="root", public_key=new_public_key(), lifetime_s=3600))
        for token in self.tokens[:1]:
            attempt(lambda t=token: Host(self.e, "intruder").enroll(at(t, self.stale)))
        for _ in range(3):  # The cluster's newest CA may have a lower generation then.
            attempt(lambda: maker.call(maker, "rotate"))
        attempt(lambda: maker.call(maker, "rotate", finish=True))
        forged = maker.registry()
        forged.setdefault("tokens", {}).update(PLANTED["tokens"])
        forged["hosts"][victim.key_id()]["removed"] = True
        attempt(lambda: maker.call(self.stale, "sync", registry=forged))
        self.made = set().union(*map(records, [self.stale, *self.removed])) - known | set(PLANTED["tokens"])

    def end(self, members: list[Host]) -> None:
        """The network heals, and the stale member returns to the cluster."""
        self.e.heal()
        self.stale.raft = None
        self.stale.relay([])
        gone = {host.key_id() for host in self.removed}
        until(f"{self.stale} has caught up", lambda: self.stale.revoked() >= gone and self.stale.ask("lifetime", lifetime_s=86400 * 90))
        for member in members:
            expect(f"records at {member} that the removed hosts have made", records(member) & self.made, set())
            expect(f"members that {member} refuses", [host for host in members if host.key_id() in member.revoked()], [])
        for token in self.tokens:
            for member in members:
                refuses("denied", "token", lambda t=token, m=member: insist(lambda: Host(self.e, "intruder").enroll(at(t, m))))
