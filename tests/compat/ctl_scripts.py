"""Runs scripts of commands with etcdctl and with conclavectl, each on a server of its own, and compares.

Both servers are of the same kind and see the same commands in the same order, so exit code, standard
output and standard error must be the same byte for byte, once ids, times and sizes are masked and log
lines left out. The tests run in a network namespace,
because commands also use the default endpoint and closed ports.

A script has one command per line, as in a shell; lines after it that begin with "| " are its standard
input; "#" begins a comment. In front of a command may stand
    NAME=value    environment
    bare          without the endpoint in the environment
    lines=N       end it (SIGINT) when it has printed N lines
    35            only when the reference is 3.5
    etcd          only on etcd servers
    until         again until it succeeds, for half a minute
%E is the endpoint, %L the lease granted last, %M the member's id, %N the id of the member added last,
%F the id of a follower, %P a free port, %D a directory of the side's own.

"# members N" in the first line asks for clusters of N members, all of them being endpoints, and "join NAME
ID" starts a member that was added, with the peer URL of the port that %P was.
"""

import concurrent.futures
import os
import re
import shlex
import shutil
import signal
import subprocess
import tempfile
import threading

from tests.compat.comparison import verdict
from tests.compat.etcdctl_side import Side, read_script
from tests.lib import Failure, harness, until

ETCDCTL = "/usr/bin/etcdctl"
COMMAND_S = 30
MASKS = [
    (re.compile(r"\bconclavectl\b"), "etcdctl"),
    (re.compile(r"^\d{4}-\d\d-\d\dT\S+\tinfo\t.*\n", re.M), ""),
    (re.compile(r"^restored DIRECTORY/.*\n", re.M), ""),
    (re.compile(r'^\{"level":.*\n', re.M), ""),
    (re.compile(r"^Deprecated: Use `etcdutl .*\n\n", re.M), ""),
    (re.compile(r"^In etcd v3.6, the operation will be suspended .*\n", re.M), ""),
    (re.compile(r'(":|" : )\d{12,20}\b'), r"\1DEC"),  # A small one would look hexadecimal.
    (re.compile(r" +[0-9a-f]{12,16}\b"), " HEX"),  # short ones are padded
    (re.compile(r"\b[0-9a-f]{12,16}\b"), "HEX"),
    (re.compile(r"\b\d{15,20}\b"), "DEC"),
    (re.compile(r',"(storageVersion|dbSizeQuota|downgradeInfo|hash_revision)":("[^"]*"|\d+|\{\})'),
     ""),  # which etcdctl 3.5 does not know
    (re.compile(r"took = [0-9.]+(.?s|m\d+s)"), "took = T"),
    (re.compile(r'"took":"[^"]*"'), '"took":"T"'),
    (re.compile(r'^"Took" : .*$', re.M), '"Took" : T'),
    (re.compile(r'"(raft_term|raftTerm|raftIndex|raftAppliedIndex|dbSize|dbSizeInUse|hash|ttl)":\d+'),
     r'"\1":N'),
    (re.compile(r'^"(RaftTerm|RaftIndex|RaftAppliedIndex|DBSize|Hash|Size|TTL)" : \d+$', re.M),
     r'"\1" : N'),
    (re.compile(r"remaining\(\d+s\)"), "remaining(N)"),
    (re.compile(r"^(CLIENT-URL, HEX, [^,]+), [0-9.]+ [kM]?B, (true|false), (true|false), \d+, \d+, \d+,",
                re.M), r"\1, SIZE, \2, \3, N, N, N,"),
    (re.compile(r"^(CLIENT-URL), \d+$", re.M), r"\1, HASH"),
    (re.compile(r"^[0-9a-f]+, (\d+), (\d+), [0-9.]+ [kM]?B$", re.M), r"HASH, \1, \2, SIZE"),
    # etcdctl prints this line from 3.6 on, if the server names its version
    (re.compile(r"^(Snapshot saved at .*\n)Server version 3\.7\.0\n", re.M), r"\1"),
    (re.compile(r'"totalSize":\d+'), '"totalSize":N'),
    (re.compile(r"^(NAME:\n\t[^\n]*?) - .*\Z", re.M | re.S), r"\1 USAGE"),  # the wording of help is our own
    (re.compile(r"^\+[-+]+\+$", re.M), "RULE"),
    (re.compile(r" *\| *(HEX|DEC|\d+ [kM]?B|\d+|[0-9.]+.?s)? *(?=\|)"), "|"),
    (re.compile(r" *\| *"), "|"),
    (re.compile(r"\ngoroutine 1 .*", re.S), ""),
]


