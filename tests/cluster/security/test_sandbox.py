"""The installed daemons run in their sandboxes (lib/sandbox/README.md)."""

import contextlib
import glob
import os
import pathlib
import signal

from tests.cluster.shared.proxy import before
from tests.lib import Failure, Skip, options, until
from tests.lib.harness import Cluster


def of_threads(pid, field):
    """The values that the threads of a process have for a field of their status."""
    values = set()
    for path in glob.glob(f"/proc/{pid}/task/*/status"):
        with contextlib.suppress(OSError), open(path, encoding="ascii") as f:  # a thread may end meanwhile
            values.update(int(line.split()[1]) for line in f if line.startswith(field + ":"))
    return values


def refuses_to_write(member, role):
    """Points the name of the log at a file in another directory, and has the daemon open its log again."""
    if of_threads(member.pid(role), "NoNewPrivs") != {1}:
        raise Failure(f"a thread of {role} is outside the sandbox")
    path = member.dir + "/logs/file"
    os.rename(path, path + ".1")
    os.symlink(member.dir + "/elsewhere", path)
    member.signal("supervisor", signal.SIGHUP)
    refusal = f"{role}: log file {path} cannot be opened anew: Permission denied"
    until(f"{role} is refused the file", lambda: refusal in pathlib.Path(path + ".1").read_text())
    return f"{role} cannot write elsewhere"


def start_with_log_file(member):
    os.makedirs(member.dir + "/logs")
    args = member.args
    member.args = lambda: [*args(), f"--log-outputs=stderr,{member.dir}/logs/file"]
    member.start()


@options(not_on_etcd="etcd has no sandbox")
def test_sandbox_confines_the_daemons(target):
    with Cluster(target, 1) as cluster, Cluster(target, 1) as proxies:
        member, proxy = cluster.members[0], before(cluster, proxies).members[0]
        start_with_log_file(member)
        start_with_log_file(proxy)
        inherited = of_threads(member.pid("raftd"), "Seccomp_filters")
        stored = member.pid("stored")
        if of_threads(stored, "Seccomp") != {2} or of_threads(stored, "Seccomp_filters") != {n + 1 for n in inherited}:
            raise Failure("a thread of stored runs without its filter")
        until("proxyd saves its list of members", lambda: glob.glob(proxy.dir + "/*/proxy/cluster"))
        if "does not offer Landlock" in member.wait_log("ready to serve client requests"):
            raise Skip("this system has no Landlock")
        return f"{refuses_to_write(member, 'gatewayd')}; {refuses_to_write(proxy, 'proxyd')}"
