"""JSON stays off in a cluster that comes from etcd 3.4 with a configuration file, wherever its data goes."""

import concurrent.futures
import json
import pathlib
import shutil

from tests.cluster.shared.adoption import adopt
from tests.cluster.shared.console_client import Page
from tests.cluster.shared.snapshots import ctl, restore
from tests.cluster.shared.v2 import NOBODY
from tests.compat.stored import unpack
from tests.lib import Cluster, Target, expect, expect_in, options, until
from tests.lib.ports import free_port

QUICK = ["--heartbeat-interval=30", "--election-timeout=300"]
RANGE = '{"key": "aw==", "serializable": true}'
OFF, ON = [404, 404], [200, 200]


def etcd():
    return Cluster(1, QUICK, target=Target("etcd"))


def start_etcd_with_file(cluster, more=""):
    """Returns the member, and what a migration has to keep: OFF for etcd 3.4, and ON for later releases."""
    member, file = cluster.members[0], pathlib.Path(cluster.dir, "etcd.yml")
    file.write_text(f"name: n1\ndata-dir: {member.data_dir}\ninitial-cluster: n1={member.peer_url}\n"
                    f"listen-client-urls: {member.client_url}\nadvertise-client-urls: {member.client_url}\n"
                    f"listen-peer-urls: {member.peer_url}\ninitial-advertise-peer-urls: {member.peer_url}\n"
                    f"heartbeat-interval: 30\nelection-timeout: 300\n{more}")
    member.args = lambda: [member.target.program, f"--config-file={file}", *member.flags]
    member.start()
    until("etcd serves", lambda: "not_decided" not in member.http("/version")[1])
    with cluster.client() as client:
        client.put("k", "secret")
    return member, OFF if member.http("/v3/kv/range", RANGE)[0] == 404 else ON


def restart(member, *flags):
    member.stop()
    member.cluster.target = member.target = Target.from_environment()
    member.flags = list(flags)
    member.start()


def page_of(member):
    return {"Origin": member.client_url, "Content-Type": "application/json"}


def routes(member):
    return [member.http(f"{top}/v3/kv/range", RANGE, headers=page_of(member))[0] for top in ("", "/console")]


def start_under_requests(member, expected):
    """Starts it while clients read and write over JSON, none of which may succeed if that is off."""
    is_over = False

    def ask(path, body):
        seen = set()
        while not is_over:
            seen.add(member.http(path, body, headers=page_of(member))[0])
        return seen

    with concurrent.futures.ThreadPoolExecutor() as pool:
        asked = [pool.submit(ask, *request) for request in (("/v3/kv/range", RANGE), ("/console/v3/kv/put", '{"key": "eA=="}'))]
        try:
            member.start()
            until(f"{member} responds with {expected}", lambda: routes(member) == expected)
        finally:
            is_over = True
    if expected == OFF:
        expect(f"whether {member} served JSON", [200 in future.result() for future in asked], [False, False])
        with member.client() as client:
            expect("the key that was sent over JSON", client.get("x")[0], None)


def expect_after_restore(member, expected):
    ctl(member, "snapshot", "save", f"{member.dir}/backup.db")
    with Cluster(1, QUICK) as restored:
        restore(restored, f"{member.dir}/backup.db")
        expect("JSON after a restore", routes(restored.start().members[0]), expected)


