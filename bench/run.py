#!/usr/bin/env python3
"""The comparison: Conclave and etcd in turn (A B A B) on this machine, same settings, same disk, same load.

    bench/run.py                                  Conclave from the build's prefix, etcd from PATH
    bench/run.py --etcd "$(bench/fetch_etcd35.sh)" --conclave /usr/local
    bench/run.py --server etcd34=/usr/bin/etcd --server etcd35=/tmp/etcd35/root/usr/bin/etcd

Each round starts a fresh cluster of every server and fills it. The servers then take turns at each workload of
conclave-bench, reads first. CPU is utime + stime of the whole process tree of all members, before and after each
workload; memory is the PSS of the same processes after the fill and a fixed number of puts, before anything
whose amount depends on speed. One workload is repeated with h2load and a canned body: two generators that share no code
should agree. Results: a table, --json and --markdown. Progress goes to stderr.
"""
import argparse
import contextlib
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time

import rounds
from comparison import column, wait_quiet
from servers import Certificates, Cluster, Server, cpu_ns, disk_mb, find_conclave, find_program

SHAPES = [(1, 1), (100, 1), (100, 10)]
# name, workload, shapes. Reads come first, while all servers have the same data.
WORKLOADS = [
    ("linearizable get", "get", SHAPES),
    ("serializable get", "get-serializable", SHAPES),
    ("range of 1,000 keys", "range", [(1, 1), (10, 2)]),
    ("keep-alive", "lease-keepalive", SHAPES),
    ("put", "put", SHAPES),
    ("put of one key", "put-one", SHAPES),
    ("transaction", "txn", SHAPES),
    ("mixed, 80 % get", "mixed", [(100, 10)]),
]
GRANTS = ("lease grant", "lease-grant", SHAPES)  # last: what it grants stays
COUNTS = ("count of {:,} keys", "count", [(1, 1), (10, 1)])
BURST_S = 0.25  # of --paired
QUOTA = ["--quota-backend-bytes", str(64 << 30)]  # ten seconds of large puts are several GB


# ---- load ----

def bench_command(args, cluster):
    return ([args.bench, "--json", "--endpoints", ",".join(cluster.endpoints)]
            + (["--cacert", cluster.certificates.ca] if cluster.certificates else []))


def bench(args, cluster, options):
    command = bench_command(args, cluster) + options
    pids = cluster.pids()
    before = cpu_ns(pids)
    out = subprocess.run(command, capture_output=True, text=True)
    after = cpu_ns(pids)
    if out.returncode != 0:
        raise RuntimeError(f"{' '.join(command)}: {out.stderr.strip() or out.stdout.strip()}")
    result = json.loads(out.stdout)
    result["server_cpu_us"] = (after - before) / 1000 / max(result["requests"], 1)
    return result


def watch_bench(args, cluster, options):
    """Per event instead of per put: that is what servers differ in."""
    result = bench(args, cluster, ["--workload", "watch-fanout", "--watchers", str(args.watchers),
                                   "--connections", str(args.watch_connections)] + options)
    result["server_cpu_us"] *= result["requests"] / max(result.get("events", 0), 1)
    result["put_rate"], result["rate"] = result["rate"], result.get("event_rate", 0)
    return result


def watcher_memory(args, cluster):
    """What the servers' memory grows by while watchers are there and nothing happens."""
    time.sleep(args.settle)
    before = cluster.memory()
    command = bench_command(args, cluster) + ["--workload", "watch-idle", "--watchers", str(args.watchers),
                                              "--connections", str(args.watch_connections)]
    p = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    try:
        ready = p.stdout.readline()
        time.sleep(args.settle)
        after = cluster.memory()
    finally:
        _, errors = p.communicate()
    if ready.strip() != "ready" or p.returncode != 0:
        raise RuntimeError(f"{' '.join(command)}: {errors.strip()}")
    return {field: after[field] - before[field] for field in before}


def varint(n):
    out = b""
    while n >= 128:
        out += bytes([n & 127 | 128])
        n >>= 7
    return out + bytes([n])


