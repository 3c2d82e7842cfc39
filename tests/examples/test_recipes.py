"""The guarantee of each recipe, through a proxy, while the cluster's leader and a process of the recipe are killed."""

import contextlib
import fcntl
import http.client
import json
import os
import re
import runpy
import signal
import sys
import types
import urllib.parse
import urllib.request

from tests.examples.support import EXAMPLES, SPAWN_PAUSE_S, Site, is_alive, kill, until
from tests.lib import expect, options
from tests.lib.ports import free_port

HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def fetch(url, method="GET", **form):
    """The body, or None after any error."""
    data = urllib.parse.urlencode(form).encode() if form else None
    with contextlib.suppress(OSError, http.client.HTTPException), \
            HTTP.open(urllib.request.Request(url, data, method=method), timeout=30) as response:
        return response.read().decode()
    return None


def test_leader_election():
    with Site() as site:
        site.start_cluster_and_proxy()
        site.enable_logins("/election/")
        program = EXAMPLES / "leader-election.py"
        candidates = {name: site.start(program, name) for name in ("a", "b", "c")}

        def next_leader():
            """The term and the name of a remaining candidate that has run the task."""
            def last_run():
                kv = site.keys("/election/").get("last-run")
                return kv and kv.value.decode().split()[1] in candidates and kv.value.decode().split()
            return until("a candidate leads", last_run)

        first_term, name = next_leader()
        site.kill_leader()
        candidates.pop(name).kill()
        paused = candidates.pop(next_leader()[1])
        paused.signal_all(signal.SIGSTOP)
        last = candidates[next_leader()[1]]
        paused.signal_all(signal.SIGCONT)

        # A pause rarely falls between a leader's read and its write, so that write is made from here.
        os.environ.update(site.environment)
        sys.modules["connection"] = types.SimpleNamespace(**runpy.run_path(str(EXAMPLES / "connection.py")))
        recipe = runpy.run_path(str(program))
        etcd = recipe["connect"]()

        def run_stale_task():
            with contextlib.suppress(*recipe["ERRORS"]):
                recipe["run_task"](etcd, name, int(first_term))
                return True
            return False
        until("the first leader's write gets a response", run_stale_task)

        last.process.terminate()
        expect("the status after SIGTERM", last.status(), 0)
        candidates = {name: p for name, p in zip("abc", site.programs) if p is paused}
        next_leader()
        leader, runs = None, set()
        for key, kv in site.history():
            if key == "/election/leader":
                expect("a leader is replaced only after its key is gone", leader is None or kv is None, True)
                leader = kv and f"{kv.create_revision} {kv.value.decode()}"
            elif key == "/election/last-run":
                expect("who ran the task", kv.value.decode(), leader)
                runs.add(leader)
        expect(f"four terms or more in {runs}", len(runs) >= 4, True)


def test_fenced_lock():
    with Site() as site:
        site.start_cluster_and_proxy()
        site.enable_logins("/locks/")
        storage = site.dir / "storage"
        workers = [site.start(EXAMPLES / "fenced-lock.sh", storage) for _ in range(3)]

        def written():
            return (storage / "history").read_text().split()

        def pause_between_read_and_write():
            with (storage / "mutex").open("a") as mutex:
                fcntl.flock(mutex, fcntl.LOCK_EX)
                tokens = (storage / "token").read_text().split()
                for worker in workers:
                    if tokens.count(tokens[-1]) == 1 and f"token {tokens[-1]}: read" in worker.output():
                        worker.pause()  # before it can take the mutex
                        return worker, tokens[-1]
            return None

        until("an increment", lambda: any("wrote" in worker.output() for worker in workers))
        site.kill_leader()
        paused, token = until("a holder is paused", pause_between_read_and_write)
        count = len(written())
        workers.remove(paused)
        workers[0].kill()
        until("another worker gets the lock", lambda: len(written()) > count)
        paused.signal_all(signal.SIGCONT)
        paused.wait_for(f"token {token}: refused")
        paused.wait_for("wrote", paused.output().count("wrote") + 1)
        values = written()
        expect("the values of the counter", values, [str(n + 1) for n in range(len(values))])


