"""What a fork leaves behind: its log line, and a kept keyspace."""

import glob
import shutil

from tests.cluster.shared.identity import FORCE, holds
from tests.lib.cluster import Member

FORKED = "and of this member have forked"


def expect_kept(absent: Member, key: str) -> None:
    kept, = glob.glob(absent.data_dir + "/member/db.kept-*")
    reader = Member(absent.cluster, "reader")
    absent.cluster.members.append(reader)
    shutil.copytree(kept, reader.data_dir + "/member/db")
    shutil.copy(absent.data_dir + "/member/db.id", reader.data_dir + "/member")
    reader.own_way = ["--initial-cluster", f"reader={reader.peer_url}", *FORCE]
    reader.start()
    holds(reader, key)
