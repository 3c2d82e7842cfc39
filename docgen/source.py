"""Reads tables and calls from the C sources, without compiling them.

This is no C parser. It knows string literals, comments, brackets and macros that stand for strings. Whatever it cannot read
is an error, because a skipped row would leave a gap in the manual that nobody sees.
"""

import dataclasses
import functools
import pathlib
import re
from collections.abc import Iterator

TOP = pathlib.Path(__file__).resolve().parents[1]
NOT_THE_PRODUCT = ("build", "tests", "bench", "examples", ".")
STRING = r'"(?:\\.|[^"\\\n])*"'
TOKEN = re.compile(rf"{STRING}|'(?:\\.|[^'\\])'|/\*.*?\*/|\w+|\S", re.S)


class SourceError(Exception):
    """A source is not in a form that the generator knows."""


@dataclasses.dataclass(frozen=True)
class Row:
    comment: str  # the comment above the row, as one line
    key: str  # the constant of a row that begins with "[KEY] ="
    fields: list[str]  # as C text


@functools.cache
def sources() -> dict[str, str]:
    """The C sources and headers of the programs, by their paths from the top."""
    folders = [folder for folder in TOP.iterdir() if folder.is_dir() and not folder.name.startswith(NOT_THE_PRODUCT)]
    return {str(path.relative_to(TOP)): path.read_text() for folder in sorted(folders)
            for path in sorted(folder.rglob("*.[ch]"))}


@functools.cache
def macros() -> dict[str, set[str]]:
    """The bodies of the macros without parameters. Two files may use one name for different macros."""
    found: dict[str, set[str]] = {}
    for text in sources().values():
        for name, body in re.findall(r"^#define (\w+)[ \t]+((?:.*\\\n)*.*)", text, re.M):
            found.setdefault(name, set()).add(body.replace("\\\n", " "))
    return found


def items(text: str, start: int) -> list[str]:
    """What the bracket at `start` contains, divided at its own commas."""
    found, depth, begin = [], 0, start + 1
    for token in TOKEN.finditer(text, start):
        depth += (token[0] in "([{") - (token[0] in ")]}")
        if depth == 0 or (depth == 1 and token[0] == ","):
            found.append(text[begin:token.start()].strip())
            begin = token.end()
        if depth == 0:
            return [item for item in found if item]
    raise SourceError(f"a bracket is not closed: {text[start:start + 80]}")


def string(expression: str) -> str:
    """The value of adjacent literals and macros."""
    parts = []
    for token in TOKEN.findall(expression):
        if token.startswith('"'):
            parts.append(re.sub(r"\\(.)", r"\1", token[1:-1]))
        elif len(macros().get(token, ())) == 1:
            parts.append(string(*macros()[token]))
        elif token not in "()":
            raise SourceError(f"not a constant string: {expression}")
    return "".join(parts)


def rows(array: str, path: str = "") -> Iterator[Row]:
    """The rows of the one array with this name, in `path` or else in any source. A closing row {0} is left out."""
    found = [(text, start.end() - 1) for name, text in sources().items() if path in ("", name) and array in text
             for start in re.finditer(rf"\b{array}\[[^]]*\](?:\))? = \{{", text)]
    if len(found) != 1:
        raise SourceError(f"{len(found)} arrays are named {array} in {path or 'the sources'}")
    for item in items(*found[0]):
        row = re.fullmatch(r"(?:/\*(?P<comment>.*?)\*/\s*)*(?:\[(?P<key>\w+)\] =\s*)?(?P<value>.*)", item, re.S)
        assert row is not None
        value = row["value"]
        if value not in ("", "{0}"):
            yield Row(" ".join(re.sub(r"\n *\*", " ", row["comment"] or "").split()), row["key"] or "",
                      items(value, 0) if value.startswith("{") else [value])