def test_lock_is_not_given_to_an_expired_waiter():
    """It would get a token as high as the real holder's."""
    with Site() as site:
        site.plan(1).cluster.start()
        holder = site.start("conclavectl", "lock", "--ttl=600", "l")
        holder.wait_for("l/")
        held = set(site.keys("l/"))
        waiter = site.start("conclavectl", "lock", "--ttl=600", "l", "--", "echo", "acquired")
        site.ctl("lease", "revoke", until("the waiter is queued", lambda: set(site.keys("l/")) - held).pop())
        holder.process.terminate()
        expect("the waiter", (waiter.status(), waiter.output()), (1, "Error: session expired\n"))


@options(seeds=[1], long_seeds=range(1, 6))
def test_work_queue(seed):
    with Site() as site:
        site.start_cluster_and_proxy()
        site.enable_logins("/queue/")
        program, endpoint = EXAMPLES / "work-queue.py", site.lossy_endpoint(0.04, seed)
        jobs = [f"job{n * 7 % 12}" for n in range(12)]  # not in the order of their keys
        (site.dir / f"hold-{jobs[3]}").touch()
        work = ["work", "sh", "-c", 'while [ -e "hold-$0" ]; do sleep 0.1; done; echo "did $0"']
        expect("a mistyped command", site.run(program, "work", "ech0"), (1, "ech0: command not found\n"))
        workers = [site.start(program, *work, ETCDCTL_ENDPOINTS=endpoint) for _ in range(2)]
        producer = site.start(program, "add", *jobs, ETCDCTL_ENDPOINTS=endpoint)
        victim = until("a worker runs the held job", lambda: next((w for w in workers if f"running {jobs[3]}\n" in w.output()), None))
        site.kill_leader()
        victim.kill()
        (site.dir / f"hold-{jobs[3]}").unlink()
        expect("the producer's status", producer.status(), 0)
        expect("a repeated producer's status", site.start(program, "add", *jobs).status(), 0)
        until("only results are left", lambda: set(site.keys("/queue/")) == {f"results/{job}" for job in jobs})

        history = site.history()

        def puts(kind):
            return [(key.split("/")[-1], kv.value.decode()) for key, kv in history if kv and key.startswith(f"/queue/{kind}/")]
        expect("the jobs that were added", [job for job, _ in puts("jobs")], jobs)
        expect("the order of first claims", list(dict.fromkeys(job for job, _ in puts("claims"))), jobs)
        expect("the results", sorted(puts("results")), sorted((job, f"0 did {job}\n") for job in jobs))


def test_service_discovery():
    with Site() as site:
        site.start_cluster_and_proxy()
        site.enable_logins("/services/")
        program = EXAMPLES / "service-discovery.sh"
        ports = [free_port() for _ in range(3)]
        servers = [site.start(program, "serve", port) for port in ports]

        def wait_listed(*wanted):
            addresses = "".join(sorted(f"127.0.0.1:{port}\n" for port in wanted))
            until(f"the list is {wanted}", lambda: site.run(program, "list") == (0, addresses), pause_s=SPAWN_PAUSE_S)

        wait_listed(*ports)
        expect("each listed instance responds", all(fetch(f"http://127.0.0.1:{port}/") for port in ports), True)
        crashing, orphaned, hanging = (server.child("python3") for server in servers)
        site.kill_leader()
        os.kill(crashing, signal.SIGKILL)
        servers[1].process.kill()
        os.kill(hanging, signal.SIGSTOP)
        wait_listed()
        expect("the crashed instance's status", servers[0].status(), 128 + signal.SIGKILL)
        until("the server without its registration is gone", lambda: not is_alive(orphaned))
        os.kill(hanging, signal.SIGCONT)
        wait_listed(ports[2])


