"""trustd next to real members instead of the stand-in for their admin sockets."""

import contextlib
import json
import shutil
import subprocess

from tests.lib import Failure, expect, options
from tests.lib.observation import START_LINE, Log
from tests.lib.ports import free_port
from tests.trust.estate import NEEDS, Estate, Host, Refused, insist, needs_driver, refuses, until
from tests.trust.returns import at, records
from tests.trust.scenes import entry

# A joiner exits, for its service manager to restart it, if no member responds within six seconds.
NO_LIST_IN_TIME = "cannot fetch cluster info from peer urls"


class Member(Log):
    def __init__(self, host: Host) -> None:
        self.log_path = host.root / "member.log"
        with open(self.log_path, "a") as log:
            print(START_LINE, file=log, flush=True)
            self.proc = subprocess.Popen(
                ["setpriv", "--pdeathsig=TERM", host.prefix / "bin/conclave", "--config-file", host.root / "conclave.yml"],
                stdout=log, stderr=log, env=host.environment)


class Members:
    """Runs the member of each host, and cuts its peer port together with its trust port."""

    def __init__(self, estate: Estate) -> None:
        self.e, self.peer_port = estate, free_port()
        self.running: dict[Host, Member] = {}
        first = estate.first
        first.stop()
        first.server.shutdown()
        (first.root / "admin.sock").unlink()
        registry = first.registry()
        registry["settings"]["peer_port"]["value"] = self.peer_port
        first.write_registry(registry)
        (first.dir / "host.json").write_text(json.dumps(json.loads(first.read("host.json")) | {"peer_port": self.peer_port}))

    def boot(self, host: Host, settings: str = "", role: str = "member") -> None:
        first, host.has_real_member = self.e.first, True
        if not host.proc:
            host.start()
        (host.root / "conclave.yml").write_text(
            f"name: {host.name}\ndata-dir: {host.root}/data\nruntime-dir: {host.root}\nadmin-socket: {host.root}/admin.sock\n"
            f"initial-cluster-state: {'new' if host is first else 'existing'}\n{settings}"
            f"cluster:\n  name: test\n  role: {role}\n  address: {host.address}\n  members: {{n1: {first.address}}}\n"
            f"  client-port: {self.e.client_port}\n  peer-port: {self.peer_port}\n  proxy: off\n  trust-dir: {host.dir}\n")
        self.running[host] = Member(host)

    def halt(self, *hosts: Host) -> None:
        for host in hosts:
            self.running[host].proc.terminate()
        for host in hosts:
            self.running.pop(host).proc.wait(60)
            host.stop()

    def join(self, name: str) -> Host:
        host, token = Host(self.e, name), self.e.token()
        insist(lambda: host.enroll(token))
        insist(lambda: host.ask("add"))
        for other in self.running:
            until(f"{other} has applied the addition", lambda o=other: has_quorum(o))
        self.boot(host)

        def promote() -> None:
            if (member := self.running[host]).proc.poll() is not None:
                member.wait_log(NO_LIST_IN_TIME, member.start_mark(), timeout_s=0)
                self.boot(host)
            host.ask("promote")

        insist(promote)
        until(f"{host} serves", lambda: host.has_authority() and host.call(host, "refresh"))
        return host

    def separate(self, side: list[Host], other: list[Host]) -> None:
        for ours, theirs in ((side, other), (other, side)):
            for host in ours:
                host.cut(*theirs)
                for target in theirs:
                    (host.root / "cuts" / f"{target.address}:{self.peer_port}").touch()


def has_quorum(host: Host) -> bool:
    return bool(host.call(host, "members", confirm=True)["confirmed"])


