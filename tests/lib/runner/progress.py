"""Remembers which tests have passed with which sources, so that `--resume` can continue a run."""

import hashlib
import json
import os
import subprocess

from ..places import LOGS, TOP

PASSED = LOGS / "passed.tsv"  # the key of a job, and its number of tests


def _digest_of_sources():
    """None outside a git checkout."""
    listed = subprocess.run(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"], cwd=TOP,
                            capture_output=True, check=False)
    digest = hashlib.sha256()
    for name in sorted(listed.stdout.split(b"\0")):
        if (path := TOP / os.fsdecode(name)).is_file():
            digest.update(name + hashlib.sha256(path.read_bytes()).digest())
    return digest.hexdigest() if listed.stdout else None


class Progress:
    def __init__(self):
        self.sources = _digest_of_sources()

    def _key(self, test):
        variables = {name: value for name, value in os.environ.items() if name.startswith(("CONCLAVE_", "CLUSTER_"))}
        text = json.dumps([self.sources, variables, test.name, test.arguments], sort_keys=True, default=repr)
        return hashlib.sha256(text.encode()).hexdigest()[:32]

    def record(self, test, count):
        """A count of 0 cancels an earlier pass."""
        if test.needs is None and self.sources != _digest_of_sources():
            self.sources = None  # Nobody knows what this build was made of.
        with PASSED.open("a") as file:
            print(f"{self._key(test)}\t{count}", file=file)

    def passed(self, tests):
        """The number of passed tests by the name of their job."""
        counts = dict(line.partition("\t")[::2] for line in PASSED.read_text().splitlines()) if PASSED.exists() else {}
        return {test.name: count for test in tests if (count := int(counts.get(self._key(test)) or 0))}