def test_barrier():
    with Site() as site:
        site.start_cluster_and_proxy()
        site.enable_logins("/barriers/")

        def arrive(name):
            return site.start(EXAMPLES / "barrier.sh", "b", 3, name)

        alice, bob = arrive("alice"), arrive("bob")
        alice.wait_for("2 of 3")
        site.kill_leader()
        bob.kill()
        until("bob stops counting", lambda: set(site.keys("/barriers/b/")) == {"waiting/alice"})
        carol, alice_again = arrive("carol"), arrive("alice")
        carol.wait_for("2 of 3")
        alice_again.wait_for("registered")
        waiting = [alice, alice_again, carol]
        expect("everybody waits", [p.is_running() for p in waiting], [True] * 3)
        expect("the barrier is open", "open" in site.keys("/barriers/b/"), False)

        # This one loses its watch, and the revisions that it would resume at.
        alice.signal_all(signal.SIGSTOP)
        site.proxy.kill_and_recover("supervisor")
        expect("the statuses", [p.status() for p in (arrive("bob"), alice_again, carol)], [0] * 3)
        site.compact()
        alice.signal_all(signal.SIGCONT)
        expect("the statuses of latecomers", [p.status() for p in (alice, arrive("dave"))], [0] * 2)


def test_node_monitor():
    with Site() as site:
        site.start_cluster_and_proxy()
        program = EXAMPLES / "node-monitor.sh"
        monitor = site.start(program, "watch")
        nodes = {name: site.start(program, "report", name) for name in ("a", "b")}

        def wait_shown(**states):
            until(f"the monitor shows {states}", lambda: dict(re.findall(r"^(\w+) (up|down)$", monitor.output(), re.M)) == states)

        wait_shown(a="up", b="up")
        site.kill_leader()
        nodes["a"].kill()
        wait_shown(a="down", b="up")
        monitor.kill()
        monitor = site.start(program, "watch")
        wait_shown(a="down", b="up")

        kill(site.proxy)
        monitor.wait_for("Failed to connect")
        before = len(monitor.output())
        monitor.wait_for("Failed to connect", monitor.output().count("Failed to connect") + 1)
        expect("changes during the outage", re.findall(r" (up|down)$", monitor.output()[before:], re.M), [])
        site.proxy.start()
        site.start(program, "report", "a")
        wait_shown(a="up", b="up")


def test_config_push():
    with Site() as site:
        site.start_cluster_and_proxy()
        url, path, applied = f"{site.proxy.client_url}/v2/keys/config/app", site.dir / "app.conf", site.dir / "applied"
        applied.touch()

        def text(version):
            return f'{version} "ä" \\n & $(x) %41\n' * 500 + "\n"

        def publish(version):
            """Conditional, so that an attempt that is applied late cannot undo a later version."""
            def attempt():
                fetch(url, "PUT", value=text(version), **({"prevValue": text(version - 1)} if version > 1 else {"prevExist": "false"}))
                body = fetch(url + "?quorum=true")
                return body and json.loads(body)["node"]["value"] == text(version)
            until(f"version {version} is published", attempt)

        def versions():
            return [int(line.split()[0]) for line in applied.read_text().splitlines()]

        def wait_applied(version):
            def is_applied():
                if path.exists():
                    content = path.read_text()
                    expect("the file is one whole version", content == text(content.split(" ")[0]), True)
                return versions()[-1:] == [version]
            until(f"version {version} is applied", is_applied)

        def start():
            return site.start(EXAMPLES / "config-push.sh", path, "sh", "-c", "test ! -e broken && head -n 1 app.conf >>applied")

        until("the key is a directory", lambda: fetch(url + "/mistake", "PUT", value="x"))
        agent = start()
        agent.wait_for('"dir":true')
        expect("a file is made of a directory", path.exists(), False)
        until("the directory is gone", lambda: fetch(url + "?recursive=true", "DELETE") or
              "/config/app" not in (fetch(url.removesuffix("/app") + "?quorum=true") or url))
        publish(1)
        wait_applied(1)
        path.chmod(0o600)
        for version in range(2, 12):
            publish(version)
            if version == 5:
                site.kill_leader()
        wait_applied(11)
        (site.dir / "broken").touch()
        publish(12)
        agent.wait_for("the reload command failed")
        agent.kill()  # the file is new, and the application has not loaded it
        agent = start()
        agent.wait_for("the reload command failed")
        (site.dir / "broken").unlink()
        wait_applied(12)
        site.proxy.kill_and_recover("supervisor")
        publish(13)
        wait_applied(13)
        expect("the order of the versions", versions(), sorted(versions()))
        expect("the mode of the file", path.stat().st_mode & 0o777, 0o600)


