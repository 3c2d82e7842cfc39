"""A data directory survives a restart, and serves neither another cluster nor a second process."""

import os
import shutil

from tests.lib import Failure, until
from tests.lib.harness import Cluster
from tests.lib.load import Load


def test_restart_keeps_everything(target):
    with Cluster(target, 1).start() as cluster:
        m = cluster.members[0]
        with Load(cluster.members, clients=4) as load:
            load.wait_more(200)
            load.finish()
        before = m.contents()
        for _ in range(2):
            m.stop()
            m.start()
            if m.contents() != before:
                raise Failure("the contents changed over a restart")
        cluster.stop()
        return f"{len(before[0])} keys at revision {before[1]}"


def test_foreign_data_dir(target):
    """The data directory of another cluster brings nothing of it into this one, nor the reverse."""
    with Cluster(target, 3).start() as ours, Cluster(target, 1).start() as theirs:
        with ours.members[0].client() as c:
            c.put("ours", "1")
        with theirs.members[0].client() as c:
            c.put("theirs", "1")
        theirs.stop()
        m = ours.pick("follower")
        m.stop()
        others = [o for o in ours.members if o is not m]
        shutil.rmtree(m.data_dir)
        shutil.copytree(theirs.members[0].data_dir, m.data_dir)
        os.chmod(m.data_dir, 0o700)
        m.launch()
        until("it serves or ends", lambda: m.healthy() or m.proc.poll() is not None, 20)
        served = m.proc.poll() is None
        if served:
            with m.client() as c:
                if c.get("ours")[0] is not None:
                    raise Failure("a member of another cluster got our data")
        with others[0].client() as c:
            c.put("ours", "2")
            if c.get("theirs")[0] is not None:
                raise Failure("the data of another cluster got into ours")
        m.destroy()
        for o in others:
            o.wait_healthy()
        return "it kept to its own cluster" if served else f"it ended with {m.proc.returncode}"


def test_second_process_on_one_data_dir(target):
    with Cluster(target, 1).start() as cluster:
        m = cluster.members[0]
        other = Cluster(target, 1)
        with other:
            t = other.members[0]
            t.data_dir = m.data_dir
            t.launch()
            with m.client() as c:
                for i in range(200):
                    c.put(f"key{i}", "value")
            if t.healthy() and not target.is_etcd:
                raise Failure("two members serve one data directory")
            t.destroy()
        m.wait_healthy()
        cluster.stop()
        return "the second one does not serve"
