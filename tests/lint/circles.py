#!/usr/bin/python3
"""Fails on a dependency cycle between files or folders, an include of another program's header, a
function without a caller, and a name of the data directory outside its module.

usage: tests/lint/circles.py BUILD_DIR
       tests/lint/circles.py --self-test  (each rule has to find a fault planted for it)

A file depends on another one if its object file needs a symbol that the other defines. Files
that share a *_internal.h implement one object, and count as one file. A folder depends on another
one if it includes one of its headers.
"""

import graphlib
import pathlib
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator

TOP = pathlib.Path(__file__).resolve().parents[2]
# Each may include its own headers and those of lib.
PARTS = ["supervisor", "raftd", "stored", "gatewayd", "proxyd", "proxyd/tcp", "ctl", "restore", "discover", "admin", "trustd",
         "archive", "lib"]
# These tools read and write the daemons' files with the daemons' own code, so that a format has one implementation.
MAY_INCLUDE = {"ctl": ("stored/kv/",), "restore": ("raftd/", "stored/"), "archive": ("stored/kv/", "stored/v2/v2_backup.h")}
# Their folders must not include the process header, whose fields can be used without any symbol.
HIDE_PROCESS_HEADER = ["supervisor", "raftd", "stored"]
PART_OF = {
    "stored/v2/v2_map.c": "stored/v2/v2_node.c",  # The nodes and maps are one recursive data structure.
    "lib/http/h1_conn.c": "lib/http/http_internal.h",  # It includes that header through h1_message.h.
}
# Its subfolders all implement struct kv. They group the files by job, and are not layers.
ONE_OBJECT = "stored/kv"
NAMES = "lib/datadir/names.h"
# The paths in these are not in a data directory.
OTHER_PATHS = ("lib/trust/", "trustd/", "lib/util/process/processors.c", "discover/registry")
COMMENT_OR_LITERAL = re.compile(r"""/\*.*?\*/|//[^\n]*|'(?:\\.|[^'\\])+'|"(?:\\.|[^"\\\n])*\"""", re.S)


def part_of(path):
    return max((part for part in PARTS if path.startswith(part + "/")), key=len, default=None)


def files_of(top, part, pattern):
    """Returns paths relative to the top."""
    paths = (str(file.relative_to(top)) for file in (top / part).rglob(pattern))
    return sorted(path for path in paths if part_of(path) == part)


def unit_of(top, path):
    shared = re.search(r'#include "(.*_internal\.h)"', (top / path).read_text())
    return shared[1] if shared else PART_OF.get(path, path)


def object_of(source):
    """`source` is a path below the build directory."""
    # automake puts a target's name in front if the target has flags of its own.
    objects = [*source.parent.glob(f"{source.stem}.o"), *source.parent.glob(f"*-{source.stem}.o")]
    if not objects:
        sys.exit(f"{source.name} has no object file in {source.parent}")
    return str(max(objects, key=lambda file: file.stat().st_mtime))


def dependencies(top, build, part):
    """Maps each unit to the units that it needs, and those to one symbol as an example."""
    units = {object_of(build / path): unit_of(top, path) for path in files_of(top, part, "*.c")}
    listing = subprocess.check_output(["nm", "-gPA", *units], text=True) if units else ""
    symbols = [(units[file], name, kind != "U") for file, name, kind in re.findall(r"^(.*): (\S+) (\S)", listing, re.M)]
    owners = {name: unit for unit, name, defined in symbols if defined}
    graph = {}
    for unit, name, defined in symbols:
        if not defined and owners.get(name, unit) != unit:
            graph.setdefault(unit, {})[owners[name]] = name
    return graph


def cycle_in(graph):
    try:
        graphlib.TopologicalSorter(graph).prepare()
    except graphlib.CycleError as error:
        cycle = error.args[1][::-1]
        for i, used in enumerate(cycle[1:]):
            yield f"cycle: {cycle[i]} needs {graph[cycle[i]][used]} of {used}"


def wrong_includes(top, part):
    for path in files_of(top, part, "*.[ch]"):
        for header in re.findall(r'^\s*#\s*include ["<](.*)[">]', (top / path).read_text(), re.M):
            if ".." in header.split("/"):
                yield f"{path} includes {header} by a relative path"
            elif part_of(header) not in (None, "lib", part) and not header.startswith(MAY_INCLUDE.get(part, ())):
                yield f"{path} includes {header} of another program"
            elif part in HIDE_PROCESS_HEADER and header == f"{part}/{part}.h" and path.count("/") > 1:
                yield f"{path} includes the process header"


def product_files(top: pathlib.Path) -> dict[str, str]:
    return {path: (top / path).read_text() for part in PARTS for path in files_of(top, part, "*.[ch]")}


def folder_of(path: str) -> str:
    return ONE_OBJECT if path.startswith(ONE_OBJECT + "/") else path.rpartition("/")[0]


def folder_cycles(files: dict[str, str]) -> Iterator[str]:
    """A program's top folder is both above its subfolders, which it connects, and below them, with its settings."""
    graph: dict[str, dict[str, str]] = {}
    for path, text in files.items():
        for header in re.findall(r'^\s*#\s*include "(.*/.*)"', text, re.M):
            user, used = folder_of(path), folder_of(header)
            if user != used and used not in PARTS:
                graph.setdefault(user, {})[used] = f"{header} (in {path})"
    yield from cycle_in(graph)


