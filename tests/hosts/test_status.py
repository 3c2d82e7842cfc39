"""`conclave status`, `doctor` and `reset-password`, the admin socket, the audit log, and the backup and registration
units on a managed cluster."""

import json
import re
import time

from tests.hosts import base_system, machines
from tests.hosts.admin import CONFIG, PATIENT
from tests.hosts.machines import Host, at_once, eventually
from tests.hosts.scenario import live, scenario
from tests.hosts.workspace import run
from tests.lib import expect, expect_in

OURS = ("quorum", "split", "members", "redundancy", "learners", "access", "open", "backup", "config", "proxy", "renewal",
        "ca-rotation", "hosts", "certificates", "alarms", "versions", "restart", "unfinished", "trust-port", "settings", "data")


class Site(machines.Site):
    def __init__(self, groups):
        super().__init__(groups, ["n1", "n2", "n3", "app"], base_system.with_conclave())


def as_json(host, command):
    return json.loads(host.sh(f"conclave {command} -w json", status=None))


def finds(host, **patterns):
    """Waits until these checks match, and the others of OURS find nothing. Returns all checks."""
    checks = {}

    def look():
        checks.clear()
        checks.update(as_json(host, "doctor --sample=0 --timeout=5s")["checks"])
        for name in OURS:
            text = " ".join(f"{f['status']}: {f['text']}" for f in checks.get(name, {}).get("findings", []))
            expect(f"{name} on {host.name}: {text}", re.search(patterns.get(name, "^(?!.*(warning|failed): )"), text))
        return True

    eventually(f"the doctor on {host.name}", look)
    return checks


def expect_advice_without_rescue(host, phrase):
    """The cause is another while the host's own member is late, but none may lead to a rescue."""
    said = []

    def look():
        said.append(as_json(host, "doctor --sample=0 --timeout=1s")["checks"]["quorum"]["advice"])
        return expect_in(phrase, said[-1])

    eventually(f"the advice on {host.name}", look)
    expect(str(said), not any("conclave rescue" in advice for advice in said))


def fresh_cluster_has_no_warning(s):
    at_once(s.hosts, Host.boot)
    tokens = json.loads(s.n1.sh("conclave init -w json 2>/dev/null"))
    at_once([s.n2, s.n3], lambda host: host.sh(f"conclave join {tokens['member_tokens'].pop()}"))
    s.app.sh(f"conclave join --proxy {tokens['proxy_token']}")
    for host in (s.n2, s.app):
        finds(host, backup="^ok", certificates="^ok.*renews itself", config="^ok", redundancy="^ok.*take 1 more")
        host.wait("conclave status")
        screen = host.sh("conclave status --timeout=30s")
        for text in ("leader", "can take 1 failure", "Proxy hosts:  app", "ago) on n", "automatic renewal"):
            expect_in(text, screen)


def edits_that_await_a_restart_are_named(s):
    finds(s.n1)
    s.n2.sh(f"cp {CONFIG} saved; printf 'snapshot-count: 7777\\nlog-level: warn\\n' >>{CONFIG}")
    finds(s.n2, restart="^warning: .*started: snapshot-count$")
    s.n2.sh(f"cat saved >{CONFIG}; echo 'data-dir: /srv/my store/data' >>{CONFIG}")
    for allowed, finding in (("/srv/my", "^warning: data-dir /srv/my store/data is read-only"), ("-/srv/my store", "^ok")):
        s.n2.sh(f"""mkdir -p /run/systemd/system/conclave.service.d; cd $_
                    printf '[Service]\\nReadWritePaths="{allowed}"\\n' >paths.conf; systemctl daemon-reload""")
        finds(s.n2, config=finding, restart="^warning: .*data-dir")
    s.n2.sh(f"cat saved >{CONFIG}; rm -r /run/systemd/system/conclave.service.d; systemctl daemon-reload")
    finds(s.n2)


