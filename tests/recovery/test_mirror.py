"""conclavectl make-mirror: lists of endpoints, a destination that is away, and revisions that change a key twice."""

import contextlib
import pathlib
import subprocess

from tests.lib import Cluster, expect, until
from tests.recovery.reverting import CTL, contents, delete_op, put_op, txn


@contextlib.contextmanager
def mirror(source, destination):
    """Yields a function that returns the command's output so far, and fails once the command has exited."""
    path = pathlib.Path(source.dir, "mirror.out")
    with path.open("w") as out, subprocess.Popen(
            [CTL, f"--endpoints={source.members[0].address}", "--dial-timeout=200ms", "make-mirror", destination],
            stdin=subprocess.DEVNULL, stdout=out, stderr=out) as process:
        def output():
            expect(f"the exit status after {path.read_text()!r}", process.poll(), None)
            return path.read_text()
        try:
            yield output
        finally:
            process.kill()


def test_mirror_to_a_list_that_is_away_at_first():
    with Cluster(1) as source, Cluster(1) as target, Cluster(1) as absent, source.start().client() as client:
        txn(client, put_op(b"k", b"v"))
        addresses = [absent.members[0].address, target.members[0].address]
        with mirror(source, ",".join(addresses)) as output:
            until("both endpoints are reported", lambda: all(f'"target":"{a}"' in output() for a in addresses))
            with target.start().client() as copy:
                until("the key arrives", lambda: output() and contents(copy, b"k") == {b"k": b"v"})


def test_mirror_of_a_key_that_changes_twice_in_a_revision():
    with Cluster(1) as source, Cluster(1) as target, source.start().client() as client, target.start().client() as copy:
        txn(client, put_op(b"k1", b"old"), put_op(b"k2", b"old"))
        with mirror(source, target.members[0].address) as output:
            until("the keys arrive", lambda: len(contents(copy, b"k")) == 2)
            before = copy.get("k1")[1]
            txn(client, delete_op(b"k", b"\0"), put_op(b"k1", b"new"), put_op(b"k3", b"brief"), delete_op(b"k3", b"\0"))
            until("the revision arrives", lambda: [output()] and contents(copy, b"k") == {b"k1": b"new"})
            expect("it is one revision", copy.get("k1")[1], before + 1)