@needs_driver
def test_removed_members_with_old_files_do_not_vote_again() -> None:
    with Estate() as e, contextlib.ExitStack() as stack:
        site, m1 = Members(e), e.first
        stack.callback(lambda: site.halt(*site.running))
        site.boot(m1)
        app, n3, *removed = (site.join(name) for name in ("app", "n3", "n2", "s3"))
        for host in removed:
            site.halt(host)
            for folder in ("var", "data"):
                shutil.copytree(host.root / folder, host.root / "old" / folder)
            site.boot(host)
            until(f"{host} is back", lambda h=host: has_quorum(h))
        insist(lambda: n3.ask("lifetime", lifetime_s=86400))
        site.halt(n3)
        insist(lambda: m1.ask("remove", name=removed[0].name))

        def is_refused() -> bool:
            for words in "unhealthy cluster. If another member is absent", "--ignore-absent accepts the risk of a second cluster":
                refuses("busy", words, lambda: m1.ask("remove", name=removed[1].name))
            return any("could then form a second cluster" in site.running[h].log() for h in (m1, app, removed[1]))

        until("the leader refuses the second removal", is_refused)
        insist(lambda: m1.ask("remove", name=removed[1].name, check_absent=False))
        insist(lambda: m1.ask("rotate", finish=True))
        site.halt(*removed)
        site.separate([n3, *removed], [m1, app])
        for host in removed:
            for folder in ("var", "data"):
                shutil.rmtree(host.root / folder)
                shutil.copytree(host.root / "old" / folder, host.root / folder)
        for host in (n3, *removed):
            site.boot(host)
        until("the log of n3 has forked", lambda: has_quorum(n3))
        known, tokens = records(n3) | records(removed[0]), []
        for _ in range(3):
            with contextlib.suppress(Refused):
                tokens.append(removed[0].call(removed[0], "token-create", role="member", ttl_s=3600)["token"])
        made = records(removed[0]) - known
        e.heal()
        until("the member of n3 stops", lambda: site.running[n3].proc.poll() is not None)
        expect("its reason", "its log has forked" in site.running[n3].log())
        insist(lambda: m1.ask("lifetime", lifetime_s=86401))
        for member in (m1, app):
            expect(f"records of a removed host at {member}", records(member) & made, set())
            for token in tokens:
                refuses("denied", "token", lambda t=token, m=member: insist(lambda: Host(e, "intruder").enroll(at(t, m))))
        for token in tokens:
            with contextlib.suppress(Refused):
                Host(e, "intruder").enroll(at(token, n3))
                raise Failure("n3 admits a host without its member")
        expect("the members", sorted(m["name"] for m in m1.ask("members")["members"]), ["app", "n1", "n3"])


@options(needs=NEEDS, timeout_s=600)
def test_member_outlives_the_rescue_of_a_removed_one() -> None:
    with Estate() as e, contextlib.ExitStack() as stack:
        site, n1 = Members(e), e.first
        stack.callback(lambda: site.halt(*site.running))
        site.boot(n1)
        n2, n3, n4 = (site.join(name) for name in ("n2", "n3", "n4"))
        insist(lambda: n3.ask("lifetime", lifetime_s=86400))
        site.halt(n3, n4)
        for folder in ("var", "data"):
            shutil.copytree(n4.root / folder, n4.root / "old" / folder)
        site.boot(n4)
        insist(lambda: n1.ask("remove", name="n4"))
        site.halt(n4)
        for folder in ("var", "data"):
            shutil.rmtree(n4.root / folder)
            shutil.copytree(n4.root / "old" / folder, n4.root / folder)
        site.separate([n3, n4], [n1, n2])
        # As after a restore, the two members do not talk. Otherwise n3's would exit before its trustd has decided.
        site.separate([n3], [n4])
        (n3.root / "cuts" / f"{n4.address}:{e.port}").unlink()
        site.boot(n4, "force-new-cluster: true\n")
        insist(lambda: n4.ask("take-over"))
        site.boot(n3)
        until("n3 gives way", lambda: json.loads(n3.read("host.json")).get("removed"))
        site.halt(n3, n4)
        site.boot(n3)
        until("its member is fenced", lambda: "own key is revoked" in site.running[n3].log())
        e.heal()
        until("n3 is back", lambda: has_quorum(n3) and n3.call(n3, "token-create", role="proxy", ttl_s=60))
        expect("the revoked keys", [host.revoked() for host in (n1, n2, n3)], [n4.key_ids()] * 3)


