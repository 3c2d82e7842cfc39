"""Random joins, removals, revocations, rotations, kills and cuts, while every removed key keeps trying.

Safety: once a removal is acknowledged, a majority has the key in its `revoked` file, no request with that key succeeds
at any host, and no record that it pushes is merged. The exceptions are the four requests that need no majority, at a
host that has not heard of the removal; they must not return a CA key that the caller did not have. Every remaining host
and client completes a TLS handshake with every member. A revoked token admits nobody, and a limited one its number.

After the steps, two members are removed while a third is away, and return to it with their old files, in most seeds with
their old logs too. No registry keeps a token, certificate, host or CA that they make, or their revocation of a member.

Progress: every step succeeds while a majority is in contact. At the end all hosts agree, and trust no CA whose key a
removed member had.

    ./check trust/search --seeds 1..50 --with steps=30
"""

import copy
import http.client
import json
import random
import shutil
import threading
from collections import Counter

from tests.lib import Failure, expect, options
from tests.trust.estate import Estate, Host, Refused, insist, needs_driver, new_public_key, refuses, until
from tests.trust.returns import Return

WITHOUT_MAJORITY = ("refresh", "overview", "sync", "announce", "locate")
PLANTED = "feedf00d"


class Outcast:
    """The key of a removed host or client, and what its holder knew."""

    def __init__(self, host):
        self.host, self.key_id = copy.copy(host), host.key_id()
        self.registry = host.registry() if host.has_authority() else {}
        self.host.files = (host.files[0], *(shutil.copy(file, host.root / f"kept-{file.name}") for file in host.files[1:]))

    def requests(self, token, public_key):
        planted = {"tokens": {PLANTED: {"role": "member", "hash": "0" * 64, "expires": 2**40, "version": 1}}}
        fields = token.split("_")
        return [("refresh", {}), ("overview", {}), ("members", {}), ("add", {}), ("promote", {}), ("sync", {}),
                ("announce", {}), ("locate", {}), ("renumber", {"address": "127.0.20.1"}),
                ("sync", {"registry": planted}), ("leave", {"keep_proxy": True}), ("become-proxy", {"public_key": public_key}),
                ("join", {"id": fields[5], "secret": fields[6], "role": "proxy", "name": "again"}),
                ("remove", {"name": "bait", "client": True}), ("take-over", {}), ("token-list", {}),
                ("token-create", {"role": "member", "ttl_s": 60}), ("token-revoke", {"id": fields[5]}),
                ("issue", {"name": "root", "public_key": public_key, "lifetime_s": 60}), ("rotate", {}),
                ("lifetime", {"lifetime_s": 90 * 86400}), ("finish-securing", {})]


