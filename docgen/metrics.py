"""Makes docs/reference/metrics.md from the calls that write metric families.

It reads the sources and not a running member, because many metrics appear only in some states. Every family goes through
metrics_family(name, type, help). A function that passes its own parameters on to that one is a writer too, so the generator
follows the callers until the three arguments are constants.
"""

import dataclasses
import re
from collections.abc import Iterator, Sequence

from docgen import markdown, source

# The code formats labels at run time, so their names are listed here. A family that is not written by one of the functions
# in WITHOUT_LABELS needs an entry. The test cluster/operations/metrics-page compares the entries with running daemons.
WITHOUT_LABELS = {"metrics_u64", "metrics_seconds", "metrics_whole_histogram", "put_summary", "put_time"}
LABELS = {
    "API Type": "etcd_network_server_stream_failures_total",
    "From": r"etcd_network_(peer_received|snapshot_receive)_\w+",
    "Local Remote": "etcd_network_(active_peers|known_peers|disconnected_peers_total)",
    "Reason": "conclave_raftd_peer_refused_total|etcd_server_learner_promote_failures",
    "Remote": "conclave_raftd_peer_(ignored|queued_bytes|responsive)",
    "To": r"etcd_network_(peer_sent|peer_round_trip|snapshot_send)_\w+",
    "action": r"etcd_debugging_store_(reads|writes)_\w+",
    "address": "conclave_uncertified_client_idle_seconds",
    "alarm_type server_id": "etcd_debugging_server_alarms",
    "cause": "conclave_repairs_total",
    "client_api_version type": "etcd_server_client_requests_total",
    "cluster_id incarnation": "conclave_cluster_info",
    "cluster_version": "etcd_cluster_version",
    "code": "promhttp_metric_handler_requests_total",
    "code method": "etcd_proxy_handled_total",
    "dir": "conclave_raftd_disk_free_bytes",
    "grpc_code grpc_method grpc_service grpc_type": "grpc_server_handled_total",
    "grpc_method grpc_service grpc_type": "grpc_server_(handling_seconds|(msg_received|msg_sent|started)_total)",
    "kind": r"conclave_(requests_waiting|requests_delayed_total|request_window_bytes|stored_transfer_\w+)",
    "limit": r"conclave_\w*limit_hits_total",
    "method": "etcd_proxy_(requests_total|handling_duration_seconds)",
    "method proxying_error": "etcd_proxy_dropped_total",
    "name stage": "etcd_server_feature_enabled",
    "name status type": "etcd_server_healthchecks_total",
    "name type": "etcd_server_healthcheck",
    "name value": r"conclave_\w+_setting_info",
    "op success version": "etcd_server_apply_duration_seconds",
    "server_id": "etcd_server_id",
    "server_version": "etcd_server_version",
    "state": "conclave_member_state",
    "success": "etcd_server_range_duration_seconds",
    "success type": "etcd_server_request_duration_seconds",
    "type": "conclave_alarms",
    "version": "conclave_version",
    "work": "conclave_stored_work_deferred_total",
    "": r"etcd_grpc_proxy_\w+",
}

PAGE = """\
# Metrics

This page is generated from the code. A member serves its metrics at `/metrics`, on its client URLs and on
`listen-metrics-urls`. A proxy serves its own at `/proxy/metrics`. [Monitoring](../monitoring/README.md) has alert rules and a
dashboard.

Labels are shown in braces. A metric is absent while there is nothing to measure, or while its daemon does not respond.

## Members: clients and overall state

With `gateway-count` above 1, the metrics of requests and connections cover only the process that responds to the scrape.

{gatewayd}

## Members: replication

{raftd}

## Members: the keyspace

{stored}

## Proxies

{proxyd}

## Members and proxies: client traffic

{lib}

## Processes

These mean the same as Prometheus's standard metrics. On a member, the CPU time and the memory in `process_*` are sums over all
its processes, and the file descriptors are those of the process that serves the clients.

{process}

## Metrics of etcd

These mean the same as in etcd, and their `HELP` lines describe them. `grpc_server_handling_seconds` needs the setting
`metrics: extensive`.

{etcd}

These exist only so that dashboards find them, and are always 0 or empty:

{unused}"""
NAMES_ONLY = ("process", "etcd", "unused")

FUNCTION = re.compile(r"^\w[\w *]*?\b(\w+)\([^;{]*\)\n\{\n.*?^\}", re.M | re.S)
NAME = re.compile(r'"((?:conclave|etcd)_\w+)"')


@dataclasses.dataclass(frozen=True)
class Writer:
    """A function that writes a family. Its name, type and help are each a constant or the position of an argument."""
    function: str
    path: str  # of a static function; else empty
    values: tuple[str | int, ...]
    has_labels: bool


@dataclasses.dataclass(frozen=True, order=True)
class Family:
    name: str
    type: str
    help: str
    path: str
    has_labels: bool