@needs_driver
def test_member_remove_revokes_the_host_unless_it_was_replaced() -> None:
    with Estate() as e, contextlib.ExitStack() as stack:
        site, n1 = Members(e), e.first
        stack.callback(lambda: site.halt(*site.running))
        site.boot(n1)
        n2, n3 = site.join("n2"), site.join("n3")

        def remove_member(host: Host) -> None:
            member = next(m["id"] for m in insist(lambda: n1.ask("members"))["members"] if m["name"] == host.name)
            command = [n1.prefix / "bin/conclavectl", f"--endpoints=unix://{n1.root}/admin.sock", "member", "remove", member]
            until(f"{host} is no member", lambda: "not found" in subprocess.run(command, capture_output=True, text=True, check=False).stderr)
            next_token = e.token("proxy")
            expect(f"whether a token has waited for the revocation of {host} and its proxy", host.key_ids() <= n1.revoked(), True)
            insist(lambda: Host(e, f"after-{host}").enroll(next_token))
            until(f"{host} knows it", lambda: json.loads(host.read("host.json")).get("removed") and not host.has_authority())
            expect(f"whether {host} is listed", host.name in [h["name"] for h in n1.ask("overview")["hosts"]], False)

        insist(lambda: n1.ask("lifetime", lifetime_s=600))  # The members then sync every other second.
        site.halt(n3)
        late, token = Host(e, "late"), e.token()
        insist(lambda: late.enroll(token))

        def names_the_cause() -> bool:
            try:
                late.ask("add")
            except Refused as refusal:
                return "n3 is down" in str(refusal) and "--replace n3" in str(refusal)
            raise Failure("a learner is added beside a member that is down")

        until("the refusal of a join names n3", names_the_cause)

        terms = insist(lambda: late.call(n1, "terms", role="member", name="late", address=late.address))
        expect("what trustd has read from its member", terms["issues_jwts"], False)

        spare = Host(e, "spare")
        token = e.token("standby")
        insist(lambda: spare.enroll(token))
        for host in (n1, n2):
            site.halt(host)
            site.boot(host, "replace-after: 5s\n")
        site.boot(spare, "replace-after: 5s\n", role="standby")
        until("the standby has replaced n3", lambda: spare.has_authority() and entry(n1, "n3")["role"] == "standby")
        until("the standby serves", lambda: spare.call(spare, "refresh"))

        n4 = site.join("n4")
        insist(lambda: n4.call(n1, "leave", keep_proxy=True))
        until("n4 has given up the CA key", lambda: not n4.has_authority())
        insist(lambda: n4.drive("become-proxy"))

        remove_member(spare)
        remove_member(n2)
        expect("the replaced member", (entry(n1, "n3")["role"], n3.key_id() in n1.revoked()), ("standby", False))


@needs_driver
def test_replaced_member_that_missed_a_rotation_becomes_a_standby() -> None:
    with Estate() as e, contextlib.ExitStack() as stack:
        site, n1, settings = Members(e), e.first, "replace-after: 5s\n"
        stack.callback(lambda: site.halt(*site.running))
        site.boot(n1)
        n2, n3, spare = site.join("n2"), site.join("n3"), Host(e, "spare")
        insist(lambda: n1.ask("lifetime", lifetime_s=600))  # The members then sync every other second.
        token = e.token("standby")
        insist(lambda: spare.enroll(token))
        for host in (n1, n2):
            site.halt(host)
            site.boot(host, settings)
            until(f"{host} is back", lambda h=host: has_quorum(h))
        site.halt(n3)
        site.separate([n3], [n1, n2, spare])
        site.boot(n3, settings)
        site.boot(spare, settings, role="standby")
        until("the standby has replaced n3", lambda: spare.has_authority() and entry(n1, "n3")["role"] == "standby")
        insist(lambda: n1.ask("rotate", finish=True))
        until("the members trust one CA", lambda: all(host.authorities() == 1 for host in (n1, n2, spare)))
        e.heal()
        until("n3 is a standby", lambda: "continuing as a standby" in site.running[n3].log())
        expect("its CA key and its CAs", (n3.has_authority(), n3.read("ca.pem")), (False, n1.read("ca.pem")))
