"""Sums up gcov's counts for coverage.sh. The argument is the build directory."""

import collections
import json
import re
import subprocess
import sys
from pathlib import Path

from tests.lib import TOP

# The first pattern that matches a file decides.
GROUPS = {
    "permission checks": r"stored/(kv/kv_auth|auth_store/auth_(check|ranges))\.c",
    "stored/auth": r"stored/auth/",
    "stored/kv, requests": r"stored/kv/kv(|_range|_sort|_txn|_path|_response|_ending|_events|_lease|_compact|_entry|_hash)\.c",
    "stored/kv, storage": r"stored/kv/",
    "stored/watch": r"stored/watch/",
    "stored/lease": r"stored/lease/",
}


def _lines(build):
    """Each line with branches, except for assertions: file, number, function, text, and the count of each branch."""
    for notes in sorted(build.glob("stored/**/*.gcno")):
        report = subprocess.run(["gcov", "--branch-probabilities", "--json-format", "--stdout", notes], cwd=build,
                                capture_output=True, check=True).stdout
        for file in json.loads(report)["files"]:
            path = (build / file["file"]).resolve()
            if path.suffix != ".c":
                continue
            source = path.read_text().splitlines()
            for line in file["lines"]:
                text = source[line["line_number"] - 1].strip()
                if line["branches"] and not text.startswith("assert("):
                    yield (str(path.relative_to(TOP)), line["line_number"], line.get("function_name", ""), text,
                           [branch["count"] for branch in line["branches"]])


def main(build):
    taken, total, missed = collections.Counter(), collections.Counter(), []
    for file, number, function, text, counts in _lines(build):
        if group := next((name for name, pattern in GROUPS.items() if re.match(pattern, file)), None):
            for key in ((group, ""), (group, file)):
                taken[key] += sum(map(bool, counts))
                total[key] += len(counts)
            if not all(counts):
                missed.append(f"{file}:{number}: {function}: {''.join('-+'[count > 0] for count in counts)} {text}\n")
    report = "".join(f"{'    ' + key[1] if key[1] else key[0]:40} {taken[key]:5} of {total[key]:5} {taken[key] / total[key]:5.0%}\n"
                     for key in sorted(total))
    (build / "report.txt").write_text(report)
    (build / "missed.txt").write_text("".join(missed))
    print(report, end="")


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve())
