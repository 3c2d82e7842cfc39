"""The hosts of one careless operator, the cluster that they should form, and the checks of that.

`members` is the cluster that clients use. `strays` are hosts with data that are not in it: removed members, copies, and
members of the cluster before a restore or a forced start. They keep their settings, and may run.
"""

import collections
import os
import re

from tests.lib import Failure, throughout, until
from tests.lib.wire import b64
from tests.lifecycle.ledger import Ledger
from tests.lifecycle.machine import PASSWORD, TIMEOUT_S, Machine, Refused, listing, succeed

HOLD_S = 0.7  # two election timeouts: long enough for a stray to connect and campaign
FORCE = "force-new-cluster"
# A member that logs this waits for its operator.
REFUSAL = re.compile(r" [WE] \| .*(incarnation|another cluster|cluster id mismatch)", re.I)

Image = collections.namedtuple("Image", "path settings ledger")
Backup = collections.namedtuple("Backup", "path ledger")


class Host(Machine):
    def __init__(self, *args, **settings):
        super().__init__(*args, **settings)
        self.is_learner = False
        self.images = []
        self.removed_from = None  # the incarnation and the other voters that it knew

    @property
    def is_forced(self):
        return FORCE in self.settings


class Estate:
    def __init__(self, cluster, rng, say):
        self.cluster, self.rng, self.say = cluster, rng, say
        self.members, self.strays, self.backups = [], [], []
        self.ledger = Ledger()
        self.incarnation = 0
        self.serial = 0
        self.wal_dir_share = rng.choice([0, 0.5, 1, 1])
        self.settings = {"strict-reconfig-check": "false", "max-learners": 3}  # The check costs 5 s per change.
        if rng.random() < 0.5:
            self.settings.update({"snapshot-count": 8, "experimental-snapshot-catchup-entries": 4})

    def unique(self, prefix):
        self.serial += 1
        return f"{prefix}{self.serial}"

    def new_host(self, has_wal_dir=None):
        if has_wal_dir is None:
            has_wal_dir = self.rng.random() < self.wal_dir_share
        return Host(self.cluster, f"n{len(self.cluster.members) + 1}", has_wal_dir, **self.settings)

    def bootstrap(self, size, has_auth):
        self.members = [self.new_host() for _ in range(size)]
        for host in self.members:
            host.settings["initial-cluster"] = listing(self.members)
            host.launch()
        self.check()
        if has_auth:
            first = self.members[0]
            for path, body in (("user/add", {"name": "root", "password": PASSWORD}),
                               ("user/grant", {"user": "root", "role": "root"}), ("enable", {})):
                self.insist(f"auth/{path}", lambda path=path, body=body: first.call(f"auth/{path}", **body),
                            done="already exists|user name is empty")
            self.cluster.has_auth = True
        self.write(4)

    # ---- who is who ----

    def voters(self, without=None):
        return [host for host in self.members if not host.is_learner and host is not without]

    def is_spare(self, host):
        """The cluster has a quorum without it."""
        return 2 * len(self.voters(without=host)) > len(self.voters())

    def regroup(self, members):
        """A restore or a forced start has made a new cluster."""
        self.strays += [host for host in self.members if host not in members]
        self.members = list(members)
        self.incarnation += 1
        for host in members:
            host.is_learner = False

    # ---- the oracle ----

    def expect_running(self, hosts):
        for host in hosts:
            if not host.runs():
                raise Failure(f"stopped: {host} has exited with status {host.proc.returncode}: {host.last_words()}")

    def insist(self, what, attempt, needs=(), done=None):
        """Repeats `attempt` until it returns something, or fails with the pattern `done`. `needs` must keep running."""
        error = ""

        def once():
            nonlocal error
            self.expect_running(needs)
            try:
                return attempt()
            except Refused as e:
                error = f" ({e})"
                return done and re.search(done, error)
        return until(lambda: what + error, once, TIMEOUT_S, 0.05)

    def write(self, count=2, without=None, at=None):
        """Puts and deletes keys at one voter, or at all, which must be a working quorum without that member."""
        voters = [at] if at else self.voters(without)

        def attempt():
            is_delete = self.serial % 4 == 0 and len(self.ledger.present) > 2
            key = self.unique("k")
            if is_delete:
                key = min(self.ledger.present)
            self.ledger.begin(key)
            voters[self.serial % len(voters)].call("kv/deleterange" if is_delete else "kv/put", key=b64(key))
            self.ledger.acknowledge(key, not is_delete)
            return True
        for _ in range(count):
            self.insist(f"stopped: the quorum {voters} takes a write", attempt, voters)

    def keep_writing(self, without=None):
        """Gives whatever else runs the time to disturb the cluster."""
        throughout("the cluster takes writes", lambda: self.write(1, without) or True, HOLD_S, HOLD_S / 5)

    def expect_data(self, host, ledger):
        versions = self.insist(f"{host} serves", lambda: [host.versions()], [host])[0]
        if differences := ledger.differences(versions):
            raise Failure(f"data: at {host}, {differences}")

    def has_caught_up(self, host, login_at=None):
        versions = host.versions(serializable=True, login_at=login_at or self.voters()[0]) if host.is_learner else host.versions()
        if differences := self.ledger.differences(versions):
            raise Refused(f"at {host}, {differences}")
        return host.is_learner or host.members().keys() == self.urls()

    def urls(self):
        return {host.peer_url for host in self.members}

    def check(self):
        """Every member runs, has exactly the acknowledged writes, and lists the right members."""
        for host in self.voters():
            self.insist(f"{host} serves", host.members, self.members)
            self.expect_data(host, self.ledger)
            listed = self.insist(f"{host} lists the members", host.members, self.members)
            if listed.keys() != self.urls():
                raise Failure(f"split: {host} lists {[m.get('name') for m in listed.values()]}, not {self.members}")
        for host in self.members:
            if host.is_learner:
                self.insist(f"the learner {host} catches up", lambda host=host: self.has_caught_up(host), self.members)

    def expect_exit(self, host, why):
        self.insist(f"{host} exits, because {why}", lambda: not host.runs(), self.members)

    # ---- what a careful operator does ----

    def save_image(self, host):
        image = Image(os.path.join(self.cluster.dir, self.unique("image")), dict(host.settings), self.ledger.copy())
        host.save_disks(image.path)
        return image

    def save_backup(self):
        self.write(1)  # Two restores of equal files cannot be told apart.
        self.check()
        path = os.path.join(self.cluster.dir, self.unique("backup"))
        self.insist("a snapshot is saved", lambda: self.voters()[0].ctl("snapshot", "save", path).returncode == 0)
        self.backups.append(Backup(path, self.ledger.copy()))

    def change_members(self, path, host, is_done, **body):
        others = self.voters(without=host)

        def attempt():
            member = others[0].members().get(host.peer_url)
            return is_done(member) or others[0].call(f"cluster/member/{path}", **(body or {"ID": member["ID"]}))
        self.insist(f"member {path} of {host}", attempt, others)

    def remove(self, *hosts):
        for host in hosts:
            self.members.remove(host)
            self.strays.append(host)
        for host in hosts:
            self.change_members("remove", host, lambda member: member is None)

    def announce(self, host, as_learner):
        """If the response to adding a second voter is lost, no quorum is left to ask, so the request is repeated."""
        others = self.voters()
        self.insist(f"member add of {host}",
                    lambda: others[0].call("cluster/member/add", peerURLs=[host.peer_url], isLearner=as_learner), others,
                    done="Peer URLs already exists")
        if host in self.strays:
            self.strays.remove(host)
        self.members.append(host)
        host.is_learner, host.removed_from = as_learner, None
        host.settings.update({"name": host.name, "initial-cluster": listing(self.members),
                              "initial-cluster-state": "existing"})

    def join(self, host):
        host.halt(is_crash=True)
        host.move_aside()
        for voter in self.voters(without=host):  # A joiner asks any of them for the members.
            self.insist(f"{voter} knows of {host}", lambda voter=voter: len(
                voter.call("cluster/member/list")["members"]) == len(self.members))
        host.launch()
        self.insist(f"{host} joins", lambda: self.has_caught_up(host), self.members)

    def promote(self, host):
        self.change_members("promote", host, lambda member: not member.get("isLearner"))
        host.is_learner = False

    def add(self, host, as_learner=False):
        # With auth, nobody can log in between the addition of a second voter and its start.
        is_staged = as_learner or len(self.voters()) == 1
        self.announce(host, is_staged)
        self.join(host)
        if is_staged and not as_learner:
            self.promote(host)

    def replace(self, *hosts):
        for host in hosts:
            self.say(f"  replace {host}")
            host.halt(is_crash=True)
        self.remove(*hosts)
        for host in hosts:
            self.add(host, host.is_learner)

    def force(self, host):
        host.halt()
        if host.is_forced:  # One start without the setting arms it again.
            del host.settings[FORCE]
            host.launch()
            self.insist(f"{host} starts", lambda: self.has_opened_its_files(host))
            host.halt()
        host.settings[FORCE] = "true"
        host.launch()

    @staticmethod
    def has_opened_its_files(host):
        return not host.runs() or re.search(r"takes part at term| [WE] \| raftd: ", host.said())

    def recover(self, host):
        """`host` was started with the wrong files. It must catch up, exit or say that it is refused, and the others
        must go on. Then the operator replaces it if necessary."""
        # A member that has rejoined its former peers dials only those, so the refusal is logged on this side.
        unreachable = f"at {host.peer_url}: it is in another incarnation"
        others = {voter: voter.log_mark() for voter in self.voters(without=host)}

        def outcome():
            if not host.runs():
                return "exits"
            if REFUSAL.search(host.said()) or any(unreachable in voter.log(seen) for voter, seen in others.items()):
                return "is refused"
            return self.has_caught_up(host) and "catches up"
        self.write(2, without=host)
        result = self.insist(f"silent: {host} catches up, exits or is refused", outcome, self.voters(without=host))
        self.say(f"  {host} {result}")
        self.keep_writing(without=host)
        if result != "catches up" or not host.runs():
            self.replace(host)

    def restore(self, host, backup, members, tool, with_wal_dir=True):
        """Runs one of the two restore commands, and returns its result."""
        flags = [f"--name={host.name}", f"--data-dir={host.data_dir}", f"--initial-cluster={listing(members)}",
                 f"--initial-advertise-peer-urls={host.peer_url}",
                 f"--initial-cluster-token={os.path.basename(self.cluster.dir)}"]
        if host.wal_dir and with_wal_dir:
            flags.append(f"--wal-dir={host.wal_dir}")
        if tool == "conclavectl":
            return host.tool(tool, "snapshot", "restore", backup.path, *flags)
        config = os.path.join(host.dir, "conclave.yml")
        with open(config, "w", encoding="ascii") as f:
            f.write(f"name: {host.name}\n")
        command = ("restore", backup.path, f"--config-file={config}", *flags)
        result = host.tool(tool, *command)
        alive = re.search(r"add --expel (\S+)", result.stdout)  # The operator insists.
        return host.tool(tool, *command, "--expel", alive[1]) if alive else result

    def restore_properly(self, host, backup, members, tool):
        if tool == "conclavectl":
            host.move_aside()
        succeed(self.restore(host, backup, members, tool))