def in_one_order(text):
    """Members are told in the order of their ids, which are random: in that of their texts."""
    text = re.sub(r'(?<=ETCD_INITIAL_CLUSTER=").*?(?=")',
                  lambda m: ",".join(sorted(m.group().split(","))), text)
    text = re.sub(r'(?<="members":\[)(?:\{[^{}]*\},?)+(?=\])',
                  lambda m: ",".join(sorted(re.findall(r"\{[^{}]*\}", m.group()))), text)
    head, *members = re.split(r'(?m)^(?="ID" : DEC\n"Name" : )', text)
    return head + "".join(sorted(m.rstrip("\n") + "\n\n" for m in members))


class CtlSide(Side):
    """A server and the program that is run on it."""

    api = "3"

    def __init__(self, target, program, members):
        super().__init__(target, members)
        self.program = program
        self.lease = self.added = "0"
        self.port = None
        self.directory = tempfile.mkdtemp(prefix="compare-ctl-")

    def __enter__(self):
        super().__enter__()
        self.endpoints = ",".join(m.address for m in self.cluster.members)
        return self

    def __exit__(self, *args):
        shutil.rmtree(self.directory, ignore_errors=True)
        return super().__exit__(*args)

    def mask(self, text):
        text = text.replace(self.directory, "DIRECTORY")
        for m in self.cluster.members:
            for url, name in ((m.client_url, "CLIENT-URL"), (m.address, "CLIENT-URL"),
                              (m.peer_url, "PEER-URL")):
                text = text.replace(url, name)
        if self.port is not None:
            text = re.sub(rf"\b{self.port}\b", "PORT", text)  # not inside of an id
        for pattern, replacement in MASKS:
            text = pattern.sub(replacement, text)
        return in_one_order(text)

    def follower(self):
        """The id of a member that does not lead, in hex."""
        def find():
            status = self.member.status()
            others = {m.status().header.member_id for m in self.cluster.members} - {status.leader}
            return status.leader != 0 and min(others)
        return f"{until('there is a leader', find):x}"

    def fill_in(self, arg):
        if "%F" in arg:
            arg = arg.replace("%F", self.follower())
        if "%P" in arg:
            self.port = self.port or harness.free_port()
            arg = arg.replace("%P", str(self.port))
        return (arg.replace("%E", self.member.address).replace("%L", self.lease)
                .replace("%D", self.directory).replace("%M", f"{self.ids[0][0]:x}")
                .replace("%N", self.added))

    def join(self, name):
        """Starts what was added, with the members' URLs as `member add` printed them."""
        member = harness.Member(self.cluster, name)
        member.peer_port, member.state = self.port, "existing"
        member.peer_url = f"http://127.0.0.1:{self.port}"
        self.cluster.members.append(member)
        member.launch()
        return 0, "", ""

    def do(self, command, stdin):
        if command.args[:1] == ["join"]:
            return self.join(command.args[1])
        if not command.until:
            return self.run_once(command, stdin)
        got = []

        def succeeds():
            got[:] = self.run_once(command, stdin)
            return got[0] == 0
        try:
            until("it succeeds", succeeds, 30, 0.3)
        except Failure:
            pass  # what it says is compared
        return tuple(got)

    def on_started(self, command):
        """The command runs, and nothing of what it says has been read."""

    def run_once(self, command, stdin):
        env = {k: v for k, v in os.environ.items() if not k.startswith("ETCD")}
        env["ETCDCTL_API"] = self.api
        args = [self.fill_in(a) for a in command.args]
        env.update((k, self.fill_in(v)) for k, v in command.env.items())
        if not command.bare:
            env["ETCDCTL_ENDPOINTS"] = self.endpoints
        p = subprocess.Popen([self.program] + args, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                             stderr=subprocess.PIPE, env=env)
        timer = threading.Timer(COMMAND_S, p.kill)
        timer.start()
        self.on_started(command)
        out = b""
        if command.lines:
            p.stdin.write(stdin.encode())
            p.stdin.flush()
            while out.count(b"\n") < command.lines:
                part = p.stdout.readline()
                if not part:
                    break
                out += part
            p.send_signal(signal.SIGINT)
            p.wait()  # before its standard input ends, which it could see first
            rest, err = p.communicate()
        else:
            rest, err = p.communicate(stdin.encode())
        timer.cancel()
        out = (out + rest).decode(errors="replace")
        granted = re.search(r"lease ([0-9a-f]{16}) granted", out)
        if granted:
            self.lease = granted.group(1)
        added = re.search(r"(?:Member +|with ID )([0-9a-f]+)(?: added)? to cluster", out)
        if added:
            self.added = added.group(1)
        return p.returncode, self.mask(out), self.mask(err.decode(errors="replace"))