def grpc_body(fields):
    message = b"".join(bytes([tag << 3 | 2]) + varint(len(v)) + v for tag, v in fields)
    return b"\0" + len(message).to_bytes(4, "big") + message


KEY = b"bench/000000000000"
CANNED = {
    "put-one": ("/etcdserverpb.KV/Put", lambda size: grpc_body([(1, KEY), (2, b"x" * size)])),
    "get": ("/etcdserverpb.KV/Range", lambda size: grpc_body([(1, KEY)])),
}


def h2load(args, cluster, workload, connections, streams, requests):
    path, body = CANNED[workload]
    with tempfile.NamedTemporaryFile() as f:
        f.write(body(args.value_size))
        f.flush()
        command = ["h2load", "-n", str(requests), "-c", str(connections), "-m", str(streams), "-t", "1",
                   "-d", f.name, "-H", "content-type: application/grpc", "-H", "te: trailers",
                   f"{cluster.scheme}://{cluster.endpoints[0]}{path}"]
        before = cluster.cpu_s()
        out = subprocess.run(command, capture_output=True, text=True)
        after = cluster.cpu_s()
    rate = re.search(r"finished in .*?, ([\d.]+) req/s", out.stdout)
    done = re.search(r"(\d+) succeeded", out.stdout)
    if not rate or not done or int(done.group(1)) != requests:
        raise RuntimeError(f"h2load: {out.stdout}{out.stderr}")
    return {"rate": float(rate.group(1)), "server_cpu_us": (after - before) * 1e6 / requests}


def wanted(args, workload, shape=None):
    return not args.only or workload in args.only or any(
        name.startswith(workload + ":") if shape is None else name == f"{workload}:{shape}" for name in args.only)


def run_round(args, clusters, number):
    """Everything for one fresh cluster of each server: server name -> row name -> a list of results."""
    rows = {cluster.server.name: {} for cluster in clusters}
    bursts = max(1, round(args.seconds / BURST_S)) if args.paired else 1
    duration = ["--duration", str(args.seconds / bursts)]
    common = (["--key-space", str(args.keys), "--value-size", str(args.value_size)]
              + (["--random-values"] if args.random_values else []) + (["--shuffle"] if args.shuffle else []))

    def note(name, options, measure=bench):
        for burst in range(bursts):
            for cluster in rounds.in_turn(clusters, number + burst):
                wait_quiet(*clusters)
                rows[cluster.server.name].setdefault(name, []).append(measure(args, cluster, options))
        for server, results in rows.items():
            result = results[name][-1]
            errors = f"  errors {result['errors']}" if result.get("errors") else ""
            say(f"  {server:12} {name:38} {result['rate']:10.0f}/s"
                f"  p50 {result.get('p50_us', 0):9.0f} us  p99 {result.get('p99_us', 0):9.0f} us"
                f"  cpu {result['server_cpu_us']:8.1f} us{errors}")

    def note_shapes(title, workload, shapes, data=common):
        for connections, streams in shapes:
            if wanted(args, workload, f"{connections}x{streams}"):
                note(f"{title}, {connections}x{streams}", data + duration + [
                    "--workload", workload, "--connections", str(connections), "--streams", str(streams)])

    def note_memory(name, workload=None, total=0):
        for cluster in clusters if workload else ():
            bench(args, cluster, common + ["--workload", workload, "--connections", "100", "--streams", "10",
                                           "--total", str(total)])
        time.sleep(args.settle)
        for cluster in clusters:
            rows[cluster.server.name][name] = [dict(cluster.memory(), disk_mb=disk_mb(cluster.directory))]

    def fill(data):
        for cluster in clusters:
            bench(args, cluster, data + ["--fill", "--workload", "get", "--total", "100"])
        os.sync()

    if args.watchers and wanted(args, "watch-idle"):  # first: no memory of earlier work to use again
        for cluster in clusters:
            rows[cluster.server.name][f"memory, growth by {args.watchers:,} idle watchers"] = [watcher_memory(args, cluster)]
    fill(common)
    if args.memory_puts:
        note_memory(f"memory, {args.keys:,} keys and {args.memory_puts:,} puts", "put", args.memory_puts)
    if args.memory_gets:
        note_memory(f"memory, after {args.memory_gets:,} random gets", "get", args.memory_gets)
    for rate in args.rates:  # before the heavy writes, whose aftermath would decide its p99
        note(f"put at {rate:,}/s, 100x1", common + duration + ["--workload", "put", "--connections", "100", "--rate", str(rate)])
    for workload in WORKLOADS:
        note_shapes(*workload)
    value = ["--value-size", str(args.value_size)] + duration
    if args.watchers and wanted(args, "watch-fanout", "1x1"):
        note(f"events to {args.watchers:,} watchers", value, watch_bench)
    if args.watchers and wanted(args, "watch-fanout", "rate"):
        note(f"events to {args.watchers:,} watchers, {args.watch_rate} puts/s", value + ["--rate", str(args.watch_rate)],
             watch_bench)
    note_shapes(*GRANTS)
    if clusters[0].members == 1 and not args.no_h2load:
        for workload in ("put-one", "get"):
            name = f"cross-check {workload}, conclave-bench"
            note(name, common + duration + ["--workload", workload, "--key-space", "1", "--connections", "100", "--streams", "10"])
            note(f"cross-check {workload}, h2load", None, lambda _, cluster, __: h2load(
                args, cluster, workload, 100, 10, max(int(rows[cluster.server.name][name][-1]["requests"]), 1000)))
    if args.count_keys and wanted(args, "count"):
        many = ["--key-space", str(args.count_keys), "--value-size", str(args.value_size)]
        fill(many)
        note_shapes(COUNTS[0].format(args.count_keys), *COUNTS[1:], many)
        note_memory("memory, all keys")
    return rows


