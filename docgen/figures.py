"""Fills in the figures of a row's comment from the constants that the code uses. README.md describes the placeholders."""

import re

from docgen.source import Row, SourceError, sources

PLACEHOLDER = re.compile(r"\{(?:(?P<file>\S+\.[ch]): )?(?P<expression>[^}]+?)(?: (?P<unit>bytes|ns|ms|s|h|%))?\}")
# A number that is not in a placeholder, in code or in a word, and is no HTTP status or port.
TYPED_NUMBER = re.compile(r"\{[^}]*\}|`[^`]*`|(?:status |port \(|HTTP/)\d+|\b(?P<number>\d+)\b")
HAVE_DEFAULTS = ("lib/conf/settings_table.c", "lib/survey/doctor_flags.h")
SECONDS = {"h": 3600, "m": 60, "s": 1, "ms": 1e-3, "ns": 1e-9}


def the_only(name: str, pattern: str, files: tuple[str, ...]) -> str:
    found: list[str] = [value for path, text in sources().items() if f"/{path}".endswith(files) and name in text
                        for value in re.findall(pattern, text)]
    if len(found) != 1:
        raise SourceError(f"{name} needs one definition in {' or '.join(files) or 'the sources'}, and has {len(found)}")
    return found[0]


def default(name: str) -> str:
    """The default of a setting or a flag is the string that follows its name. A duration is converted to seconds."""
    text = the_only(name, rf'(?:\.name = |FLAG\()"{name}",[^"]*"([^"]*)"', HAVE_DEFAULTS)
    return re.sub(r"(\d+)(ms|[hms])", lambda part: f"+{part[1]}*{SECONDS[part[2]]}", text)


def evaluate(expression: str, file: str) -> float:
    def expand(name: re.Match[str]) -> str:
        if name[0].startswith('"'):
            return f"({default(name[0][1:-1])})"
        definition = the_only(name[0], rf"(?:#define {name[0]} |\b{name[0]} = )([^,;}}\n]+)", (f"/{file}" if file else "",))
        return str(evaluate(definition.split("/*")[0], file))

    arithmetic = re.sub(r'"[\w-]+"|\b[A-Za-z]\w*', expand, expression)
    if not re.fullmatch(r"[\d.()+*/< -]+", arithmetic):
        raise SourceError(f"cannot compute {expression}")
    value: float = eval(arithmetic)  # The operators that can occur here mean the same in Python as in C, but / does not round.
    return value


def spell(value: float, unit: str | None) -> str:
    if unit is None:
        return f"{value:,.10g}"
    if unit == "%":
        return f"{100 * value:g}%"
    if unit == "bytes":
        power = max(power for power in range(4) if power == 0 or value >= 1024**power)
        return f"{value / 1024**power:g} {('bytes', 'KiB', 'MiB', 'GiB')[power]}"
    ms = round(value * SECONDS[unit] * 1000)
    for name, size, least in ("days", 86400000, 2), ("hours", 3600000, 2), ("minutes", 60000, 2), ("s", 1000, 1):
        if ms % size == 0 and ms >= least * size:
            return f"{ms // size} {name}"
    return f"{ms} ms"


def description(row: Row) -> str:
    """The text of a row in the manual."""
    name = row.key or row.fields[0]
    if not row.comment or row.comment.startswith("clang-format"):
        raise SourceError(f"the row {name} needs a comment above it, as its text in the manual")
    if any(found["number"] for found in TYPED_NUMBER.finditer(row.comment)):
        raise SourceError(f"the comment of the row {name} has a number; name its constant instead (see docgen/README.md)")
    return PLACEHOLDER.sub(lambda found: spell(evaluate(found["expression"], found["file"]), found["unit"]), row.comment)
