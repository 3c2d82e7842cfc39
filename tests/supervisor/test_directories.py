"""The data, WAL and run directories: their locks, their modes, and contents that are refused."""

import os
import shutil
import signal

from tests.lib import expect
from tests.supervisor.member import Member, alive


def test_killed_supervisor():
    with Member() as m:
        m.start()
        old = {n: m.starts(n)[0] for n in ("raftd", "stored", "gatewayd0")}
        stale = os.listdir(m.run)
        m.end(signal.SIGKILL)
        m.start()
        for n, (pid, generation) in old.items():
            expect(f"old {n} is gone", not alive(pid))
            expect("generations of the first are not reused", m.starts(n)[-1][1] > generation + 1000)
        expect("the old run directory is removed", not set(stale) & set(os.listdir(m.run)))
        expect("children see the end of the channel", m.events().count("raftd end-of-file") == 1)


def test_run_directory_of_another():
    """Only what nobody holds is removed, whatever a copied data directory says."""
    with Member() as m:
        left = m.run + "/conclave-run-killed"
        os.mkdir(left, 0o700)
        m.start()
        expect("what was left behind is removed", not os.path.exists(left))
        mine = m.run + "/" + os.listdir(m.run)[0]
        with open(m.data + "/lock", "a") as f:
            f.write(f"run-dir={mine}\n")  # as older builds wrote it
        other = m.beside()
        other.data = m.where + "/copy"
        other.log_path = m.where + "/log2"
        shutil.copytree(m.data, other.data)
        other.start()
        expect("the copy leaves it alone", os.path.isdir(mine))
        other.end(signal.SIGTERM)
        expect("also when it ends", os.path.isdir(mine))
        os.rmdir(mine)
        m.wait_log("has been recreated")
        expect("and private", os.stat(mine).st_mode & 0o777 == 0o700)


def test_wal_of_another():
    """A copy of a data directory whose WAL is elsewhere, or behind a link, would write to that."""
    with Member() as m:
        wal = m.where + "/wal"
        m.start("--wal-dir=" + wal)
        other = m.beside()
        other.data = m.where + "/copy"
        other.log_path = m.where + "/log2"
        for flags in (["--wal-dir=" + wal], []):
            other.launch(*flags)
            expect("status 1", other.end() == 1)
            expect("it says why",
                   f"{wal} is in use by another member" in other.log() or
                  "/member/wal is in use by another member" in other.log())
            os.unlink(other.log_path)
            expect("whether the data directory exists, which the first start has made", os.path.exists(other.data), not flags)
            shutil.rmtree(other.data, ignore_errors=True)
            os.makedirs(other.data + "/member")
            os.symlink(wal, other.data + "/member/wal")
        m.end(signal.SIGKILL)
        other.start()


def test_orphan_keeps_the_lock():
    with Member() as m:
        m.mode("stored", "cling")
        m.start()
        pid = m.starts("stored")[0][0]
        m.end(signal.SIGKILL)
        m.wait_event("^stored end-of-file")
        m.wait_event("^gatewayd0 end-of-file")
        m.launch()
        m.wait_log("in use by another process")
        expect("no twin beside the one that clings", len(m.starts("stored")) == 1)
        m.mode("stored", "")
        m.wait_log("ready to serve client requests", count=2)
        expect("the old one is gone", not alive(pid))


def test_both_dirs_are_refused():
    with Member() as m:
        os.makedirs(m.data + "/member")
        os.makedirs(m.data + "/proxy")
        os.makedirs(m.data + "/stranger")
        m.launch()
        expect("status 1", m.end() == 1)
        log = m.log()
        expect("etcd's words", "invalid datadir. Both member and proxy directories exist." in log)
        expect("strangers are told", "found invalid file/dir stranger under data dir" in log)
        expect("the mode is told", "check file permission: directory" in log and "drwx" in log)


def test_data_of_etcd_is_refused():
    with Member() as m:
        os.makedirs(m.data + "/member/snap")
        with open(m.data + "/member/snap/db", "w") as f:  # an empty one would be ignored
            f.write("corrupt")
        m.launch()
        expect("status 1", m.end() == 1)
        expect("it says why", "holds data of etcd" in m.log())
        expect("it says what to do", "`conclave restore FILE" in m.log())


def test_modes():
    with Member() as m:
        m.start()
        for path in (m.data, m.data + "/member", m.run + "/" + os.listdir(m.run)[0]):
            expect(f"{path} is private", os.stat(path).st_mode & 0o777 == 0o700)