# ---- report ----

def say(text):
    print(text, file=sys.stderr, flush=True)


def table(head, rows):
    rule = ["---"] + ["---:"] * (len(head) - 1)
    return ["| " + " | ".join(cells) + " |" for cells in [head, rule] + rows] + [""] if rows else []


def values(results, field, scale=1):
    return column(results, field, scale) if all(field in r for r in results) else []


def label(name, sides):
    """A rate that includes errors must not pass for a clean one."""
    errors = [sum(sum(r.get("errors", {}).values()) for r in results) for results in sides]
    return name + (f" ({' and '.join(f'{n:,}' for n in errors)} errors)" if any(errors) else "")


def paired_row(name, sides):
    def cell(field):
        new, old = (values(results, field) for results in sides)
        return "{:+.1%} ± {:.1%}".format(*rounds.change(new, old)).replace("%", " %") if new and all(new + old) else "-"
    new, old = (values(results, "rate") for results in sides)
    return [label(name, sides), cell("rate"), cell("p99_us"), cell("server_cpu_us"),
            rounds.verdict(new, old) if all(new + old) else "-"]


def speed_row(name, sides):
    cells = [rounds.figure(values(results, field, scale)) for results in sides
             for field, scale in (("rate", 1), ("p99_us", 0.001), ("server_cpu_us", 1))]
    return [label(name, sides)] + cells + [rounds.ratio(*(values(results, field) for results in sides))
                                           for field in ("rate", "p99_us") if len(sides) == 2]


def tables(args, results, servers):
    """Markdown lines: the first server against each other one."""
    lines = []
    for other in servers[1:] or [None]:
        shown = [servers[0]] + ([other] if other else [])
        rows = {name: [[result for r in results[s.name] for result in r[name]] for s in shown]
                for name in results[shown[0].name][0]}
        speeds = {name: sides for name, sides in rows.items() if not name.startswith("memory")}
        if args.paired:
            lines += table([f"{shown[0].name} against {other.name}", "rate", "p99", "CPU", "95 % of the rate"],
                           [paired_row(*row) for row in speeds.items()])
        else:
            lines += table(["workload"] + [h for s in shown for h in (f"{s.name} /s", "p99, ms", "CPU, us")]
                           + (["rate ratio", "p99 ratio"] if other else []), [speed_row(*row) for row in speeds.items()])
        lines += table(["memory, MB"] + [h for s in shown for h in (f"{s.name} PSS", "anonymous", "RSS", "disk")],
                       [[name.removeprefix("memory, ")] + [rounds.figure(values(side, field)) for side in sides
                                                           for field in ("pss_mb", "anon_mb", "rss_mb", "disk_mb")]
                        for name, sides in rows.items() if name not in speeds])
    return lines