@options(cases=["without-v2", "with-v2"], not_on_etcd="it only opens its own")
def test_mark_travels_with_the_data(case):
    with etcd() as cluster:
        first, expected = start_etcd_with_file(cluster, "enable-v2: true\n" * (case == "with-v2"))
        if case == "with-v2":
            NOBODY.must(first, "PUT", "keys/old", "1")
        restart(first)
        expect("JSON after the migration", routes(first), expected)
        first.wait_log_exactly("set enable-grpc-gateway to true", int(expected == OFF))
        for line in ("conclave_gateway_json_off_by_default 1", 'setting_info{name="enable-grpc-gateway",value="false"} 1',
                     'setting_info{name="console",value="off"} 1'):
            expect(f"{line}, for `conclave join`", line in first.http("/metrics")[1], expected == OFF)
        expect_after_restore(first, expected)
        expect("JSON at a proxy", cluster.add_proxy().http("/v3/kv/range", RANGE)[0], expected[0])

        for flags, wanted in ((["--enable-grpc-gateway=true"], ON), (["--console=on"], [expected[0], 200]), ([], expected)):
            restart(first, *flags)
            expect(f"JSON with {flags}", routes(first), wanted)

        for _ in range(2):
            added = cluster.add_member()
            start_under_requests(added, expected)
        added.crash()
        start_under_requests(added, expected)
        added.stop()
        shutil.rmtree(f"{added.data_dir}/member/db")
        start_under_requests(added, expected)
        first.id = first.status().header.member_id
        cluster.remove_member(first)
        expect_after_restore(added, expected)


def console_of(proxy):
    """Whether it serves a read, one that claims an explicit setting, a write and a watch."""
    page, claim = Page(proxy.address), {f"{prefix}X-Conclave-Console": "explicit" for prefix in ("", "Grpc-Metadata-")}
    responses = [page.call("/kv/range", {"key": "aw=="}), page.call("/kv/range", {"key": "aw=="}, headers=claim),
                 page.call("/kv/put", {"key": "eA=="})]
    for response in responses:
        if response.status != 200:
            expect_in("set console to on", response.body.decode())
    return [*(r.status == 200 for r in responses),
            "result" in page.first_message("/console/v3/watch", {"create_request": {"key": "aw=="}})]


@options(cases=["by-default", "by-setting", "new-cluster"], not_on_etcd="it only opens its own")
def test_console_of_a_proxy_stays_closed(case):
    closed = ["--enable-grpc-gateway=false", "--console=off"]
    with Cluster(1, QUICK) if case == "new-cluster" else etcd() as cluster:
        member, expected = start_etcd_with_file(cluster) if case == "by-default" else (cluster.start().members[0], OFF)
        restart(member, *closed * (case != "by-default"))
        plain, explicit = cluster.add_proxy(), cluster.add_proxy(["--console=on"])
        expect("a proxy's console", console_of(plain), [expected == ON or case == "new-cluster"] * 4)
        expect("one that is set to on", console_of(explicit), [True] * 4)
        with plain.client() as client:
            client.put("k", "over gRPC")
        if case == "by-default":
            for flag in "--console=on", "--enable-grpc-gateway=true":
                restart(member, flag)
                plain.wait_healthy()
                expect(f"a proxy's console with {flag} at the member", console_of(plain), [True] * 4)


@options(cases=["migrated", "new-cluster"], not_on_etcd="it only opens its own")
def test_proxy_before_a_port_for_grpc(case):
    split = f"--listen-client-http-urls=http://127.0.0.1:{free_port()}"
    with Cluster(1, QUICK) if case == "new-cluster" else etcd() as cluster:
        member = cluster.start().members[0]
        for setting, expected in ("false", 404 if case == "migrated" else 200), ("true", 200):
            member.stop()
            cluster.target = member.target = Target.from_environment()
            member.flags = [split, f"--enable-grpc-gateway={setting}", "--console=off"]
            member.start()
            inner = cluster.add_proxy(way=["--proxy-endpoints", member.client_url])
            outer = cluster.add_proxy(way=["--proxy-endpoints", inner.client_url])
            for proxy in outer, inner:
                with proxy.client() as client:
                    client.put("k", "over gRPC")
                expect(f"JSON at {proxy} with enable-grpc-gateway={setting}", proxy.http("/v3/kv/range", RANGE)[0], expected)
                expect("the status of a GET that claims to be a proxy's", proxy.http("/v3/kv/range", headers={"x-conclave-proxy": "a"})[0],
                       501 if expected == 200 else 404)
                proxy.stop()


