"""What conclavectl does beyond etcdctl, when its time runs out, and when its reader leaves."""

import os
import shutil
import signal
import subprocess
import threading

from tests.lib import Failure, options, until
from tests.lib.harness import Cluster


@options(not_on_etcd="it is about conclavectl")
def test_conclavectl_beyond_etcdctl(target):
    """What etcdctl 3.5 has no command for: get --stream, downgrade."""
    program = os.path.join(os.path.dirname(target.program), "conclavectl")
    env = {k: v for k, v in os.environ.items() if not k.startswith("ETCD")}

    with Cluster(target, 1).start() as cluster:
        def ctl(*args):
            r = subprocess.run([program, "--endpoints", cluster.members[0].address, *args], env=env,
                               stdin=subprocess.DEVNULL, capture_output=True, text=True,
                               timeout=60, check=False)
            return r.returncode, r.stdout, r.stderr
        with cluster.members[0].client() as c:
            for i in range(50):
                c.put(f"k{i}", f"{i} " + "v" * 20000, timeout=30)
        for more in ([], ["--keys-only"], ["--print-value-only"], ["--limit", "7"], ["--rev", "9"]):
            plain, stream = ctl("get", "k", "--prefix", *more), ctl("get", "k", "--prefix", "--stream",
                                                                    *more)
            if plain != stream or plain[0] != 0 or not plain[1]:
                raise Failure(f"get --stream {more}: {stream[0]} {stream[1][:200]!r} {stream[2]!r}")
        until("the cluster version is known", lambda: ctl("downgrade", "validate", "3.6")[0] == 0)
        for args, status, want in (
                (["validate", "3.6"], 0, "Downgrade validate success, cluster version 3.7"),
                (["validate", "3.1"], 1, "etcdserver: invalid downgrade target version"),
                (["enable", "x"], 1, "etcdserver: wrong downgrade target version format"),
                (["cancel"], 1, "etcdserver: no inflight downgrade job"),
                (["enable", "3.6"], 0, "Downgrade enable success, cluster version 3.7"),
                (["enable", "3.6"], 1, "etcdserver: cluster has a downgrade job in progress"),
                (["cancel"], 0, "Downgrade cancel success, cluster version 3.7"),
                (["validate"], 128, "TARGET_VERSION not provided")):
            r = ctl("downgrade", *args)
            if r[0] != status or want not in r[1] + r[2]:
                raise Failure(f"downgrade {args}: {r}")
        cluster.stop()
        return "as told"


@options(not_on_etcd="it is about conclavectl")
def test_conclavectl_out_of_time(target):
    """A timeout that is over before it begins: no answer is quick enough, and nothing is written."""
    program = os.path.join(os.path.dirname(target.program), "conclavectl")
    with Cluster(target, 1).start() as cluster:
        def ctl(api, *args):
            env = {"PATH": os.environ["PATH"], "ETCDCTL_API": api,
                   "ETCDCTL_ENDPOINTS": f"http://{cluster.members[0].address}"}
            return subprocess.run([program, *args], env=env, stdin=subprocess.DEVNULL, text=True,
                                  capture_output=True, timeout=60, check=False)
        late = [("3", ["--command-timeout", "1ns"], ["put", "k", "v"]),
                ("2", ["--total-timeout", "1ns"], ["set", "k", "v"]),
                ("2", ["--total-timeout", "1ns", "--no-sync"], ["set", "k", "v"]),
                ("2", ["--timeout", "1ns", "--no-sync"], ["set", "k", "v"])]
        for api, flags, command in late * 10:
            r = ctl(api, *flags, *command)
            if r.returncode == 0 or "exceeded" not in r.stderr:
                raise Failure(f"{flags} {command}: {r.returncode} {r.stdout!r} {r.stderr!r}")
        if ctl("3", "get", "k").stdout or ctl("2", "get", "k").returncode != 4:
            raise Failure("it was written")
        cluster.stop()
        return f"{len(late)} kinds"


def test_conclavectl_whose_reader_leaves(target):
    """As in "watch key | head -1": the next event ends it."""
    program = shutil.which("etcdctl") if target.is_etcd else \
        os.path.join(os.path.dirname(target.program), "conclavectl")
    with Cluster(target, 1).start() as cluster:
        member = cluster.members[0]
        with member.client() as c, \
                subprocess.Popen([program, "--endpoints", member.address, "watch", "key"],
                                 stdout=subprocess.PIPE, env={"ETCDCTL_API": "3"}) as p:
            def put():
                c.put("key", "x")
                return p.poll() is not None
            writer = threading.Thread(target=until, args=("it ends", put))
            writer.start()
            if p.stdout.readline() != b"PUT\n":
                raise Failure("the watch printed no event")
            p.stdout.close()
            writer.join()
            status = p.poll()
            p.kill()
            if status != -signal.SIGPIPE:
                raise Failure(f"it ended with {status}")
        cluster.stop()
        return "ended by SIGPIPE"