def blocked_trust_port_is_named(s):
    rule = "to 10.0.0.2 ipproto tcp dport 2382 prohibit"
    run(["ip", "-n", s.n1.name, "rule", "add", *rule.split()])
    finds(s.n1, **{"trust-port": "^ok: that of n1 .*warning: n2 runs, but https://10.0.0.2:2382 does not"})
    expect_in("n2: its trust port cannot be reached", s.n1.sh("conclave status --timeout=30s", status=1))
    run(["ip", "-n", s.n1.name, "rule", "delete", *rule.split()])
    # The disk gets its files before it is mounted there: trustd ends if it sees an empty directory.
    s.app.sh("""mkdir disk; mount -t tmpfs -o size=1m none disk; cp -a /var/lib/conclave_trust/. disk
                if cat /dev/zero >disk/full; then false; fi; mount --bind disk /var/lib/conclave_trust""")
    finds(s.app, renewal="^warning: the disk of /var/lib/conclave_trust is full")
    s.app.sh("umount -l /var/lib/conclave_trust disk")
    finds(s.app)


def missing_data_disk_is_named(s):
    s.n3.sh("systemctl stop conclave; mount -t tmpfs none /var/lib/conclave")
    finds(s.n3, data="^warning: /var/lib/conclave does not hold the data of the member n3", members="", redundancy="", backup="")
    expect_in("/var/lib/conclave does not hold", s.n3.sh("conclave status --timeout=10s", status=1))
    s.n3.sh("umount /var/lib/conclave; systemctl start conclave")
    finds(s.n3)


def only_root_uses_the_socket(s):
    s.n2.sh("echo found | conclave reset-password")
    s.app.sh(f"conclavectl {PATIENT} --user root:found get k")
    as_nobody = "setpriv --reuid=nobody --regid=nogroup --clear-groups"
    expect_in("Permission denied", s.n2.sh(f"{as_nobody} conclavectl --admin get k", status=2))
    # In the unit's user namespace, every other user is nobody.
    s.n2.sh("chmod 755 /run/conclave; chmod 666 /run/conclave/admin.sock")
    expect_in("serves only root", s.n2.sh(f"{as_nobody} conclavectl --admin get k", status=1))
    s.n2.sh("chmod 700 /run/conclave; chmod 600 /run/conclave/admin.sock")


def audit_log_names_the_client_behind_a_proxy(s):
    path = "/var/log/conclave/audit.log"
    readers = {s.n1: f"cat {path}", s.n2: f"cat {path}", s.n3: "journalctl -t conclave-audit -o cat"}
    for host in readers:
        host.sh(f"echo 'audit-log: {'journal' if host is s.n3 else path}' >>{CONFIG}")
    at_once(list(readers), lambda host: host.sh("systemctl restart conclave conclave-proxy"))
    for host, reader in readers.items():
        host.wait(f"conclavectl --admin put /audited/{host.name} v")
        host.wait(f"""{reader} | grep '"client":"admin-socket".*/audited/{host.name}'""")
    s.app.wait("conclavectl --user root:found put /audited/app v")
    line = re.compile(f'"user":"root","client":"{s.app.address}".*/audited/app.*"result":"ok"')
    eventually("the audit line", lambda: any(line.search(host.sh(reader)) for host, reader in readers.items()))


def registered_service_is_listed_while_it_works(s):
    def listed(value):
        s.n1.wait(f'v=$(conclavectl --admin get /services/web/app --print-value-only); [ "$v" = "{value}" ]')

    # The TTL is longer than any wait, so the key cannot go by expiring.
    s.app.sh("""printf '[Service]\\nExecStart=sleep infinity\\n' >/etc/systemd/system/web.service
        mkdir -m 700 /etc/conclave-register
        printf '%s\\n' TTL=600 'CHECK=test ! -e /run/sick' ETCDCTL_USER=root:found ETCDCTL_COMMAND_TIMEOUT=60s \\
            >/etc/conclave-register/web.env
        cp /usr/share/conclave/conclave-register@.service /etc/systemd/system/
        systemctl enable --now conclave-register@web""")
    listed("app")
    for command, value in (("touch /run/sick", ""), ("rm /run/sick", "app"), ("systemctl kill -s KILL web", ""),
                           ("systemctl start web", "app"), ("systemctl stop web", "")):
        s.app.sh(command)
        listed(value)


