"""Makes docs/reference/limits.md from the table in lib/server/limits.c."""

from docgen import figures, markdown, source

PAGE = """\
# Table of limits

This page lists every limit that a client can reach. `make docs` generates it from `lib/server/limits.c`.
[Limits and sizing](../limits.md) explains how to plan a cluster that stays within them.

When a limit takes effect, the process counts the event in a metric, with the name of the limit as the label `limit`. It also
logs a warning, at most once per second for each limit. The warning names the limit and, if it is known, the client:

    refused a request: its headers exceed 65536 bytes (limit header-bytes, client 10.0.0.7:41822)

Each limit applies to one process. Where a table names a [setting](../configuration.md), the default follows in parentheses.
The other values are fixed. In the last column, N stands for a number.

The full text of the error `too many requests` is `etcdserver: too many requests`. As in etcd, its gRPC code is `Unknown`,
which etcd's Go client reports as `ResourceExhausted`. A write that gets this error or `REFUSED_STREAM` has not been applied,
so the client can safely send it again.

## Connections, requests and responses

gatewayd, which serves the clients of a member, and proxies enforce these limits. They count them in
`conclave_limit_hits_total`.

{LIMIT_SCOPE_SERVER}

## The keyspace, leases and logins

stored, which holds the keyspace of a member, enforces these limits. It counts them in `conclave_stored_limit_hits_total`.

{LIMIT_SCOPE_STORED}

## Replication

raftd, which replicates the writes of a member, enforces these limits. It counts them in `conclave_raftd_limit_hits_total`.

{LIMIT_SCOPE_RAFTD}"""


def make_page() -> str:
    scopes: dict[str, list[list[str]]] = {}
    for row in source.rows("rows", "lib/server/limits.c"):
        scope, name, before, after = row.fields
        if f"{{{scope}}}" not in PAGE:
            raise source.SourceError(f"the page has no section for {scope}")
        warning = source.string(before) + ("" if after == "NULL" else f" N {source.string(after)}")
        scopes.setdefault(scope, []).append([f"`{source.string(name)}`", figures.description(row), warning])
    return PAGE.format_map({scope: markdown.table(["Limit", "Value and effect", "Warning in the log"], sorted(rows))
                            for scope, rows in scopes.items()})
