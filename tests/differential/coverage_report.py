"""Sums up gcov's counts for coverage.sh, and sorts the untaken branches into the classes of untaken.txt.

The argument is the build directory. The exit status is 1 if a branch is in no class.
"""

import collections
import json
import re
import subprocess
import sys
from pathlib import Path

from tests.lib import TOP

STORAGE = {"stored/kv, storage": r"stored/kv/", "stored/auth": r"stored/auth/"}  # These are measured, but not classified.
# The first pattern that matches a file decides.
GROUPS = {
    "permission checks": r"stored/(kv/apply/kv_auth\w*|auth_store/auth_(check|ranges))\.c",
    "stored/kv, requests": r"stored/kv/(\w+/)?kv(|_apply|_write|_range|_sort|_fetch|_txn|_path|_response|_bulk_delete_\w+"
                           r"|_events|_lease|_compact|_entry|_hash)\.c",
    "stored/watch": r"stored/watch/",
    "stored/lease": r"stored/lease/",
    **STORAGE,
}
UNEXPLAINED = "UNEXPLAINED"

Line = collections.namedtuple("Line", "file number function text has_run is_called counts")
Rule = collections.namedtuple("Rule", "kind file functions text")


def _lines(build):
    """Each line with branches, except for assertions."""
    for notes in sorted(build.glob("stored/**/*.gcno")):
        report = subprocess.run(["gcov", "--branch-probabilities", "--json-format", "--stdout", notes], cwd=build,
                                capture_output=True, check=True).stdout
        for file in json.loads(report)["files"]:
            path = (build / file["file"]).resolve()
            if path.suffix != ".c":
                continue
            source = path.read_text().splitlines()
            starts = [(function["start_line"], function["name"]) for function in file["functions"]]
            called = {function["name"] for function in file["functions"] if function["execution_count"]}
            for line in file["lines"]:
                text = re.sub(r"\s*/\*.*", "", source[line["line_number"] - 1]).strip()
                if line["branches"] and not text.startswith("assert("):
                    function = max(start for start in starts if start[0] <= line["line_number"])[1]  # gcov omits it for some lines.
                    yield Line(str(path.relative_to(TOP)), line["line_number"], function, text, line["count"] > 0,
                               function in called, [branch["count"] for branch in line["branches"]])


def _rules():
    kind = None
    for row in Path(__file__).with_name("untaken.txt").read_text().splitlines():
        if row.startswith("["):
            kind = row.strip("[]")
        elif row and not row.startswith("#"):
            place, _, text = row.partition(": ")
            file, *functions = place.split()
            yield Rule(kind, file, functions, text)


def _matches(rule, line):
    """A rule without a text is for functions that are never called, so it cannot hide a new branch of one that is."""
    if rule.file != "*" and (rule.file != Path(line.file).name or line.function not in rule.functions):
        return False
    return re.fullmatch(".*".join(map(re.escape, rule.text.split("..."))), line.text) if rule.text else not line.is_called


def _classify(lines):
    """A line that has never run, in a function that has, is behind an untaken branch. It counts for the class of the last one."""
    rules, kind = list(_rules()), None
    for line in lines:
        if not all(line.counts):
            if line.has_run or not line.is_called:
                kind = next((rule.kind for rule in rules if _matches(rule, line)), UNEXPLAINED)
            yield kind, line


def _group_of(line):
    return next((name for name, pattern in GROUPS.items() if re.match(pattern, line.file)), None)


def _shown(line):
    return f"{line.file}:{line.number}: {line.function}: {''.join('-+'[count > 0] for count in line.counts)} {line.text}\n"


def main(build):
    lines = list(filter(_group_of, _lines(build)))
    taken, total, untaken = collections.Counter(), collections.Counter(), collections.defaultdict(list)
    for line in lines:
        for key in ((_group_of(line), ""), (_group_of(line), line.file)):
            taken[key] += sum(map(bool, line.counts))
            total[key] += len(line.counts)
    for kind, line in _classify(line for line in lines if _group_of(line) not in STORAGE):
        untaken[kind].append(line)
    report = "".join(f"{'    ' + key[1] if key[1] else key[0]:40} {taken[key]:5} of {total[key]:5} {taken[key] / total[key]:5.0%}\n"
                     for key in sorted(total))
    report += "untaken branches by class\n" + "".join(
        f"    {kind:36} {sum(line.counts.count(0) for line in untaken[kind]):5}\n" for kind in sorted(untaken))
    (build / "report.txt").write_text(report)
    (build / "missed.txt").write_text("".join(f"[{kind}]\n" + "".join(map(_shown, untaken[kind])) for kind in sorted(untaken)))
    print(report, *(_shown(line) for line in untaken[UNEXPLAINED] if line.has_run or not line.is_called), sep="", end="")
    return 1 if untaken[UNEXPLAINED] else 0


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]).resolve()))
