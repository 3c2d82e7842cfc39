#!/usr/bin/python3
"""Fails if the files of a daemon depend on each other in a circle.

usage: tests/lint/circles.py BUILD_DIR

A file depends on another one if its object file needs a symbol that the other defines. Files
that share a *_internal.h implement one object, and count as one file. The process header
must not be included from a folder, because a struct's fields can be used without any symbol.
"""

import graphlib
import pathlib
import re
import subprocess
import sys

TOP = pathlib.Path(__file__).resolve().parents[2]
DAEMONS = ["raftd", "stored"]
# The nodes and maps of API 2 are one recursive data structure.
PART_OF = {"stored/v2/v2_map.c": "stored/v2/v2_node.c"}


def unit_of(source):
    shared = re.search(r'#include "(.*_internal\.h)"', source.read_text())
    path = str(source.relative_to(TOP))
    return shared[1] if shared else PART_OF.get(path, path)


def symbols_of(source, build):
    """Yields each global symbol of the source's object file, and whether the file defines it."""
    folder = build / source.parent.relative_to(TOP)
    # automake puts a library's name in front if the library has flags of its own.
    objects = [*folder.glob(f"{source.stem}.o"), *folder.glob(f"lib*_a-{source.stem}.o")]
    if not objects:
        sys.exit(f"{source} has no object file in {folder}")
    for line in subprocess.check_output(["nm", "-gP", objects[0]], text=True).splitlines():
        name, kind = line.split()[:2]
        yield name, kind != "U"


def dependencies(daemon, build):
    """Maps each unit to the units that it needs, and those to one symbol as an example."""
    symbols = [(unit_of(source), name, defined) for source in sorted((TOP / daemon).rglob("*.c"))
               for name, defined in symbols_of(source, build)]
    owners = {name: unit for unit, name, defined in symbols if defined}
    graph = {}
    for unit, name, _ in symbols:
        if owners.get(name, unit) != unit:
            graph.setdefault(unit, {})[owners[name]] = name
    return graph


def findings(daemon, build):
    graph = dependencies(daemon, build)
    try:
        graphlib.TopologicalSorter(graph).prepare()
    except graphlib.CycleError as error:
        circle = error.args[1][::-1]
        for i, used in enumerate(circle[1:]):
            yield f"circle: {circle[i]} needs {graph[circle[i]][used]} of {used}"
    for source in sorted((TOP / daemon).glob("*/*.[ch]")):
        if f'#include "{daemon}/{daemon}.h"' in source.read_text():
            yield f"{source.relative_to(TOP)} includes the process header"


def main():
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    found = [line for daemon in DAEMONS for line in findings(daemon, pathlib.Path(sys.argv[1]))]
    print("\n".join(found) or f"no circles in {', '.join(DAEMONS)}")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