class Command:
    def __init__(self, line):
        self.env, self.bare, self.lines, self.only = {}, False, 0, set()
        self.line, self.until, self.later = line, False, None
        args = shlex.split(line)
        while args:
            if args[0] == "bare":
                self.bare = True
            elif args[0] == "until":
                self.until = True
            elif args[0] in ("35", "etcd"):
                self.only.add(args[0])
            elif args[0].startswith("later="):
                self.later = args[0][6:]
            elif args[0].startswith("lines="):
                self.lines = int(args[0][6:])
            elif re.match(r"^[A-Z_]+=", args[0]):
                name, _, value = args[0].partition("=")
                self.env[name] = value
            else:
                break
            args.pop(0)
        self.args = args


def members_of(path):
    with open(path, encoding="utf-8") as f:
        wanted = re.match(r"# members (\d+)", f.readline())
    return int(wanted.group(1)) if wanted else 1


def conclave_target():
    return harness.Target("conclave", os.environ["CONCLAVE_PREFIX"])


def conclavectl(given=""):
    return os.path.abspath(given or os.path.join(os.environ["CONCLAVE_PREFIX"], "bin/conclavectl"))


def commands_of(script, have):
    """Line number, command and standard input of each command whose conditions are among `have`."""
    commands = [(number, Command(line), "".join(s + "\n" for s in stdin)) for number, line, stdin in read_script(script)]
    return [row for row in commands if row[1].only <= have]


def compare_script(script, side_class, target, etcdctl, ctl, have=(), verbose=False):
    commands, differences = commands_of(script, {*have, target.kind}), []
    members = members_of(script)
    with side_class(target, etcdctl, members) as theirs, side_class(target, ctl, members) as ours, \
            concurrent.futures.ThreadPoolExecutor(2) as pool:
        for number, command, stdin in commands:
            a, b = pool.map(lambda side, c=command, s=stdin: side.do(c, s), (theirs, ours))
            where = f"{script.name}:{number}: {shlex.join(command.args)}"
            if verbose:
                print(f"{where} -> {a[0]}\n{a[1]}{a[2]}", end="")
            if a[0] == -signal.SIGKILL:
                differences.append(f"{where}\n  did not end within {COMMAND_S} s")
            elif a != b:
                differences.append(where + "".join(f"\n  {what} of etcdctl:     {x!r}\n  {what} of conclavectl: {y!r}"
                                                   for what, x, y in zip(("status", "stdout", "stderr"), a, b) if x != y))
        remark = verdict(len(commands), "commands", differences)
        for side in (ours, theirs):
            side.cluster.stop(settle=False)  # A script may enable auth or remove members.
    return remark
