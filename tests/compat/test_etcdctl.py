"""Debian's etcdctl runs each script of scripts/ on Conclave and on Debian's etcd, and must print the same.

A script has one etcdctl command per line, as in a shell; lines after it that begin with "| " are its
standard input; "#" begins a comment. A command that begins with "@" is run as it is, any other four times over:
plain, -w json, -w fields, -w simple; a command that changes something is therefore written with "@",
which takes "@json " and "@fields " too. "%E" stands for the endpoint, "%M" for the member id in hex.

Status, standard output and standard error must be the same once what is known to differ is replaced: ids,
URLs, raft term and index, sizes, versions, times.
"""

import shlex

from tests.compat.comparison import choose_route, etcd_target, scripts, verdict, with_routes
from tests.compat.etcdctl_side import Side, read_script
from tests.lib import options


def variants(line):
    """The argument lists of one script line."""
    if line.startswith("@"):
        form, _, rest = line[1:].partition(" ")
        args = shlex.split(rest)
        return [args + (["-w", form] if form else [])]
    args = shlex.split(line)
    return [args] + [args + ["-w", form] for form in ("json", "fields", "simple")]


@options(cases=with_routes(scripts("scripts")), name="etcdctl/{}", namespaces=True)
def test_script(case, target, verbose=False):
    script, through_proxy = case
    choose_route(target, through_proxy)
    commands = [(f"{script.name}:{number}: etcdctl {shlex.join(args)}", args, "".join(s + "\n" for s in stdin))
                for number, line, stdin in read_script(script) for args in variants(line)]
    differences = []
    with Side(target) as conclave, Side(etcd_target()) as etcd:
        for where, args, stdin in commands:
            ours, theirs = conclave.run(args, stdin), etcd.run(args, stdin)
            if verbose:
                print(f"{where} -> {theirs[0]}\n{theirs[1]}{theirs[2]}", end="")
            if ours != theirs:
                differences.append(where + "".join(f"\n  {what} of Conclave: {a!r}\n  {what} of etcd:     {b!r}"
                                                   for what, a, b in zip(("status", "stdout", "stderr"), ours, theirs) if a != b))
        remark = verdict(len(commands), "commands", differences)
        for side in (conclave, etcd):
            side.cluster.stop()
    return remark