def machine():
    info = {"kernel": os.uname().release, "processors": os.cpu_count(), "model": "?",
            "date": time.strftime("%Y-%m-%d")}
    with open("/proc/cpuinfo") as f:
        m = re.search(r"^model name\s*:\s*(.*)", f.read(), re.M)
    if m:
        info["model"] = m.group(1)
    return info


def report(args, results, servers):
    lines = []
    m = machine()
    lines += [f"{m['date']}, {m['processors']} processors ({m['model']}), Linux {m['kernel']}; "
              "values of "
              f"{args.value_size} bytes{', random' if args.random_values else ''}, {args.keys} keys"
              f"{', written in another order' if args.shuffle else ''}. CPU is that of all server processes together, "
              "per request. Servers and load generator share the machine. "
              + ("TLS for clients and peers. " if args.tls else "")
              + ("Ports for HTTP of their own. " if args.split_http else "") + "Of watch fan-out, rate and CPU are those "
              "of delivered events, p50 and p99 the time from a put to its last delivery.", "",
              f"Changes over {args.rounds} rounds of {args.seconds:g} s in paired bursts; ± is the standard error."
              if args.paired else rounds.caption(args.rounds, args.seconds), ""]
    lines += [f"- {s.name}: {s.version()}" for s in servers] + [""]
    for members in args.members:
        lines += [f"### {members} member{'s' if members > 1 else ''}", ""]
        lines += tables(args, results[str(members)], servers)
    text = "\n".join(lines)
    print(text)
    if args.markdown:
        with open(args.markdown, "w") as f:
            f.write(text)
    if args.json:
        with open(args.json, "w") as f:
            json.dump({"machine": m, "servers": {s.name: s.version() for s in servers},
                       "results": results}, f, indent=1)


# ---- options ----

def find_bench():
    return find_program("conclave-bench")


def pick_servers(args):
    servers = []
    for spec in args.server:
        name, sep, path = spec.partition("=")
        if not sep or not os.access(path, os.X_OK):
            sys.exit(f"run.py: --server {spec}: NAME=PATH of a program is wanted")
        servers.append(Server(name, path))
    if servers:
        return servers
    conclave = find_conclave(args.conclave)
    if not conclave:
        sys.exit("run.py: no conclave found: give --conclave PREFIX (of make install)")
    servers.append(Server("Conclave", conclave))
    for path in args.etcd or [shutil.which("etcd")]:
        if not path or not os.access(path, os.X_OK):
            sys.exit("run.py: no etcd found: give --etcd PATH")
        server = Server("etcd", path)
        version = re.search(r"\d+\.\d+", server.version())
        server.name = "etcd " + (version.group(0) if version else "?")
        servers.append(server)
    return servers


