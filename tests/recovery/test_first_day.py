"""What `conclave init` and `conclave join` do by default, and what they do when they are repeated. The daemons are real."""

import contextlib
import json
import os
import subprocess
import tempfile
from pathlib import Path

from tests.lib import expect, expect_in, options, until
from tests.lib.network import Network
from tests.recovery.managed_host import PREFIX, ManagedHost

# Adds what the commands ask about a unit when they are repeated. The file `fails` has a pattern of calls that fail.
SYSTEMCTL = """#!/bin/bash
cd "$CONCLAVE_ROOT"; unit=${*: -1}
[[ -e fails && $* == $(<fails) ]] && exit 1
case $* in
enable*) touch "$unit.enabled";;
show*UnitFileState*) [ ! -e "$unit.enabled" ] || echo enabled; exit;;
show*ActiveState*.timer) [ ! -e "$unit.enabled" ] || echo active; exit;;
esac
exec bin/units "$@"
"""


class Host(ManagedHost):
    def __init__(self, root, network):
        super().__init__(root, network.add_host(), {})
        (root / "bin/systemctl").rename(root / "bin/units")
        (root / "bin/systemctl").write_text(SYSTEMCTL)
        (root / "bin/systemctl").chmod(0o755)
        self.where = "--name", root.name, "--address", self.address

    def result(self, *words, typed="", status=0):
        (self.root / "typed").write_text(typed)
        return json.loads(self.execute("sh", "-c", '"$@" -w json <typed 2>progress', "sh", PREFIX / "bin/conclave", *words,
                                       status=status))

    def at_terminal(self, token, *words):
        """Pastes the token at the prompt, and returns what the terminal has shown."""
        (ours, theirs), shown = os.openpty(), b""
        with subprocess.Popen(["nsenter", f"--net=/run/netns/{self.namespace}", PREFIX / "bin/conclave", *words], cwd=self.root,
                              env=self.env, stdin=theirs, stdout=theirs, stderr=theirs) as command:
            while b"Paste the token" not in shown:
                shown += os.read(ours, 4096)
            os.write(ours, token.encode() + b"\n")
            expect(f"the status of {words}", command.wait(), 0)
        shown += os.read(ours, 4096)
        os.close(ours)
        os.close(theirs)
        return shown.decode()

    def anonymous_put(self):
        """As any local user can send it."""
        return self.execute("curl", "-sS", "-d", '{"key": "YQ=="}', "http://127.0.0.1:2379/v3/kv/put")

    def certificates(self):
        return [path.read_text() for path in sorted((self.root / "var/lib/conclave_trust").glob("*.pem"))]

    def token_ids(self):
        return sorted(token["id"] for token in self.result("token", "list")["tokens"])

    def openness(self):
        return self.result("doctor", "--sample=0", "--timeout=30s", status=None)["checks"]["open"]["status"]


@contextlib.contextmanager
def hosts(count):
    folder, network = Path(tempfile.mkdtemp()), Network()
    made = [Host(folder / f"n{i}", network) for i in range(1, count + 1)]
    try:
        yield made
    finally:
        for host in made:
            host.power_off()


@options(namespaces=True)
def test_cluster_is_closed_and_commands_can_be_repeated():
    with hosts(4) as (n1, n2, n3, app):
        made = n1.result("init", *n1.where)
        first, second = made["member_tokens"]
        expect("the result", (made["auth"], made["changed"], made["member_token"]), (True, True, first))
        expect_in("user name is empty", n1.anonymous_put())
        tokens = n1.token_ids()
        again = n1.result("init", "--no-auth")
        expect("the repetition", (again["auth"], again["changed"], "member_token" in again, n1.token_ids()),
               (True, False, False, tokens))

        expect_in("a token is required", n2.result("join", *n2.where, status=2)["error"])
        joins = (n2, n2.where, first), (app, ("--proxy", "--name", "app"), made["proxy_token"])
        for host, flags, token in joins:
            expect("the first join", host.result("join", *flags, typed=token + "\n")["changed"], True)
            certificates = host.certificates()
            expect("the second join", (host.result("join", *flags, typed=token)["changed"], host.certificates()),
                   (False, certificates))
            expect_in("user name is empty", host.anonymous_put())
        expect_in("used up", n3.result("join", *n3.where, typed=first, status=1)["error"])
        expect(f"whether the terminal shows {second}", second in n3.at_terminal(second, "join", *n3.where), False)

        n2.result("reset-password", typed="secret\n")
        app.ctl("--dial-timeout=60s", "--user", "root:secret", "put", "k", "v")
        expect("the doctor", n1.openness(), "ok")
        uses = {role: n1.result("token", "create", "--role", role)["uses"] for role in ("member", "standby", "proxy")}
        expect("the default uses", uses, {"member": 1, "standby": 1, "proxy": 0})
        for words in (("token", "revoke", made["proxy_token"]), ("cert", "lifetime", "30d")):
            expect(f"{words}, twice", [n1.result(*words)["changed"] for _ in range(2)], [True, False])
        n2.execute("systemctl", "stop", "conclave")
        until("root is told what to do", lambda: "only on a host whose member runs" in n2.execute(
            PREFIX / "bin/conclavectl", "member", "list", status=1), 60, 0.5)


@options(namespaces=True)
def test_open_cluster_stays_open():
    with hosts(1) as (n1,):
        expect("logins", [n1.result("init", *n1.where, *flags)["auth"] for flags in (["--no-auth"], [])], [False, False])
        expect_in("revision", n1.anonymous_put())
        expect("the doctor", n1.openness(), "warning")


@options(namespaces=True)
def test_interrupted_init_ends_closed():
    with hosts(1) as (n1,):
        config = n1.root / "etc/conclave/conclave.yml"
        for call in ("start conclave.service", "start conclave-trust.service"):
            (n1.root / "fails").write_text(call)
            n1.result("init", *n1.where, status=1)
        # As if the command had been killed between the logins and the end of the bootstrap.
        config.write_text(config.read_text().replace("initial-cluster-state: existing", "initial-cluster-state: new"))
        (n1.root / "fails").write_text("start conclave-proxy.service")
        n1.result("init", status=1)
        (n1.root / "fails").unlink()
        expect("the tokens", (len(n1.result("init")["member_tokens"]), len(n1.token_ids())), (2, 3))
        expect_in("user name is empty", n1.anonymous_put())
