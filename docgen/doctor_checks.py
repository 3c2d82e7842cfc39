"""Makes docs/reference/doctor-checks.md from the tables of `struct check`."""

import re

from docgen import figures, markdown, source

PAGE = """\
# Doctor checks

This page is generated from the tables of `conclave doctor` and `conclavectl doctor`. The doctor prints its advice when a check
warns or fails.

## The cluster

{checks_of_cluster}
{checks_of_writes}

## Each member

These checks read the members' metrics, and are skipped if no member has the metric.

{checks_of_members}

## This host

Only `conclave doctor` runs these checks.

{checks_of_failed_host}
{checks_of_causes}
{checks_of_host}

## The client

Only `conclavectl doctor` runs this check.

{checks_of_client}

## This machine

These checks run with `--local` or `--dir`, and need no cluster.

{checks_of_machine}"""


def make_page() -> str:
    parts = {}
    for text in source.sources().values():
        for table in re.findall(r"\bstruct check (\w+)\[\] =", text):
            if f"{{{table}}}" not in PAGE:
                raise source.SourceError(f"the page has no place for the table {table}")
            checks: dict[str, list[str]] = {}
            for row in source.rows(table):
                checks.setdefault(source.string(row.fields[0]), []).append(figures.description(row))
            parts[table] = "\n".join(markdown.wrap(f"`{name}`: {' '.join(texts)}", "- ") for name, texts in checks.items())
    return PAGE.format_map(parts)
