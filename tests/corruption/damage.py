"""Copies data directories in memory, and corrupts one file of one."""

import os
import random
import re
import shutil

METHODS = ("flip", "truncate", "zero", "remove", "older")
# Other kinds weigh 4, or 1 if they are empty or a directory.
WEIGHTS = {"member/db/N.ldb": 12, "member/db/N.log": 8, "member/wal/N-N.wal": 12, "member/db/": 3,
           "member/db/LOG": 1, "member/db/LOG.old": 1}
CHUNK = 1 << 16
ZEROS = bytes(CHUNK)


def read_file(path):
    """(content without trailing zeros, size). WAL segments are mostly preallocated zeros."""
    with open(path, "rb", buffering=0) as f:
        end = size = os.fstat(f.fileno()).st_size
        while end > CHUNK and os.pread(f.fileno(), CHUNK, end - CHUNK) == ZEROS:
            end -= CHUNK
        return os.pread(f.fileno(), end, 0).rstrip(b"\0"), size


def write_file(path, content):
    """Overwrites in place, so a process that has the file open sees the change."""
    with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as f:
        f.write(content[0])
        f.truncate(content[1])


def names(directory):
    """Relative paths, parents first. Those of directories end with a slash."""
    found = []
    for base, directories, files in os.walk(directory):
        prefix = base[len(directory) + 1:] + "/" if base != directory else ""
        found += [prefix + name + "/" for name in directories] + [prefix + name for name in files]
    return sorted(found)


def read_tree(directory):
    tree = {}
    for name in names(directory):
        try:
            tree[name] = None if name.endswith("/") else read_file(os.path.join(directory, name))
        except FileNotFoundError:
            pass  # A running member removed it.
    return tree


def write_tree(directory, tree, prefix=""):
    os.makedirs(directory, 0o700, exist_ok=True)
    for name, content in tree.items():
        if name.startswith(prefix):
            if content is None:
                os.makedirs(os.path.join(directory, name), 0o700, exist_ok=True)
            else:
                write_file(os.path.join(directory, name), content)


def kind_of(name):
    return re.sub(r"[0-9a-f]{16}|\d+", "N", name)


def choose_file(seed, directory, only=""):
    """Each kind draws its own lot, so a kind that comes or goes changes the choice of few seeds."""
    kinds = {}
    for name in names(directory):
        # Losing member/ is losing the directory, which is refused by design.
        if name != "member/" and only in kind_of(name):
            kinds.setdefault(kind_of(name), []).append(name)

    def lot(kind):
        light = kind.endswith("/") or kind.lower().endswith("lock")
        return random.Random(f"{seed} {kind}").random() ** (1 / WEIGHTS.get(kind, 1 if light else 4))

    if not kinds:
        raise ValueError(f"no file in {directory} is of a kind that contains {only!r}")
    files = kinds[max(kinds, key=lot)]
    return files[int(random.Random(f"{seed} file").random() * len(files))]


def choose_offset(rng, used):
    """Headers, footers and the newest records get more than their share."""
    edge, where, fraction = min(used, rng.choice((64, 2048))), rng.random(), rng.random()
    if where < 0.15:
        return int(fraction * edge)
    return used - 1 - int(fraction * edge) if where < 0.4 else int(fraction * used)


def older_content(rng, name, content, older_trees):
    """An earlier version of the file. Tables never change, so they get an earlier file of their kind."""
    for fits in (lambda other: other == name, lambda other: kind_of(other) == kind_of(name)):
        versions = [old for tree in older_trees for other, old in tree.items() if fits(other) and old != content]
        if versions:
            return versions[int(rng.random() * len(versions))]
    return None


def corrupt_directory(rng, directory, name, method, older_trees):
    os.rename(os.path.join(directory, name), directory + ".removed")
    shutil.rmtree(directory + ".removed", ignore_errors=True)
    if method in ("remove", "truncate"):
        return "removed"
    write_tree(directory, rng.choice(older_trees), name)
    return "replaced with an older copy"


def corrupt(rng, directory, name, method, older_trees):
    """Returns what was done. A method that cannot change this file gives way to one that can."""
    if name.endswith("/"):
        return corrupt_directory(rng, directory, name, method, older_trees)
    path = os.path.join(directory, name)
    content = read_file(path)
    data, size = content
    if method == "remove" or not data:
        os.unlink(path)
        return "removed"
    older = older_content(rng, name, content, older_trees) if method == "older" else None
    if older is not None:
        in_place = rng.random() < 0.5
        if not in_place:
            os.unlink(path)
        write_file(path, older)
        return "overwritten with an older copy" if in_place else "replaced with an older copy"
    offset = choose_offset(rng, len(data))
    with open(path, "r+b", buffering=0) as f:
        if method == "truncate":
            offset = rng.choice((0, offset - offset % 4096, offset, offset, offset))
            f.truncate(offset)
            return f"truncated to {offset} of {len(data)} bytes"
        if method == "zero":
            block = rng.choice((512, 4096))
            offset -= offset % block
            os.pwrite(f.fileno(), bytes(min(block, size - offset)), offset)
            return f"{block} bytes zeroed at {offset} of {len(data)}"
        bit = rng.randrange(8)
        while name == "format" and bytes([data[offset] ^ 1 << bit]).isdigit():
            bit = (bit + 1) % 8  # Another digit is what another release writes, and a newer format must be refused.
        os.pwrite(f.fileno(), bytes([data[offset] ^ 1 << bit]), offset)
        return f"bit {bit} flipped at {offset} of {len(data)}"
