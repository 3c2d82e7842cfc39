#!/usr/bin/python3
"""The pause in writes while three members of etcd are adopted and returned, next to a restart of etcd on all hosts.

Needs root and the tools that `./check hosts` installs. The hosts' files are in a temporary directory on disk.
"""

import argparse
import os
import sys
import tempfile
from functools import partial
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parent.parent))

from tests.hosts import moves, packages  # noqa: E402
from tests.hosts.isolation import isolated  # noqa: E402

PATRONI_RETRY_TIMEOUT_S = 10  # its default


def restart_etcd(host: Any) -> None:
    host.sh("systemctl kill --signal=KILL etcd; systemctl restart etcd")


def measure(megabytes: int, rounds: int, groups: list[Path]) -> None:
    site: Any = moves.Site(groups, megabytes, patience_s=PATRONI_RETRY_TIMEOUT_S)
    moves.etcd_has_data_and_clients(site)
    changes = {"adoption": partial(moves.complete, moves.ADOPT), "return": partial(moves.complete, moves.RETURN),
               "restart of etcd": restart_etcd}
    for name, action in list(changes.items()) * rounds:
        demotions = site.patroni.demotions()
        pause, at_one_member, total = site.move(action)
        site.patroni.await_leading()
        site.writers.verify()
        patroni = "demotes" if site.patroni.demotions() > demotions else "stays"
        print(f"| {megabytes} MB | {name} | {pause:.2f} s | {at_one_member:.2f} s | {total:.0f} s | {patroni} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--megabytes", type=int, nargs="+", default=[100, 1000], help="of values of 1 KB")
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--directory", default="/var/tmp", help="needs about 25 times the data for each round")
    options = parser.parse_args()
    packages.build_by_hand()
    print("| data | change | no member writes | one member does not | in all | Patroni |\n" + "| --- " * 6 + "|", flush=True)
    for megabytes in options.megabytes:
        with tempfile.TemporaryDirectory(prefix="conclave-migration-", dir=options.directory) as directory:
            os.chmod(directory, 0o755)
            os.environ["CONCLAVE_HOSTS_DISK"] = directory
            isolated(partial(measure, megabytes, options.rounds))


if __name__ == "__main__":
    main()