def constants(expression: str, before: str) -> list[str]:
    """The strings for which an argument can stand. `before` is the file up to the call."""
    if expression.startswith('"'):
        return [source.string(expression)]
    variable = re.split(r"\W", expression)[0]
    definitions = list(re.finditer(rf'\b{variable}\[\w*\] =\s*(?:(?P<string>"\w+")|\{{)|'
                                   rf'snprintf\({variable}, sizeof\({variable}\), "%s(?P<suffix>\w+)", prefix\)', before))
    if not definitions:
        raise source.SourceError(f"cannot find the value of {expression}")
    last = definitions[-1]
    if last["string"]:
        return [source.string(last["string"])]
    if last["suffix"]:  # metrics_process.c
        daemons = {name for text in source.sources().values() for name in re.findall(r'metrics_process\(\w+, "(\w+)"', text)}
        return [last["suffix"], *(f"conclave_{daemon}_{last['suffix']}" for daemon in daemons)]
    # A loop over an array: each row has one name, or the name and then the type.
    rows = source.items(before, last.end() - 1)
    if expression.endswith(".type"):
        return [source.string(source.items(row, 0)[1]) for row in rows]
    if any(len(NAME.findall(row)) != 1 for row in rows):
        raise source.SourceError(f"each row of {variable} must have the name of one metric")
    return [NAME.findall(row)[0] for row in rows]


def resolve(value: str | int, arguments: list[str], parameters: list[str], before: str) -> Sequence[str | int]:
    """Translates a value of a writer into the terms of its caller, which has these parameters."""
    if isinstance(value, str):
        return [value]
    if arguments[value] in parameters:
        return [parameters.index(arguments[value])]
    return constants(arguments[value], before)


def calls_of(writer: Writer) -> Iterator[Writer | Family]:
    """The families that the callers of a writer name, and the callers that are writers themselves."""
    for path, text in source.sources().items():
        if writer.path not in ("", path) or writer.function not in text:
            continue
        for function in FUNCTION.finditer(text):
            parameters = [re.split(r"\W", item)[-1] for item in source.items(text, function.end(1))]
            for call in re.compile(rf"\b{writer.function}\(").finditer(text, function.end(1), function.end()):
                arguments = source.items(text, call.end() - 1)
                try:
                    values = [resolve(value, arguments, parameters, text[:call.start()]) for value in writer.values]
                except source.SourceError as error:
                    raise source.SourceError(f"{path}, {function[1]}: {error}") from None
                yield from results(writer, path, function, values)


def results(writer: Writer, path: str, caller: re.Match[str],
            values: list[Sequence[str | int]]) -> Iterator[Writer | Family]:
    for i in range(max(map(len, values))):
        name, kind, text = (choices[i] if len(choices) > 1 else choices[0] for choices in values)
        if isinstance(name, str) and isinstance(kind, str) and isinstance(text, str):
            yield Family(name, kind, text, path, writer.has_labels)
        else:
            is_private = caller[0].startswith("static") and path.endswith(".c")
            yield Writer(caller[1], path if is_private else "", (name, kind, text),
                         writer.has_labels and caller[1] not in WITHOUT_LABELS)


def families() -> list[Family]:
    found, writers = set(), [Writer("metrics_family", "", (1, 2, 3), has_labels=True)]
    for writer in writers:
        for result in calls_of(writer):
            if isinstance(result, Family):
                found.add(result)
            elif result not in writers:
                writers.append(result)
    return sorted(found)


def labels_of(family: Family) -> list[str]:
    if not family.has_labels:
        return []
    entries = [labels for labels, names in LABELS.items() if re.fullmatch(names, family.name)]
    if len(entries) != 1:
        raise source.SourceError(f"{family.name} needs one entry in LABELS of docgen/metrics.py, and has {len(entries)}")
    return entries[0].split()


def section_of(family: Family) -> str:
    if family.path.startswith("lib/metrics/"):
        return "process"
    if not family.name.startswith("conclave_"):
        return "unused" if family.help.startswith(("Always 0", "Always empty")) else "etcd"
    # lib/server/limits.c also writes the families of these two daemons.
    daemon = re.match("conclave_(raftd|stored)_", family.name) if family.path.startswith("lib/") else None
    return daemon[1] if daemon else family.path.split("/")[0]


def term(family: Family) -> str:
    labels = ",".join(labels_of(family))
    return f"`{family.name}{{{labels}}}`" if labels else f"`{family.name}`"


def describe(section: str, members: list[Family]) -> str:
    if section not in NAMES_ONLY:
        return "\n".join(f"- {term(family)} ({family.type}): {markdown.escape(family.help)}" for family in members)
    return "\n".join(markdown.wrap(f"Type {kind}: " + ", ".join(term(family) for family in members if family.type == kind), "- ")
                     for kind in sorted({family.type for family in members}))


def make_page() -> str:
    sections: dict[str, list[Family]] = {}
    for family in families():
        if f"{{{section_of(family)}}}" not in PAGE:
            raise source.SourceError(f"the page has no section for {family.name} of {family.path}")
        sections.setdefault(section_of(family), []).append(family)
    return PAGE.format_map({name: describe(name, members) for name, members in sections.items()})
