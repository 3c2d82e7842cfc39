#!/usr/bin/python3
"""Finds the expressions that gcc 14.2, the compiler of Debian 13, gets wrong at every level of optimization.

It rewrites `flag ? p->count + y : y` as `flag * p->count + y`, also with | and ^, and so reads through a pointer that
the flag was to guard. No option turns that off. An if statement, or a comparison as the condition, is safe.

usage: gcc14_folds.py BUILD_DIR        in the root of the sources; the build has the generated headers
"""

import re
import subprocess
import sys
import tempfile
from pathlib import Path

# In gcc's dump: a converted variable, field or call, or a lowest bit, times something that reads memory or divides.
PRODUCT = re.compile(r"(?:\([\w ]+\) (?:[\w.\[\]]|->)*?(\w+)(?: \([^;?]*?\))?|& 1\)) \* (?=\(|\S*(?:->|\*|\[)|\w+ \()")
SAMPLE = "long f(_Bool flag, long *p) { return flag ? *p + 1 : 1; }"


def folds(path, flags):
    source = path.read_text()
    with tempfile.NamedTemporaryFile("r") as dump:
        subprocess.run(["gcc", "-fsyntax-only", "-w", f"-fdump-tree-original={dump.name}", *flags, path], check=True)
        return {f"{path}: {line[found.start():][:100].strip()}" for line in dump for found in PRODUCT.finditer(line)
                if re.search(rf"{found[1] or '& 1u?'}(\([^;?]*\))?\)?\s*\?", source)}


def main(build):
    with tempfile.NamedTemporaryFile("w", suffix=".c") as sample:
        print(SAMPLE, file=sample, flush=True)
        if not folds(Path(sample.name), []):
            print("this gcc does not have the fault")
            return 0
    flags = ["-std=gnu17", "-D_GNU_SOURCE", "-I.", f"-I{build}", "-include", "config.h"]
    sources = [path for path in sorted(Path().glob("*/**/*.c")) if path.parts[0] not in ("build", "tests")]
    found = [line for path in sources for line in sorted(folds(path, flags))]
    print(*found, f"{len(found)} expressions that this gcc compiles wrongly", sep="\n")
    return bool(found)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