class Search:
    def __init__(self, estate, seed):
        self.e, self.rng, self.count, self.seed = estate, random.Random(seed), 0, seed
        self.members, self.others, self.clients = list(estate.three()), [], [estate.client("bait")]
        self.cut, self.swept, self.outcasts, self.ghosts = {}, set(), [], []
        self.revoked_keys, self.exposed, self.steps = set(), set(), []
        self.verified, self.trying = set(), threading.Thread(target=self.keep_trying)
        self.token = estate.token("proxy")
        self.public_key = new_public_key()
        self.outcomes, self.failure, self.ending = Counter(), None, threading.Event()

    # ---- the removed keys ----

    def attempt(self, outcast, target, operation, request):
        is_stale = outcast.key_id not in target.read("revoked")
        try:
            response = outcast.host.call(target, operation, **request)
        except Refused:
            self.outcomes["refused by a stale host" if is_stale else "refused"] += 1
            return
        except (OSError, http.client.HTTPException):
            return
        new_keys = set(response.get("registry", {}).get("keys", {})) - self.exposed
        if not is_stale or operation not in WITHOUT_MAJORITY or request or new_keys or (
                operation == "refresh" and "registry" in response):
            raise Failure(f"{target} has served {operation} {list(request)} for the removed {outcast.host}: {list(response)}")

    def targets(self, outcast):
        # At its own host, a key can read the files as well.
        return [host for host in self.members + self.ghosts if host.proc and host.root != outcast.host.root]

    def keep_trying(self):
        rng = random.Random(self.seed)
        try:
            while not self.ending.wait(0.1):
                if self.outcasts and (targets := self.targets(outcast := rng.choice(self.outcasts))):
                    self.attempt(outcast, rng.choice(targets), *rng.choice(outcast.requests(self.token, self.public_key)))
        except Exception as failure:
            self.failure = failure

    def try_everything_at_stale_hosts(self):
        for outcast in self.outcasts[-3:]:
            for target in self.targets(outcast):
                pair = outcast, target.proc
                if target in self.members and outcast.key_id not in target.read("revoked") and pair not in self.swept:
                    self.swept.add(pair)
                    requests = outcast.requests(self.token, self.public_key)
                    for request in random.Random(f"{self.seed} {len(self.steps)}").sample(requests, len(requests)):
                        self.attempt(outcast, target, *request)

    # ---- the steps ----

    def healthy(self):
        return [host for host in self.members if host.proc and host not in self.cut]

    def any_member(self, but=None):
        return self.rng.choice([host for host in self.healthy() if host is not but])

    def name(self):
        self.count += 1
        return f"h{self.count}"

    def can_spare(self):
        return 2 * (len(self.healthy()) - 1) > len(self.members)

    def join(self):
        role = "member" if len(self.members) < 5 and self.rng.random() < 0.7 else self.rng.choice(["proxy", "standby"])
        host = self.e.join(self.name(), role, self.e.token(role, self.any_member()))
        (self.members if role == "member" else self.others).append(host)
        self.apply_cuts()

    def issue(self):
        self.clients.append(self.e.client(self.name(), self.any_member()))

    def take_out(self, host, request):
        outcast, keys = Outcast(host), host.key_ids()
        self.exposed |= {key for member in self.members if host in self.members for key in member.registry()["keys"]}
        response = insist(request)
        for group in (self.members, self.others, self.clients):
            if host in group:
                group.remove(host)
        self.outcasts.append(outcast)
        self.revoked_keys |= keys
        informed = {member.name for member in self.members if keys <= set(member.read("revoked").split())}
        expect(f"a majority refuses {host}, which {informed} do", 2 * len(informed) > len(self.members), True)
        if "unreached" in response:
            expect(f"members that accept {host} and were not reported",
                   {member.name for member in self.members} - informed - set(response["unreached"]), set())
        if host.proc and host.has_authority() and self.rng.random() < 0.7:
            self.ghosts.append(host)
        else:
            host.stop()

    def removable(self):
        spared = [host for host in self.members if len(self.members) > 3
                  and 2 * len([other for other in self.healthy() if other is not host]) > len(self.members) - 1
                  and 2 * len(self.healthy()) > len(self.members)]
        return spared + self.others

    def remove(self):
        if hosts := self.removable() + self.clients[1:]:
            host = self.rng.choice(hosts)
            asker = self.any_member(but=host)
            self.take_out(host, lambda: asker.call(asker, "remove", name=host.name, client=host in self.clients))

    def leave(self):
        def request():
            """As the command does, this asks the next member if one has not heard of the host yet."""
            for member in asked:
                try:
                    return host.call(member, "leave")
                except Refused as refusal:
                    if refusal.code == "removed":
                        return {}
                    if "knows no host" not in str(refusal) or member is asked[-1]:
                        raise
        if hosts := self.removable():
            host = self.rng.choice(hosts)
            first = self.any_member(but=host)
            asked = [first, *(member for member in self.healthy() if member not in (first, host))]
            self.take_out(host, request)

    def remove_unnoticed(self):
        """The steps that matter most, in the order that chance rarely finds."""
        if not self.removable() or len(self.members) == 4:  # Five can spare one that is cut off.
            self.join()
        self.rng.choice([self.kill, self.isolate, self.isolate])()
        self.remove()
        self.revive()

    def rotate(self):
        asker = self.any_member()
        insist(lambda: asker.ask("rotate"))

    def revoke_token(self):
        token, asker = self.e.token("proxy", self.any_member()), self.any_member()
        insist(lambda: asker.ask("token-revoke", id=token.split("_")[5]))
        self.kill()
        self.revive()
        host = Host(self.e, self.name())
        refuses("denied", "", lambda: insist(lambda: host.enroll(token)))

    def race_for_token(self):
        token = self.e.token("proxy", self.any_member(), uses=1)
        members = self.healthy()[:3]
        # Each host is given one address, so it cannot turn to another member if this one has just missed a rotation.
        for member in members:
            until(f"{member} has the token's CA", lambda m=member: m.call(m, "ca", authority=token.split("_")[4]),
                  despite=Refused)
        admitted = self.e.race([(Host(self.e, self.name()), member) for member in members], token)
        expect("hosts that a token for one has admitted", len(admitted), 1)
        admitted[0].start()
        self.others += admitted

    def kill(self):
        host = self.rng.choice(self.members * 2 + self.others)
        if host not in self.healthy() or self.can_spare():
            host.stop()

    def revive(self):
        if down := [host for host in self.members + self.others if not host.proc]:
            self.rng.choice(down).start()

    def apply_cuts(self):
        for host, kind in self.cut.items():
            for other in self.members:
                if other is not host:
                    other.cut(host)
                    if kind != "inbound":
                        host.cut(other)

    def isolate(self):
        host, kind = self.any_member(), self.rng.choice(["trust port", "every port"] * 2 + ["inbound"])
        if not self.can_spare():
            return
        self.cut[host] = kind
        self.apply_cuts()
        if kind == "every port":
            with self.e.lock:
                host.raft = copy.deepcopy(self.e.raft)

    def heal(self):
        self.e.heal()
        self.cut.clear()
        for host in self.members:
            host.raft = None

    def return_with_old_files(self):
        self.heal()
        while any(not host.proc for host in self.members + self.others):
            self.revive()
        while len(self.members) < 5:
            self.members.append(self.e.join(self.name(), token=self.e.token(at=self.any_member())))
        stale, victim, *removed = self.rng.sample(self.members, 4)
        for host in (stale, *removed):
            insist(lambda h=host: h.ask("lifetime", lifetime_s=90 * 86400))
        comeback, with_old_logs = Return(self.e, stale, removed), self.rng.random() < 0.7
        self.cut[stale] = "every port"
        self.apply_cuts()
        for host in removed:
            if self.rng.random() < 0.3:
                self.members.append(self.e.join(self.name(), token=self.e.token(at=victim)))
                self.apply_cuts()
            self.take_out(host, lambda h=host: victim.call(victim, "remove", name=h.name))
        if self.rng.random() < 0.5:
            for client in list(self.clients):
                self.take_out(client, lambda c=client: victim.ask("remove", name=c.name, client=True))
            insist(lambda: victim.ask("rotate", finish=True))
        if with_old_logs:
            # Their quorum needs --ignore-absent, and is the cluster to a host that has not heard. `remove` waits for that.
            until("the other hosts know of the removals",
                  lambda: all(self.revoked_keys <= set(host.read("revoked").split()) for host in self.others))
        self.ending.set()  # In that quorum, the other removed keys would change the members at random.
        self.trying.join()
        comeback.begin(with_old_logs)
        comeback.make(victim)
        self.outcomes["made by returning hosts"] = len(comeback.made)
        comeback.end(self.members)

    def step(self):
        action = self.rng.choice([self.join, self.join, self.issue, self.remove, self.leave, self.remove_unnoticed,
                                  self.remove_unnoticed, self.rotate, self.revoke_token, self.kill, self.revive, self.isolate,
                                  self.heal, self.heal, self.race_for_token])
        if len(self.steps) == 1:
            action = self.remove_unnoticed
        self.steps.append(action.__name__)
        action()
        self.try_everything_at_stale_hosts()
        self.check()

    def check(self):
        if self.failure:
            raise self.failure
        for server in self.members:
            expect(f"{server} has a token that a removed key pushed", PLANTED in server.registry().get("tokens", {}), False)
        files = {host: [file.read_text() for file in host.files[:2]] for host in self.members + self.others + self.clients}
        for server in self.members:
            for client in files:
                # A new client trusts only the newest CA, which a member that is cut off or down may lack.
                if client in self.clients and files[client][0].split("-----END")[0] not in files[server][0]:
                    continue
                if (pair := (*files[client], *files[server])) not in self.verified:
                    client.reaches(server)
                    self.verified.add(pair)

    def settle(self):
        hosts = self.members + self.others
        self.heal()
        for host in hosts:
            if not host.proc:
                host.start()
        for client in self.clients:
            until(f"{client} reaches all members", lambda c=client: all(c.reaches(member) for member in self.members))
        for client in list(self.clients):
            self.take_out(client, lambda c=client: hosts[0].ask("remove", name=c.name, client=True))
        until("all hosts trust one CA", lambda: len({h.read("ca.pem") for h in hosts}) == 1 and hosts[0].authorities() == 1)
        until("all hosts know the revocations", lambda: all(set(h.read("revoked").split()) >= self.revoked_keys for h in hosts))
        for host in self.members:
            registry = host.registry()
            trusted = {key for key, authority in registry["authorities"].items() if not authority.get("retired")}
            expect(f"exposed CAs and keys at {host}", (trusted & self.exposed, set(registry["keys"])), (set(), trusted))
            expect(f"hosts at {host}", {h["name"] for h in host.ask("overview")["hosts"]}, {h.name for h in hosts})
            expect(f"revoked keys at {host}", set(host.read("revoked").split()), self.revoked_keys)
        self.check()


@needs_driver
@options(seeds=[1, 2], long_seeds=range(3, 11), in_long={"steps": 30}, timeout_s=600)
def test_search(seed, steps=10):
    with Estate() as estate:
        search = Search(estate, seed)
        search.trying.start()
        try:
            for _ in range(steps):
                search.step()
            search.return_with_old_files()
            search.settle()
        except Exception:
            print(f"seed {seed}:", *search.steps)
            raise
        finally:
            search.ending.set()
            search.trying.join()
        search.check()
        return json.dumps(search.outcomes)
