#!/usr/bin/python3
"""Fails on a reference to a file or a heading that does not exist.

usage: tests/lint/docs.py
       tests/lint/docs.py --installed DIRECTORY  (the manual as a package has installed it)
       tests/lint/docs.py --self-test  (each rule has to find a fault planted for it)

It checks the relative links of Markdown files, and each page of the manual that any file names by
its path from the top, with or without an anchor. Error messages and alert rules do that.
The packages install docs/ and examples/, so the pages there may link only to each other.
"""

import collections
import os
import pathlib
import posixpath
import re
import shutil
import subprocess
import sys
import tempfile
import urllib.parse

TOP = pathlib.Path(__file__).resolve().parents[2]
FENCED = re.compile(r"^ *(```|~~~).*?^ *\1", re.M | re.S)
CODE_SPAN = re.compile(r"(`+)[^`\n]+\1")
HEADING = re.compile(r"^#{1,6} +(.*?) *$", re.M)
LINK = re.compile(r"\]\(([^)\s]+)(?: +\"[^\"]*\")?\)|^\[[^\]]+\]: +(\S+)", re.M)
HAS_SCHEME = re.compile(r"[a-z][a-z0-9+.-]*:", re.I)
NAMED_PAGE = re.compile(r"(?<![\w/.-])(docs/[\w/-]+\.md)(?:#([\w-]+))?")


def is_installed(name):
    return name.split("/")[0] in ("docs", "examples")


def source_files(top):
    """What git tracks or would add; in an unpacked archive, everything outside the build directories."""
    if (top / ".git").exists():
        listed = subprocess.run(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"],
                                cwd=top, capture_output=True, text=True, check=False)
        if listed.returncode == 0:
            return {name for name in listed.stdout.split("\0") if (top / name).is_file()}
    found = set()
    for folder, folders, names in os.walk(top):
        if folder == str(top):
            folders[:] = [name for name in folders if not name.startswith(("build", ".git", "autom4te"))]
        found.update(os.path.relpath(os.path.join(folder, name), top) for name in names)
    return found


def blank_out(pattern, text):
    """Keeps the line numbers."""
    return pattern.sub(lambda match: "\n" * match[0].count("\n"), text)


def anchors_of(text):
    """The anchors that GitHub makes of the headings."""
    seen = collections.Counter()
    anchors = set()
    for heading in HEADING.findall(blank_out(FENCED, text)):
        words = re.sub(r"\[([^\]]*)\]\([^)]*\)", r"\1", heading)
        anchor = re.sub(r"[^\w -]", "", words.lower()).replace(" ", "-")
        anchors.add(f"{anchor}-{seen[anchor]}" if seen[anchor] else anchor)
        seen[anchor] += 1
    return anchors


def references(name, text):
    """(line, path from the top, anchor, whether it is a link) of each reference in a file."""
    for match in NAMED_PAGE.finditer(text):
        yield text.count("\n", 0, match.start()) + 1, match[1], match[2] or "", False
    if not name.endswith(".md"):
        return
    prose = blank_out(CODE_SPAN, blank_out(FENCED, text))
    for match in LINK.finditer(prose):
        link = match[1] or match[2]
        if HAS_SCHEME.match(link):
            continue
        path, _, anchor = urllib.parse.unquote(link).partition("#")
        target = posixpath.normpath(posixpath.join(posixpath.dirname(name), path)) if path else name
        yield prose.count("\n", 0, match.start()) + 1, target, anchor, True


def check(top):
    """Returns the number of references, and a line for each that is broken."""
    files = source_files(top)
    folders = {str(parent) for name in files for parent in pathlib.PurePosixPath(name).parents}
    texts = {name: (top / name).read_text(errors="replace") for name in files}
    anchors = {name: anchors_of(text) for name, text in texts.items() if name.endswith(".md")}
    count, faults = 0, []
    for name in sorted(files):
        found = set(references(name, texts[name]))
        for line, target, anchor in sorted({reference[:3] for reference in found}):
            count += 1
            if (line, target, anchor, True) in found and is_installed(name) and not is_installed(target):
                faults.append(f"{name}:{line}: {target} is not installed with the manual; name it in backticks instead")
            elif target not in files and target not in folders:
                faults.append(f"{name}:{line}: {target} does not exist")
            elif anchor and target in anchors and anchor not in anchors[target]:
                faults.append(f"{name}:{line}: {target} has no heading #{anchor}")
    return count, faults


def check_installed(directory):
    with tempfile.TemporaryDirectory() as scratch:
        shutil.copytree(directory, pathlib.Path(scratch, "docs"))
        return check(pathlib.Path(scratch))


def self_test():
    manual = "docs"  # Written out, the planted names would be references of this file.
    tree = {
        f"{manual}/a.md": "# A\n## The `x` flag's use\n## Twice\n## Twice\n```sh\n# comment\n[no](link.md)\n```\n",
        "README.md": f"[ok]({manual}/a.md#the-x-flags-use) [ok]({manual}/a.md#twice-1) [ok]({manual}) `[no](link.md)`\n"
                     f"[ok](https://example.org/{manual}/b.md)\n![bad](gone.png)\n[bad](#gone)\n[bad]: ../README.md\n",
        f"{manual}/c.md": "[ok](a.md)\n[bad](../README.md)\n",
        "lib/x.c": f'"{manual}/a.md#twice"\n"{manual}/a.md#comment"\n/* {manual}/b.md */\n',
    }
    expected = ["README.md:3: gone.png does not exist", "README.md:4: README.md has no heading #gone",
                "README.md:5: ../README.md does not exist",
                f"{manual}/c.md:2: README.md is not installed with the manual; name it in backticks instead",
                f"lib/x.c:2: {manual}/a.md has no heading #comment", f"lib/x.c:3: {manual}/b.md does not exist"]
    with tempfile.TemporaryDirectory() as scratch:
        for name, text in tree.items():
            path = pathlib.Path(scratch, name)
            path.parent.mkdir(exist_ok=True)
            path.write_text(text)
        _, faults = check(pathlib.Path(scratch))
    if faults != expected:
        print("expected:", *expected, "found:", *faults, sep="\n")
    return int(faults != expected)


def main():
    if sys.argv[1:] == ["--self-test"]:
        return self_test()
    if len(sys.argv) == 3 and sys.argv[1] == "--installed":
        count, faults = check_installed(sys.argv[2])
    elif sys.argv[1:]:
        sys.exit(__doc__)
    else:
        count, faults = check(TOP)
    print(*faults, f"{count} references, {len(faults)} broken", sep="\n")
    return int(bool(faults))


if __name__ == "__main__":
    sys.exit(main())
