"""The supervisor validates the settings, passes each daemon its part, and reloads them."""

import os
import signal

from tests.lib import expect, expect_in
from tests.lib.ports import free_port
from tests.supervisor.member import Member


def test_conf_of_each_daemon():
    with Member() as m:
        m.start("--name=m1", "--log-level=warn,raftd=debug,supervisor=info", "--heartbeat-interval=50",
                "--gateway-count=2")
        conf = {}
        for n in ("raftd", "stored", "gatewayd0", "gatewayd1"):
            with open(f"{m.fake}/{n}.conf") as f:
                conf[n] = dict(line.split("=", 1) for line in f.read().splitlines())
        for n, c in conf.items():
            expect(f"{n}: name", c["name"] == "m1")
            expect(f"{n}: run-dir", c["run-dir"].startswith(m.run))
            expect(f"{n}: log level", c["log-level"] == ("debug" if n == "raftd" else "warn"))
            expect(f"{n}: data-dir", c["data-dir"] == m.data)
            expect(f"{n}: gateway-count", c["gateway-count"] == "2")
        expect("heartbeat", conf["raftd"]["heartbeat-interval"] == "50")
        expect("initial-cluster", conf["raftd"]["initial-cluster"] == "m1=http://localhost:2380")
        expect("index", conf["gatewayd1"]["gateway-index"] == "1")
        expect("only its part", "initial-cluster" not in conf["gatewayd0"])
        generations = [c["generation"] for c in conf.values()]
        expect("generations are distinct", len(set(generations)) == 4)
        e = m.events()
        expect("gatewayd got the socket", f"gatewayd0 listens http://127.0.0.1:{m.port}" in e)
        expect("raftd got its own", f"raftd listens {m.peer_url}" in e)
        expect("stored got none", not any(x.startswith("stored listens") for x in e))


def test_auto_tls():
    with Member() as m:
        https = [f"--listen-{kind}-urls=https://127.0.0.1:{free_port()}" for kind in ("peer", "client")]
        m.start(*https, "--auto-tls", "--peer-auto-tls")
        for name, side, prefix in (("gatewayd0", "client", ""), ("raftd", "peer", "peer-")):
            with open(f"{m.fake}/{name}.conf") as f:
                conf = dict(line.split("=", 1) for line in f.read().splitlines())
            for what, mode in (("cert", 0o644), ("key", 0o600)):
                path = f"{m.data}/fixtures/{side}/{what}.pem"
                expect(f"{name}: {what}", conf[f"{prefix}{what}-file"] == path)
                expect(f"{path}: mode", os.stat(path).st_mode & 0o777 == mode)
        m.wait_log("serving client requests on 127.0.0.1")  # and not "insecure" ones


def test_invalid_tls():
    with Member() as m:
        junk = m.where + "/junk"
        with open(junk, "w") as f:
            f.write("junk")
        https = f"--listen-client-urls=https://127.0.0.1:{free_port()}"
        peer = f"--listen-peer-urls=https://127.0.0.1:{free_port()}"
        pair = ["--cert-file=" + junk, "--key-file=" + junk]
        for flags, text in (
                ([https], "TLS key/cert (--cert-file, --key-file) must be provided for client url"),
                ([https, "--cert-file=/none", "--key-file=/none"],
                 "TLS for clients: open /none: no such file or directory"),
                ([https] + pair, f"{junk}: tls: failed to find any PEM data in certificate input"),
                ([https, "--auto-tls", "--trusted-ca-file=" + junk],
                 f"TLS for clients: {junk}: there is no certificate in it"),
                ([https, "--auto-tls", "--client-crl-file=" + junk],
                 f"TLS for clients: {junk}: there is no revocation list in it"),
                ([https, "--auto-tls", "--self-signed-cert-validity=0"],
                 "selfSignedCertValidity is invalid,it should be greater than 0"),
                ([peer, "--peer-cert-file=/none", "--peer-key-file=/none"],
                 "TLS for peers: open /none: no such file or directory"),
                ([peer, "--peer-auto-tls", "--peer-client-cert-file=/none",
                  "--peer-client-key-file=/none"], "TLS for peers: open /none:")):
            mark = m.log_mark()
            m.launch(*flags)
            expect(f"{flags}: status 1", m.end() == 1)
            expect_in(text, m.log(mark))
        expect("no daemon was started", m.events() == [])
        m.start("--cert-file=/none", "--key-file=/none")  # not used by http:// URLs
        m.wait_log("Ignored key/cert files.")
        m.expect_not_logged("peer key/cert")


def test_invalid_auth_token():
    """Before anything starts: stored alone would come and go for ever."""
    with Member() as m:
        for value, text in (("token", "the kind of tokens is simple, or jwt"),
                            ("jwt,priv-key=nofile,sign-method=RS256", "cannot read the JWT key file that priv-key names"),
                            ("jwt,pub-key=nofile,sign-method=RS256", "cannot read the JWT key nofile")):
            m.launch("--auth-token=" + value)
            expect("status 1", m.end() == 1)
            expect("it says why", text in m.log())
        expect("no daemon was started", m.events() == [])


def test_bootstrap_is_checked_once():
    with Member() as m:
        m.launch("--initial-cluster=other=http://localhost:2380")
        expect("status 1", m.end() == 1)
        expect("etcd's words", 'couldn\'t find local name "default" in the initial cluster' in m.log())
        os.makedirs(m.data + "/member/wal", exist_ok=True)
        open(m.data + "/member/wal/x.wal", "w").close()
        m.start("--initial-cluster=other=http://localhost:2380")


def test_reload():
    with Member() as m:
        config = m.where + "/conf.yml"

        def write(level, heartbeat):
            with open(config, "w") as f:
                f.write(f"log-level: {level}\nheartbeat-interval: {heartbeat}\n")

        write("info", 100)
        m.start(f"--config-file={config}")
        write("warn,supervisor=info", 120)
        m.proc.send_signal(signal.SIGHUP)
        for n in ("raftd", "stored", "gatewayd0"):
            m.wait_event(f"^{n} level warn generation True")
        m.wait_log("need a restart: heartbeat-interval")
        with open(config, "w") as f:
            f.write("log-levle: info\n")
        m.proc.send_signal(signal.SIGHUP)
        m.wait_log("reload refused")
        m.wait_log(f'{config}:1:1: unknown key "log-levle"')
