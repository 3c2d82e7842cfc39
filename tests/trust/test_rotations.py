"""The chain on the trust port, and what the commands say of a member that misses a rotation, with given API responses."""

import json
import shutil
import subprocess

from tests.lib import expect, expect_in
from tests.trust.estate import PATIENCE_S, PINNED_NAME, Estate, insist, needs_driver, until
from tests.trust.scenes import prepare
from tests.trust.stand_ins import serves

REFUSAL = "so it would go on accepting the earlier CA"
STAYS = "have not been reached: n3. A member that misses the end of the rotation keeps its open peer connections"


def pages_of(e, number):
    """n1 leads, and hears all."""
    members = [{"id": str(i), "name": host.name, "connected": True, "peer_urls": [host.peer_url],
                "client_urls": [f"https://{host.address}:{e.client_port}"]} for i, host in enumerate(e.hosts, 1)]
    return {"/conclave/view": json.dumps({"id": str(number), "leader": "1", "members": members}),
            "/metrics": f'\netcd_server_id{{server_id="{number}"}} 1\netcd_server_has_leader 1\n'
                        f'etcd_server_is_leader {int(number == 1)}\n'}


def behind(host):
    return [holder["name"] for holder in host.ask("overview")["authority"]["behind"]]


@needs_driver
def test_member_that_misses_a_whole_rotation_is_named_by_finish_and_status():
    with Estate() as e:
        n1, n2, n3 = e.three()
        e.isolate(n3)
        n1.conclave("ca", "rotate", "--timeout=5s")
        until("only n3 is behind", lambda: behind(n1) == ["n3"])
        asked = n1.conclave("ca", "rotate", "--finish", "--timeout=1s", status=1)
        expect(f"what {asked!r} says of n3", (STAYS in asked, "no access" in asked), (True, False))
        expect_in(REFUSAL, n1.conclave("ca", "rotate", "--finish", "--yes", "--timeout=1s", status=1))
        for run in ("first", "second"):
            said = n1.conclave("ca", "rotate", "--finish", "--yes", "--ignore-absent", "--timeout=3s")
            expect(f"the {run} result, {said!r}", (STAYS in said, "no earlier one" in said), (True, False))
        until("n1 and n2 have dropped the CA", lambda: n1.authorities() == n2.authorities() == 1)
        prepare(n1)
        with serves(n1, pages_of(e, 1), is_admin=True), serves(n1, pages_of(e, 1)), serves(n2, pages_of(e, 2)), \
                serves(n3, pages_of(e, 3)):
            said = n1.conclave("status", f"--timeout={PATIENCE_S}s", status=None)
            for phrase in ("degraded", "n3: it or this host has missed a rotation", "n3: its trust port cannot be reached"):
                expect(f"whether {said!r} has {phrase!r}", phrase in said, True)
            reports = []

            def names_the_rotation():
                reports.append(" ".join(n1.conclave("doctor", "--sample=0", status=None).split()))
                return "missed a rotation of the CA. Open the trust port" in reports[-1]

            until("the doctor names the missed rotation", names_the_rotation)
            expect("reports that blame the CA file", [report for report in reports if "CA file" in report], [])
        e.heal()
        until("the end is reported", lambda: "no earlier one is trusted" in n1.conclave("ca", "rotate", "--finish"))


@needs_driver
def test_member_that_misses_only_the_end_of_a_rotation_is_named():
    with Estate() as e:
        n1, _, n3 = e.three()
        e.client("kube")
        n1.conclave("ca", "rotate", f"--timeout={PATIENCE_S}s")
        until("only the client is behind", lambda: behind(n1) == ["kube"])
        e.isolate(n3)
        n3.stop()  # With its new certificate, it could return to Raft behind a blocked port.
        expect_in(REFUSAL, n1.conclave("ca", "rotate", "--finish", "--yes", "--timeout=1s", status=1))
        result = json.loads(n1.conclave("ca", "rotate", "--finish", "--yes", "--ignore-absent", "-w", "json"))
        expect("the result", (result["rotating"], result.get("unreached")), (False, ["n3"]))


@needs_driver
def test_only_a_caller_that_pins_the_key_gets_no_chain():
    def count_sent(name):
        return subprocess.run(["openssl", "s_client", "-showcerts", "-connect", f"{n1.address}:{e.port}", "-servername", name,
                               "-cert", n1.files[1], "-key", n1.files[2]], stdin=subprocess.DEVNULL, capture_output=True,
                              text=True, timeout=PATIENCE_S, check=False).stdout.count("BEGIN CERTIFICATE")

    with Estate() as e:
        n1 = e.first
        n1.ask("rotate")
        expect("certificates sent", [count_sent(name) for name in ("n1", PINNED_NAME, "n1")], [2, 1, 2])


def rotate_concurrently(e):
    """Makes two successors of one CA. The only member runs with the loser, and the winner's registry is returned."""
    n1, outcomes = e.first, {}
    e.join("absent", "proxy").stop()  # It keeps the rotation from ending.
    e.token()  # This saves the record of its certificate.
    n1.stop()
    before, earlier = shutil.copytree(n1.dir, n1.root / "before"), set(n1.registry()["authorities"])

    def start_from(folder):
        shutil.rmtree(n1.dir)
        shutil.copytree(folder, n1.dir)
        n1.start()

    for _ in range(2):
        start_from(before)
        n1.ask("rotate")
        n1.stop()
        authority, = set(n1.registry()["authorities"]) - earlier
        outcomes[authority] = shutil.copytree(n1.dir, n1.root / authority)
    since = n1.log_mark()
    start_from(outcomes[min(outcomes)])
    n1.wait_log("certificate is valid until", since, timeout_s=PATIENCE_S)  # Its first round of periodic work has saved.
    return (outcomes[max(outcomes)] / "authority/registry.json").read_text()


def merge_at_next_save(host, registry):
    with host.locked():
        (host.dir / "authority/received.json").write_text(registry)


@needs_driver
def test_token_names_the_ca_that_wins_while_it_is_made():
    with Estate() as e:
        merge_at_next_save(e.first, rotate_concurrently(e))
        valid = len(e.first.registry()["tokens"])
        token = e.token("proxy")
        expect("the valid tokens", len(e.first.ask("token-list")["tokens"]), valid + 1)
        expect("the trusted CAs", e.first.authorities(), 3)
        insist(lambda: e.first.ask("rotate", finish=True))
        e.join("app", "proxy", token).reaches(e.first)


@needs_driver
def test_token_works_after_its_ca_has_lost():
    with Estate() as e:
        winner, token = rotate_concurrently(e), e.token("proxy")
        merge_at_next_save(e.first, winner)
        later = e.token("proxy")
        expect("the trusted CAs", e.first.authorities(), 3)
        for name, each in ("of-the-loser", token), ("of-the-winner", later):
            e.join(name, "proxy", each).reaches(e.first)


@needs_driver
def test_loser_does_not_certify_a_winner_that_is_exposed():
    with Estate() as e:
        theirs, own = json.loads(rotate_concurrently(e)), set(e.first.registry()["authorities"])
        (winner,), (loser,) = set(theirs["authorities"]) - own, own - set(theirs["authorities"])
        theirs["authorities"][winner]["excludes"] -= 1
        merge_at_next_save(e.first, json.dumps(theirs))
        e.token("proxy")
        registry = e.first.registry()
        expect("the registries are merged", winner in registry["authorities"])
        expect("the loser has signed no link to the winner", f"{winner}:{loser}" not in registry.get("links", {}))
