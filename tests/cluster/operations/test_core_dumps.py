"""A core dump has keys and values, so none is written unless somebody asks for it."""

import resource
from pathlib import Path

from tests.lib import TOP, Cluster, expect, options


@options(not_on_etcd="it tests Conclave's units and daemons")
def test_no_core_dumps_by_default() -> None:
    units = sorted((TOP / "systemd").rglob("*.service"))
    expect("there are units", bool(units))
    expect("units that allow them", [unit.name for unit in units if "\nLimitCORE=0\n" not in unit.read_text()], [])
    resource.setrlimit(resource.RLIMIT_CORE, (0, resource.getrlimit(resource.RLIMIT_CORE)[1]))
    with Cluster(1).start() as cluster:
        pid = cluster.members[0].proc.pid
        daemons = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
        expect("the daemons' limits", {resource.prlimit(int(child), resource.RLIMIT_CORE)[0] for child in daemons}, {0})