def dead_functions(top: pathlib.Path, files: dict[str, str]) -> Iterator[str]:
    """The formatter starts declarations and definitions in the first column, and indents every use."""
    others = [*top.glob("lib/**/*.def"), *top.glob("tests/**/*.[ch]"), *top.glob("bench/*.[ch]")]
    defined, used = {}, set()
    for path, text in [*files.items(), *((None, file.read_text()) for file in others)]:
        code = COMMENT_OR_LITERAL.sub(" ", text)
        if path is not None:
            defined.update(dict.fromkeys(re.findall(r"\b([a-z]\w*)\((?:[^(){};]|\([^(){};]*\))*\)\n\{", code), path))
        for line in re.findall(r"^(?:[ \t#].*|.*(?:=|\(constructor\)).*|[A-Z_]+\(.*\)[;,]?)$", code, re.M):
            used.update(re.findall(r"\w+", line))
        used.update(re.findall(r"(\w+)\([^(){};]*\)\s+__asm__\(", code))  # The linker calls these by another name.
    for name in sorted(defined.keys() - used - {"main"}):
        yield f"{defined[name]}: nothing calls {name}"


def stray_names(files: dict[str, str]) -> Iterator[str]:
    """A plain word such as "member" counts only as part of a path."""
    names = re.findall(r'#define DATA_\w+ "([^"*]+)"', files.get(NAMES, ""))
    patterns = []
    for name in map(re.escape, names):
        end = "" if name.endswith("-") else r"(?![\w-]|\.\w)"
        patterns += [rf"%s/{name}{end}", rf'"{name}/' if name.isalpha() else rf'"\*?{name}{end}']
    stray = re.compile("|".join(patterns))
    for path, text in files.items():
        if names and path != NAMES and not path.startswith(OTHER_PATHS):
            for literal in COMMENT_OR_LITERAL.findall(re.sub("#include .*", "", text)):
                if literal[0] == '"' and stray.search(literal):
                    yield f"{path} spells a name of {NAMES} in {literal}"


def findings(top, build):
    files = product_files(top)
    yield from folder_cycles(files)
    yield from dead_functions(top, files)
    yield from stray_names(files)
    for part in PARTS:
        yield from cycle_in(dependencies(top, build, part))
        yield from wrong_includes(top, part)


def findings_in(files):
    with tempfile.TemporaryDirectory() as folder:
        top = pathlib.Path(folder)
        for path, text in files.items():
            (top / path).parent.mkdir(parents=True, exist_ok=True)
            (top / path).write_text(text + "\n")
            if path.endswith(".c"):
                subprocess.check_call(["gcc", "-c", path, "-o", path[:-1] + "o"], cwd=top)
        return list(findings(top, top))


def self_test():
    a, b = "extern int b; void *a = &b;", "extern int a; void *b = &a;"
    cases = [({f"{part}/a.c": a, f"{part}/sub/b.c": b}, f"cycle: {part}/a.c needs b of {part}/sub/b.c")
             for part in PARTS]
    cases += [({path: f'#include "{header}"'}, wanted) for path, header, wanted in [
        ("discover/a.h", "ctl/ctl.h", "discover/a.h includes ctl/ctl.h of another program"),
        ("restore/a.h", "ctl/ctl.h", "restore/a.h includes ctl/ctl.h of another program"),
        ("lib/util/a.h", "raftd/self.h", "lib/util/a.h includes raftd/self.h of another program"),
        ("proxyd/tcp/a.h", "proxyd/proxyd.h", "proxyd/tcp/a.h includes proxyd/proxyd.h of another program"),
        ("stored/a.h", "../ctl/ctl.h", "stored/a.h includes ../ctl/ctl.h by a relative path"),
        ("raftd/wal/a.h", "raftd/raftd.h", "raftd/wal/a.h includes the process header")]]
    for part in "lib", "admin":
        ring = {f"{part}/{x}/a.h": f'#include "{part}/{y}/b.h"' for x, y in ("xy", "yz", "zx")}
        cases.append((ring, f"cycle: {part}/x needs {part}/y/b.h (in {part}/x/a.h) of {part}/y"))
    function = 'int f(void)\n{\n    return *"f()"; /* f() */\n}'
    cases.append(({"admin/a.c": function, "admin/a.h": "int f(void);"}, "admin/a.c: nothing calls f"))
    cases.append(({"lib/x/a.h": "static inline " + function}, "lib/x/a.h: nothing calls f"))
    names = '#define DATA_MEMBER "member"\n#define DATA_TAKEN_OVER "taken-over"'
    cases += [({NAMES: names, "raftd/a.h": literal}, f"raftd/a.h spells a name of {NAMES} in {literal}")
              for literal in ('"%s/member"', '"member/db"', '"taken-over"')]
    for files, wanted in cases:
        if wanted not in findings_in(files):
            yield f"not found: {wanted}"
    yield from findings_in({"ctl/a.c": a, "ctl/b.c": "int b;", "ctl/a.h": '#include "lib/util/buf.h"', "ctl/c.c": function,
                            "tests/a.h": "    f();", NAMES: names, "ctl/b.h": '"member" "%s/members" /* "%s/member" */'})


def main():
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    found = list(self_test() if sys.argv[1] == "--self-test" else findings(TOP, pathlib.Path(sys.argv[1])))
    print("\n".join(found) or "no findings")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
