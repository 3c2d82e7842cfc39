"""Makes docs/reference/limits.md from the table in lib/server/limits.c."""

from docgen import figures, markdown, source

PAGE = """\
# Limits

This page is generated from the table of limits that a client can reach. When one takes effect, the process logs a warning with
its name, and counts it in a metric under the label `limit`:

    refused a request: its headers exceed 65536 bytes (limit header-bytes, client 10.0.0.7:41822)

Each limit applies to one process. Where a [setting](settings.md) is named, its default follows in parentheses. The other values
are fixed. A write that gets `etcdserver: too many requests` or `REFUSED_STREAM` has not been applied, and can be sent again.

## Connections, requests and responses

Members and proxies count these in `conclave_limit_hits_total`.

{LIMIT_SCOPE_SERVER}

## The keyspace, leases and logins

Members count these in `conclave_stored_limit_hits_total`.

{LIMIT_SCOPE_STORED}

## Replication

Members count these in `conclave_raftd_limit_hits_total`.

{LIMIT_SCOPE_RAFTD}"""


def make_page() -> str:
    scopes: dict[str, list[str]] = {}
    for row in source.rows("rows", "lib/server/limits.c"):
        scope, name = row.fields[:2]
        if f"{{{scope}}}" not in PAGE:
            raise source.SourceError(f"the page has no section for {scope}")
        scopes.setdefault(scope, []).append(markdown.wrap(f"`{source.string(name)}`: {figures.description(row)}", "- "))
    return PAGE.format_map({scope: "\n".join(sorted(items)) for scope, items in scopes.items()})