def stale_backup_is_reported(s):
    at_once(s.hosts[:3], lambda host: host.sh("""systemctl disable --now conclave-backup.timer
        touch -d '3 days ago' /var/lib/conclave-backup/*.db /var/cache/conclave-backup/last"""))
    advice = finds(s.app, backup="^warning: .* 72.0 h ago")["backup"]["advice"]
    s.n3.sh("\n".join(re.findall("`(.*?)`", advice)))
    finds(s.app, backup="^ok: .* on n3")


def errors_of_the_file_have_priority(s):
    s.app.sh(f"cp {CONFIG} saved; echo 'heartbeat-interval: soon' >>{CONFIG}")
    for unit in ("conclave", "conclave-proxy"):
        s.app.sh(f"systemctl restart {unit}", status=1)
        s.app.wait(f"journalctl -u {unit} -p err | grep heartbeat-interval")
    s.app.sh(f"cat saved >{CONFIG}; systemctl stop conclave; systemctl restart conclave-proxy")


def lost_files_are_written_again(s):
    for path, advice, flags in (("/var/lib/conclave_trust/ca.pem", "`conclave join`", ""),
                                (CONFIG, "`conclave join`", ""),
                                ("/var/lib/conclave_trust/host.key", "`conclave join --replace NAME`", "--replace app --yes")):
        token = s.n1.sh("conclave token create --role proxy -q").strip()
        s.app.sh(f"systemctl stop conclave-trust; rm {path}")
        expect_in(advice, s.app.sh("conclave doctor 2>&1", status=2))
        s.app.sh(f"echo {token} | conclave join --proxy {flags}")
        s.app.wait("conclave status")


def proxys_certificate_runs_out(s):
    s.n1.sh("conclave cert lifetime 30s")
    s.app.wait("! openssl x509 -in /var/lib/conclave_trust/host.pem -noout -checkend 31")
    # A host reports a new certificate with its next request.
    finds(s.n1, certificates=r"^ok(?!.*(warning|failed): ).*proxy app expires in \d+ s")
    s.app.sh("systemctl stop conclave-trust")
    finds(s.n1, certificates="(warning|failed): proxy app .*overdue")
    advice = finds(s.n1, certificates="failed: proxy app has been expired")["certificates"]["advice"]
    # Only the members know the proxy's name, and it reaches them only while a connection from before the expiry lasts.
    report = s.app.sh("conclave status --timeout=10s", status=None)
    name = "the proxy at http://127.0.0.1:2379" if "no member gives the member list" in report else "proxy app"
    expect_in(f"{name}: the certificate has expired", report)
    expect_in("does not run", as_json(s.app, "doctor --sample=0 --timeout=1s")["checks"]["renewal"]["text"])
    expect_in("expired on", s.app.sh(f"conclave --config-file {CONFIG} --check-config"))
    s.n1.sh(re.findall("`(.*?)`", advice)[-1].replace("NAME", "app --yes"))
    s.n1.sh("conclave cert lifetime 90d")
    finds(s.n1)


def standby_is_listed_and_skips_its_backup(s):
    token = s.n1.sh("conclave token create --role standby -q").strip()
    s.app.sh(f"systemctl start conclave-trust; conclave join --standby --yes {token}")
    for host in (s.n1, s.app):
        host.wait("conclave status | grep -x 'Standbys: *app'")
    s.app.sh("systemctl start conclave-backup.service; ! ls /var/lib/conclave-backup/*.db")
    s.app.sh("""printf '%s\\n' ETCDCTL_USER=root:found ETCDCTL_DIAL_TIMEOUT=60s >/etc/conclave/backup.env
                systemctl start conclave-backup.service; ls /var/lib/conclave-backup/*.db; systemctl stop conclave""")


