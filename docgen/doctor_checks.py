"""Makes docs/reference/doctor-checks.md from the tables of `struct check`, and from the advice in lib/survey/causes.c."""

import re

from docgen import figures, markdown, source

ADVICE = {"Advice": "advice", "Advice in a pod of the Helm chart": "pod_advice"}
PAGE = """\
# Doctor checks

This page lists every check of `conclave doctor` and `conclavectl doctor`, with the advice that the doctor prints when the
check warns or fails. `make docs` generates it from the doctor's own tables. [Status, doctor and top](../doctor.md) explains
how to run the doctor.

The advice below is the usual one for each check, and the doctor prints more specific advice when it knows the cause. If a
check is listed without advice, its advice always depends on the cause. A path such as `docs/repair.md` in the advice means a
page of this manual, which the packages install in `/usr/share/doc/conclave`.

## Checks of the cluster

Both doctors run these checks.

{checks_of_cluster}

{checks_of_writes}

## Checks of each member

Both doctors run these checks. They are based on the members' metrics. A check is reported as skipped if no member has the
metric that it needs, as with etcd.

{checks_of_members}

## Checks of this host

Only `conclave doctor` runs these checks, because they need the files and systemd units of the host. If a check has the same
name as one above, the doctor prints one line for both.

{checks_of_failed_host}

{checks_of_causes}

{checks_of_host}

## Checks of the client

Only `conclavectl doctor` runs this check.

{checks_of_client}

## Checks of this machine

Both doctors run these checks if you pass `--local` or `--dir`. They need no cluster, and tell you whether the machine and
the disk of that directory are suitable for a member.

{checks_of_machine}

## Advice for an unavailable member

When a member is unavailable, the doctor works out the cause from the way in which the member's ports respond. The checks
`members` and `quorum` then print the advice for that cause.

{causes}"""


def advice_in(row: source.Row, field: str) -> str:
    for text in row.fields:
        # checkup_members.c sets two fields with one macro.
        if found := re.fullmatch(rf"\.{field} =(.*)", text.replace("OF_METRICS", ".advice"), re.S):
            return markdown.escape(source.string(found[1]))
    return ""


def describe(row: source.Row) -> str:
    advice = [markdown.wrap(f"**{title}:** {text}", "- ") for title, field in ADVICE.items() if (text := advice_in(row, field))]
    text = figures.description(row)  # It begins with a verb, as in "Warns if".
    return "\n".join([markdown.wrap(f"This check {text[0].lower()}{text[1:]}"), "", *advice]).strip()


def describe_causes() -> str:
    in_pods = {row.key: row.fields[0] for row in source.rows("in_pods", "lib/survey/causes.c")}
    return markdown.table(["Cause", "Advice", "Advice in a pod, if it differs"], (
        [figures.description(row), *(markdown.escape(source.string(text)) for text in (row.fields[0], in_pods.get(row.key, "")))]
        for row in source.rows("advice", "lib/survey/causes.c") if row.key != "CAUSE_NONE"))


def make_page() -> str:
    parts = {"causes": describe_causes()}
    for text in source.sources().values():
        for table in re.findall(r"\bstruct check (\w+)\[\] =", text):
            if f"{{{table}}}" not in PAGE:
                raise source.SourceError(f"the page has no place for the table {table}")
            checks: dict[str, list[str]] = {}
            for row in source.rows(table):
                checks.setdefault(source.string(row.fields[0]), []).append(describe(row))
            parts[table] = "\n\n".join(f"### `{name}`\n\n" + "\n\n".join(texts) for name, texts in checks.items())
    return PAGE.format_map(parts)
