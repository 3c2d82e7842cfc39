"""The service manager's start job ends although the member cannot load its data without the others."""

import shutil

from tests.cluster.shared.appliance import Manager
from tests.lib import Cluster, options

QUICK = ["--election-timeout=500", "--heartbeat-interval=50"]
WAITS = {"older-copy": "waiting for a quorum", "lost-wal": "waiting for a quorum", "lost-keyspace": ""}


@options(cases=list(WAITS), not_on_etcd="etcd repairs nothing")
def test_repair_without_a_quorum(case: str) -> None:
    with Cluster(3, QUICK) as cluster:
        cluster.start()
        member, witness, absent = cluster.members
        if case == "older-copy":
            member.stop()
            shutil.copytree(member.data_dir, member.data_dir + ".copy")
            member.start()
            with member.client() as client:
                for i in range(50):
                    client.put(f"key{i}", "value")
            member.stop()
            member.start()  # Each start tells the others how long its log is.
        absent.stop()
        member.wait_healthy()
        member.stop()
        if case == "older-copy":
            shutil.rmtree(member.data_dir)
            shutil.move(member.data_dir + ".copy", member.data_dir)
            member.launch()  # Its first process may listen before it hears the witness.
            member.wait_log(WAITS[case], member.start_mark())
            member.stop()
        elif case == "lost-wal":
            member.lose_wal()
        else:
            witness.stop()
            shutil.rmtree(member.data_dir + "/member/db")
        manager = Manager(member)
        manager.start()
        manager.wait("STATUS", WAITS[case])
        manager.wait("READY", "1")
        absent.launch()
        if not witness.is_running:
            witness.launch()
        member.wait_healthy()