def test_v2_recipes_report_a_server_without_v2():
    with Site() as site:
        site.plan(1, ["--enable-v2=false"]).cluster.start()
        for command in ("config-push.sh", "app.conf", "true"), ("node-monitor.sh", "watch"):
            site.start(EXAMPLES / command[0], *command[1:]).wait_for("cannot read")


def test_v2_recipes_log_in():
    with Site() as site:
        site.plan(1).cluster.start()
        site.enable_v2_logins()
        site.start(EXAMPLES / "node-monitor.sh", "report", "a")
        site.start(EXAMPLES / "node-monitor.sh", "watch").wait_for("a up")
        site.start("curl", "--user", site.root, "-XPUT", "-d", "value=published", site.environment["ETCDCTL_ENDPOINTS"] + "/v2/keys/config/app")
        site.start(EXAMPLES / "config-push.sh", "app.conf", "cat", "app.conf").wait_for("published")
        site.start(EXAMPLES / "config-push.sh", "other.conf", "true", ETCDCTL_USER="root:wrong").wait_for("cannot read")


def test_load_balancer():
    with Site() as site:
        site.start_cluster_and_proxy()
        site.enable_logins("/services/")
        port, ports = free_port(), {name: free_port() for name in "abc"}

        def instance(name):
            """With a long TTL, so that its key outlives it."""
            (site.dir / name).mkdir()
            (site.dir / name / "index.html").write_text(name)
            program = site.start("conclavectl", "register", f"/services/web/{name}", f"127.0.0.1:{ports[name]}", "--ttl=600", "--",
                                 "python3", "-m", "http.server", "--bind=127.0.0.1", f"--directory={name}", ports[name])
            until(f"{name} serves", lambda: fetch(f"http://127.0.0.1:{ports[name]}/"))
            program.wait_for("registered")
            return program

        def wait_known(names):
            balancer.wait_for(" ".join(["instances:", *(f"127.0.0.1:{ports[name]}" for name in names)]) + "\n")

        def responders():
            return "".join(sorted(fetch(f"http://127.0.0.1:{port}/") or "!" for _ in range(6)))

        balancer = site.start(EXAMPLES / "load-balancer.py", port)
        a, b = instance("a"), instance("b")
        wait_known("ab")
        site.kill_leader()
        expect("the responders", responders(), "aaabbb")
        balancer.kill()
        balancer = site.start(EXAMPLES / "load-balancer.py", port)
        wait_known("ab")
        server = a.child("python3")
        a.kill()
        until("a is dead", lambda: not is_alive(server))
        expect("the responders while a dead instance is listed", responders(), "bbbbbb")

        kill(site.proxy)
        balancer.wait_for("retrying")
        expect("the responders during an outage", responders(), "bbbbbb")
        balancer.signal_all(signal.SIGSTOP)
        site.proxy.start()
        instance("c")
        site.compact()
        balancer.signal_all(signal.SIGCONT)
        wait_known("abc")
        b.process.terminate()
        wait_known("ac")
        expect("the responders at the end", responders(), "cccccc")
