"""`conclave secure` on a cluster that `conclave setup` made without any TLS, with auth on and under load."""

import re
from concurrent.futures import ThreadPoolExecutor

from tests.hosts import base_system, machines
from tests.hosts.admin import CONFIG, refuses, secure
from tests.hosts.clients import Load
from tests.hosts.machines import at_once
from tests.hosts.scenario import live, scenario
from tests.lib import expect, expect_in

OWN_LINES = "# Our own setting.\nbcrypt-cost: 4\n"
ROOT = "--user root:secret"


class Site(machines.Site):
    def __init__(self, groups):
        super().__init__(groups, ["n1", "n2", "n3", "spare", "app", "late"], base_system.with_conclave())
        self.members = self.hosts[:3]
        self.tokens = {}


def open_cluster_runs(s):
    def start(host):
        host.boot()
        host.sh(f"""conclave setup --insecure --name "our shop" --encrypt=false n1=10.0.0.1 n2=10.0.0.2 n3=10.0.0.3
                    sed -i 's/^cluster:$/&\\n  spares: {{spare: 10.0.0.4}}/' {CONFIG}
                    printf '{OWN_LINES}' >>{CONFIG}
                    systemctl start conclave conclave-proxy""")

    at_once(s.hosts, start)
    s.app.wait("conclavectl put a 1")
    s.n1.sh("""later=/var/lib/conclave_trust/authority/later; touch $later
               test ! -e /proc/$(systemctl show --value -p MainPID conclave)/root$later; rm $later""")
    s.app.sh("conclavectl user add root:secret; conclavectl user grant-role root root; conclavectl auth enable")
    s.n2.sh("printf 'ETCDCTL_ENDPOINTS=http://10.0.0.1:2379\\nETCDCTL_USER=root:secret\\n' >/etc/conclave/backup.env")
    s.load = Load(s.app, [], [s.n1, s.n2, s.n3, s.spare], "root", "secret")


def first_member_begins(s):
    refuses(s.app, "", "needs a token")
    refuses(s.n1, "--finish --yes", "has no certificate yet")
    s.n1.sh(f"cp {CONFIG} saved; echo CONCLAVE_ADVERTISE_CLIENT_URLS=http://10.0.0.1:2379 >/etc/default/conclave")
    refuses(s.n1, "", "advertise-client-urls is set")
    s.n1.sh("test ! -e /var/lib/conclave_trust/host.key; rm /etc/default/conclave")

    s.tokens = secure(s.n1)
    s.n1.sh(f"cmp saved {CONFIG}.~1~")
    expect_in("`conclave secure` is not finished", s.n1.sh("conclave doctor --sample=0", status=None))
    started = s.n1.show("InvocationID")
    expect("the tokens", re.findall(r"^    conclave1_([a-z]+)_\S+$", s.n1.sh("conclave secure"), re.M),
           ["member", "member", "standby", "proxy"])
    expect("the repeated command has restarted the member", s.n1.show("InvocationID") == started)
    refuses(s.n2, "", "n1 has begun")
    refuses(s.n2, s.tokens["proxy_token"], "the token is for a proxy")
    refuses(s.n1, "--finish --yes", "the member n3 does not run with a certificate")


def other_hosts_follow(s):
    roles = {s.n2: "member", s.n3: "member", s.spare: "standby", s.app: "proxy"}
    tokens = dict(zip(roles, [*s.tokens["member_tokens"], s.tokens["standby_token"], s.tokens["proxy_token"]], strict=True))
    for host, result in zip(roles, at_once(list(roles), lambda h: secure(h, f"--token-file - <<<{tokens[h]}")), strict=True):
        expect(str(result), result == {"name": host.name, "role": roles[host], "state": "securing", "changed": True})
    s.late.wait(f"conclavectl {ROOT} put a 2")


def cluster_finishes(s):
    refuses(s.n2, "--finish", "the proxy of every other host")
    s.spare.sh("systemctl mask conclave-backup.timer")
    s.spare.sh("nohup flock /run/conclave-admin.lock sh -c 'touch held; until [ -e release ]; do sleep 0.2; done' >/dev/null 2>&1 &")
    s.spare.wait("test -e held")
    with ThreadPoolExecutor(1) as pool:
        finish = pool.submit(secure, s.n2, "--finish --yes")
        # Other commands can run while a host waits for its turn.
        s.n3.wait(f"if grep -q securing {CONFIG}; then false; fi")
        s.n3.sh("flock -w 3 /run/conclave-admin.lock true")
        try:
            for host in s.members:
                host.wait("test $(systemctl is-enabled conclave-secure.path) = disabled")
            s.n2.wait("grep -q 'restarts: spare$' progress")
        finally:
            s.spare.sh("touch release")
        result = finish.result()
    expect(str(result), sorted(result["members"]) == ["n1", "n2", "n3"])
    for host in s.hosts[:5]:
        host.wait("test $(systemctl is-enabled conclave-secure.path) = disabled")
        text = host.sh(f"cat {CONFIG}")
        expect(text, OWN_LINES in text and not re.search("securing|encrypt|spares|our shop", text))
    expect("repeated commands", secure(s.n3, "--finish")["state"] == secure(s.app)["state"] == "secured")


def strangers_are_cut_off(s):
    expect("a member has a plain URL", "http://" not in s.app.sh(f"conclavectl {ROOT} member list"))
    for host in [*s.members, s.spare]:
        s.late.sh(f"""if conclavectl {ROOT} --endpoints http://{host.address}:2379 --command-timeout 1s --dial-timeout 1s get a
                      then false; fi""")
    s.late.wait_for_status("no member is available", "conclave-proxy")
    # The first attempt ends after it has written the file.
    s.late.sh("mkdir -p /run/systemd/system/conclave-proxy.service.d; cd $_; "
              "printf '[Service]\\nExecReload=/bin/false\\n' >fault.conf; systemctl daemon-reload")
    expect_in("has not been restarted", s.late.sh(f"conclave secure {s.tokens['proxy_token']} 2>&1", status=1))
    s.late.sh("rm /run/systemd/system/conclave-proxy.service.d/fault.conf; systemctl daemon-reload")
    expect("the late host", secure(s.late, s.tokens["proxy_token"])["state"] == "secured")
    s.late.wait(f"conclavectl {ROOT} put a 3")


def cluster_is_as_after_join(s):
    for host in s.members:
        host.sh("systemctl is-active conclave-backup.timer; systemctl start conclave-backup; ls /var/lib/conclave-backup/*.db")
        host.wait("test -s /var/lib/conclave_trust/authority/registry.json")
    s.n1.wait("conclave status | grep spare")
    s.n3.wait("conclave doctor --max-sync=1h")
    return s.load.finish()


STEPS = [open_cluster_runs, first_member_begins, other_hosts_follow, cluster_finishes, strangers_are_cut_off,
         cluster_is_as_after_join]


@scenario(STEPS)
def test_secure():
    live("secure", Site, STEPS)