def promoted_standby_stops_when_it_is_removed(s):
    s.app.sh("systemctl start conclave")
    s.n1.wait("conclavectl --admin member add app --learner --peer-urls https://10.0.0.4:2380")
    s.n1.wait("conclavectl --admin member promote $(conclavectl --admin member list | grep 10.0.0.4 | cut -d, -f1)")
    s.app.wait("test -S /run/conclave/admin.sock")
    s.n1.wait("conclave remove app --yes")
    s.app.wait("! systemctl is-active conclave")
    s.app.expect_not_logged("continuing as a standby")
    finds(s.n1)  # The CA has been rotated, if the host had its key.
    token = s.n1.sh("conclave token create --role standby -q").strip()
    s.app.sh(f"conclave join --standby --yes {token}; systemctl stop conclave")


def split_is_reported_on_both_sides(s):
    """n3 is cut off completely, and its operator takes the others for dead."""
    run(["ip", "link", "set", s.n3.name, "down"])
    s.n3.wait_for_status("no leader")
    expect_advice_without_rescue(s.n3, "cut off")
    s.n3.sh("conclave rescue --yes --expel n1,n2")
    run(["ip", "link", "set", s.n3.name, "up"])
    for host, other in ((s.n1, "n3 .* has declared this cluster lost"), (s.n3, "n1 .* still serves")):
        host.wait(f"conclave status --timeout=5s | grep 'the cluster is split: {other}'")
        finds(host, **{**dict.fromkeys(OURS, ""), "split": f"failed: {other}"})
    s.n1.sh("conclavectl --admin put majority stays; conclave remove n3 --yes")
    s.n3.sh(f"systemctl stop conclave; conclave join --yes {s.n1.sh('conclave token create --role member -q').strip()}")
    s.n3.sh("conclavectl --admin get majority | grep stays")
    finds(s.n1, hosts="")


def former_member_keeps_the_ca_key(s):
    s.n1.wait("conclave status | grep 'absent: app'")
    n3_id = next(m["id"] for m in as_json(s.n1, "status --timeout=30s")["members"] if m["name"] == "n3")
    s.n3.sh("systemctl stop conclave")
    s.n2.sh("systemctl stop conclave-trust")  # A majority would take the key from n3.
    s.n1.wait(f"conclavectl --admin member remove {n3_id}")
    checks = finds(s.n1, **{**dict.fromkeys(OURS, ""), "redundancy": "^warning",
                            "hosts": "(?=.*the standby app does not offer)(?=.*n3 is no longer a member)"})
    s.n2.sh("systemctl start conclave-trust")
    s.n3.wait("[ ! -e /var/lib/conclave_trust/authority/registry.json ]")
    s.n1.sh(re.findall("`(.*?)`", checks["hosts"]["advice"])[0].replace("NAME", "app --yes"))
    s.n1.wait("! conclave doctor --sample=0 -w json | grep -E 'still has the CA key|the standby (n3|app)'")


def status_needs_no_quorum(s):
    run(["ip", "link", "set", s.n2.name, "nomaster"])
    eventually("a status without a quorum",
               lambda: len(re.findall(r"(?m)^n2 .* down |1 of 2 running; no quorum", s.n1.sh("conclave status", status=2))) == 2)
    start = time.monotonic()
    s.n1.sh("conclave status", status=2)
    took = time.monotonic() - start
    # n2 gets the same advice, and two rescues would split the cluster.
    expect_advice_without_rescue(s.n1, "emergencies.md#no-quorum")
    s.n1.sh("conclave rescue --yes --expel n2")
    s.n1.sh("conclavectl --admin put rescued yes")
    return f"it took {took:.1f} s"


STEPS = [
    fresh_cluster_has_no_warning,
    edits_that_await_a_restart_are_named,
    blocked_trust_port_is_named,
    missing_data_disk_is_named,
    only_root_uses_the_socket,
    audit_log_names_the_client_behind_a_proxy,
    registered_service_is_listed_while_it_works,
    stale_backup_is_reported,
    errors_of_the_file_have_priority,
    lost_files_are_written_again,
    proxys_certificate_runs_out,
    standby_is_listed_and_skips_its_backup,
    promoted_standby_stops_when_it_is_removed,
    split_is_reported_on_both_sides,
    former_member_keeps_the_ca_key,
    status_needs_no_quorum,
]


@scenario(STEPS)
def test_status():
    live("status", Site, STEPS)