@options(not_on_etcd="it only opens its own")
def test_adoption_leaves_the_mark_in_force():
    with etcd() as cluster:
        member, _ = start_etcd_with_file(cluster)
        restart(member)
        result = adopt(member, "--dry-run")
        expect(f"the status of {result}", result.returncode, 0)
        expect(f"settings that would override the mark in {result}",
               [name in result.stdout + result.stderr for name in ("enable-grpc-gateway:", "console:")], [False, False])


@options(not_on_etcd="it only opens its own")
def test_json_stays_on_after_flags():
    with etcd() as cluster:
        member = cluster.start().members[0]
        restart(member)
        expect("JSON", routes(member), ON)
        expect_after_restore(member, ON)
        start_under_requests(cluster.add_member(), ON)


@options(not_on_etcd="it only opens its own")
def test_json_stays_on_after_a_migration_by_0_3_0():
    """The directory is that of an etcd 3.4 with a configuration file."""
    with Cluster(1, QUICK) as cluster:
        unpack("0.3.0-migrated", "from-file", cluster.members[0])
        expect("JSON", routes(cluster.start().members[0]), ON)


@options(not_on_etcd="it only opens its own")
def test_v2_wait_skips_no_event_that_the_migration_has_dropped():
    """The store has no key, so it has not begun, and the mark takes a place in its history."""
    with etcd() as cluster:
        member, _ = start_etcd_with_file(cluster, "enable-v2: true\n")
        first = json.loads(member.http("/v2/keys/queue?value=first", "")[1])["node"]["modifiedIndex"]
        for _ in range(1000):
            NOBODY.must(member, "PUT", "keys/queue/key", "v")
        NOBODY.must(member, "DELETE", "keys/queue?recursive=true")
        restart(member)
        expect_in('"errorCode":401', member.http(f"/v2/keys/queue?wait=true&recursive=true&waitIndex={first}")[1])


@options(cases=["client-cert-auth", "experimental-peer-skip-client-san-verification"], not_on_etcd="it only opens its own")
def test_key_that_etcd_has_ignored_is_refused(key):
    with etcd() as cluster:
        member, _ = start_etcd_with_file(cluster, f"{key}: true\n")
        result = adopt(member, "--dry-run")
        expect_in(f"etcd ignores {key} at the top level", result.stdout + result.stderr)
        member.stop()
        member.target = Target.from_environment()
        member.launch()
        status, member.proc = member.proc.wait(60), None
        expect("the exit status", status, 1)
        expect_in(f"etcd ignores {key} at the top level", member.log())
        file = pathlib.Path(cluster.dir, "etcd.yml")
        file.write_text(file.read_text().replace(f"{key}: true", f"{key}: false"))
        restart(member)


@options(cases=["moved", "copied", "other", "unreadable"], not_on_etcd="it only opens its own")
def test_data_dir_beside_the_file(case):
    with etcd() as cluster:
        member, _ = start_etcd_with_file(cluster)
        member.stop()
        (shutil.move if case == "moved" else shutil.copytree)(member.data_dir, f"{member.dir}/new")
        flags = [f"--data-dir={member.dir}/new", f"--runtime-dir={member.dir}"]
        if case in ("moved", "copied"):
            restart(member, *flags)
            with member.client() as client:
                expect("whether etcd's key is there", client.get("k")[0] is not None)
            return
        member.start()
        with member.client() as client:
            client.put("k", "newer")
        member.stop()
        if case == "unreadable":
            pathlib.Path(member.data_dir, "member/snap/db").write_bytes(b"corrupt")
        member.target, member.flags = Target.from_environment(), flags
        member.launch()
        status, member.proc = member.proc.wait(60), None
        expect("the exit status", status, 1)
        expect_in("would override it: --data-dir.", member.log())