def parse_args():
    p = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    p.add_argument("--conclave", metavar="PREFIX", help="prefix Conclave was installed to")
    p.add_argument("--etcd", metavar="PATH", action="append", help="etcd binary, may be repeated")
    p.add_argument("--server", metavar="NAME=PATH", action="append", default=[],
                   help="instead of the two above: any programs with etcd's flags; ratios are of the first")
    p.add_argument("--tls", action="store_true", help="TLS for clients and peers, certificates made by openssl")
    p.add_argument("--split-http", action="store_true",
                   help="gRPC and HTTP on ports of their own, with which etcd is faster over TLS")
    p.add_argument("--extra", metavar="FLAG", action="append", default=[], help="flag for every server")
    p.add_argument("--bench", default=find_bench(), help="path of conclave-bench")
    p.add_argument("--members", type=int, action="append", choices=(1, 3, 5), help="default 1 and 3")
    rounds.add_options(p)
    p.add_argument("--paired", action="store_true",
                   help="for two builds: cuts each round into alternating bursts, and prints changes with standard errors")
    p.add_argument("--settle", type=float, default=2, help="seconds before memory is read")
    p.add_argument("--keys", type=int, default=100000)
    p.add_argument("--value-size", type=int, default=256)
    p.add_argument("--random-values", action="store_true", help="that do not compress; else all are the same text")
    p.add_argument("--shuffle", action="store_true", help="write the keys in another order than their own")
    p.add_argument("--memory-gets", type=int, default=0,
                   help="random gets, after which memory is read again: what they touch of mapped files counts then")
    p.add_argument("--memory-puts", type=int, default=200000, help="puts before memory is read, 0: skip")
    p.add_argument("--count-keys", type=int, default=1000000, help="keys of the counted prefix, 0: skip")
    p.add_argument("--watchers", type=int, default=10000, help="of one key, 0: no watch workloads")
    p.add_argument("--watch-connections", type=int, default=100, help="that the watchers are spread over")
    p.add_argument("--watch-rate", type=float, default=4, help="open-loop puts per second of the watched key")
    p.add_argument("--rates", type=int, action="append", help="open-loop puts per second (default 2000)")
    p.add_argument("--only", action="extend", type=lambda text: text.split(","),
                   help="only these workloads (put, get, ..., count, watch-idle, watch-fanout), or rows such as put:100x10")
    p.add_argument("--no-h2load", action="store_true")
    p.add_argument("--quick", action="store_true", help="one short round: does everything work?")
    p.add_argument("--dir", help="where data directories go (default: a directory under /var/tmp)")
    p.add_argument("--json", metavar="FILE")
    p.add_argument("--markdown", metavar="FILE")
    args = p.parse_args()
    args.members = args.members or [1, 3]
    if args.rates is None:
        args.rates = [] if args.only else [2000]
    known = {"watch-idle", "watch-fanout", "watch-fanout:1x1", "watch-fanout:rate"}
    for _, workload, shapes in WORKLOADS + [GRANTS, COUNTS]:
        known |= {workload} | {f"{workload}:{c}x{s}" for c, s in shapes}
    for name in set(args.only or ()) - known:
        p.error(f"--only {name}: there are {', '.join(sorted(known))}")
    if args.quick:
        args.rounds, args.seconds, args.settle = 1, 1.0, 0.5
        args.keys, args.memory_puts, args.count_keys = 10000, 10000, min(args.count_keys, 50000)
        args.watchers = min(args.watchers, 1000)
    if not args.bench:
        sys.exit("run.py: conclave-bench is not built: make bench/conclave-bench, or --bench PATH")
    if not args.no_h2load and not shutil.which("h2load"):
        say("run.py: no h2load (package nghttp2-client): no cross-check")
        args.no_h2load = True
    return args


def main():
    args = parse_args()
    servers = pick_servers(args)
    if len({s.name for s in servers}) < max(len(servers), 2 * args.paired):
        sys.exit("run.py: the servers need different names, and --paired needs two")
    base = tempfile.mkdtemp(prefix="conclave-bench-", dir=args.dir or "/var/tmp")
    results = {str(m): {s.name: [] for s in servers} for m in args.members}
    try:
        certificates = Certificates(os.path.join(base, "tls")) if args.tls else None
        for members in args.members:
            for i in range(args.rounds):
                say(f"round {i + 1}, {members} member(s)")
                with contextlib.ExitStack() as stack:
                    clusters = [Cluster(server, members, os.path.join(base, f"data{k}"), QUOTA + args.extra, certificates,
                                        args.split_http) for k, server in enumerate(servers)]
                    for cluster in clusters:
                        stack.callback(cluster.stop)
                        cluster.start()
                    for name, rows in run_round(args, clusters, i).items():
                        results[str(members)][name].append(rows)
    finally:
        shutil.rmtree(base, ignore_errors=True)
    report(args, results, servers)


if __name__ == "__main__":
    main()
