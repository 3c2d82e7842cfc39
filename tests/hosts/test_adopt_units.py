"""`conclave adopt` on one host: refusals, a unit of somebody's own, and an etcd.service that runs Conclave."""

from tests.hosts import base_system, machines
from tests.hosts.adoption import FILES, adopt, interrupt
from tests.hosts.scenario import live, scenario
from tests.lib import expect, expect_in

# etcd ignores the flag and the variable beside its file. Its paths are relative to the working directory.
OWN_UNIT = """
    dpkg -x /opt/etcd/etcd-server*.deb /opt/vendor; mkdir -p /srv/store /srv/log /srv/fast
    mount -t tmpfs -o size=400m none /srv/store; cd /srv/store
    cat >/etc/store.yml <<EOF
name: "yes"
data-dir: data
wal-dir: wal
listen-client-urls: http://127.0.0.1:4001
advertise-client-urls: http://127.0.0.1:4001
listen-peer-urls: https://127.0.0.1:4002
initial-advertise-peer-urls: https://127.0.0.1:4002
peer-transport-security: {auto-tls: true}
grpc-keepalive-timeout: 30000000000
logger: zap
log-outputs: [/srv/log/store.log]
EOF
    cat >/etc/systemd/system/store.service <<EOF
[Service]
WorkingDirectory=/srv/store
Environment=ETCD_MAX_TXN_OPS=7
IPAddressDeny=192.0.2.0/24 198.51.100.0/24
ExecStart=/bin/sh -c '/opt/vendor/usr/bin/etcd --config-file /etc/store.yml --name ignored; exit'
EOF
    printf '[Unit]\\nRequires=store.service\\n[Service]\\nExecStart=sleep infinity\\n' >/etc/systemd/system/user.service
    systemctl start user"""

# Kills the command, with the unit that would continue, once after each distinct call that changes something.
KILLER = """
    mkdir -p /opt/killer; : >/opt/killer/seen
    cat >/opt/killer/systemctl <<'EOF'
#!/bin/sh
/usr/bin/${0##*/} "$@" || exit
[ "$1" = show ] || grep -qxFe "$*" /opt/killer/seen || {
    echo "$*" >>/opt/killer/seen; /usr/bin/systemctl stop conclave-adopt; kill -KILL $PPID; }
EOF
    chmod +x /opt/killer/systemctl; ln -sf systemctl /opt/killer/chown
    until PATH=/opt/killer:$PATH conclave adopt --yes %s; do [ $? = 137 ]; done
    cat /opt/killer/seen"""


class Site(machines.Site):
    def __init__(self, groups):
        super().__init__(groups, ["own"], base_system.with_conclave())


def etcd_runs_in_its_own_unit(s):
    s.own.boot()
    s.own.sh(OWN_UNIT)


def what_cannot_be_adopted_is_refused(s):
    def refusal(flags, part):
        said = s.own.sh(f"conclave adopt --yes {flags}", status=1)
        expect_in(part, said)
        expect(said, "Usage:" not in said)

    s.own.wait("conclavectl --endpoints 127.0.0.1:4001 put own data")
    s.own.sh("mkdir /srv/small /srv/full; touch /srv/full/file; mount -t tmpfs -o size=20m none /srv/small")
    before = s.own.sh(FILES)
    refusal("", "the unit etcd is not-found")
    refusal("--unit store", "is on another file system than /var/lib/conclave")
    for directory, part in (("/srv/small/c", "not enough disk space"), ("/srv/full", "is not empty"),
                            ("/var/lib/etcd/c", "purging etcd-server deletes"), ("/srv/store/data/c", "etcd's own"),
                            ("/root/c", "has no access"), ("c", "not an absolute path")):
        refusal(f"--unit store --data-dir {directory}", part)
    etcd = "/opt/vendor/usr/bin/etcd --data-dir /srv/store/data --wal-dir /srv/store/wal"
    cases = [(f"{etcd} --listen-client-urls unix://sock:1 --advertise-client-urls unix://sock:1", "unix socket"),
             (f"{etcd} --listen-metrics-urls http://127.0.0.1:80", "a port below 1024"),
             (f"{etcd} --no-such-flag", "no-such-flag"), (etcd, "a process outside other"),
             ("/opt/vendor/usr/bin/etcd --proxy on", "is a proxy"), ("/opt/vendor/usr/bin/etcd", "no data to adopt"),
             ("/opt/vendor/usr/bin/etcd grpc-proxy start", "grpc-proxy"), ("/bin/sh -c true", "start the unit"),
             ("/srv/etcd-wrapper", "start the unit"),
             (f"{etcd}\\nNetworkNamespacePath=/run/netns/x", "network namespace")]
    s.own.sh("echo '#!/bin/sh' >/srv/etcd-wrapper; chmod +x /srv/etcd-wrapper; touch /srv/store/data/member/db")
    refusal("--unit store --data-dir /srv/fast/data", "move /srv/store/data/member/db aside")
    s.own.sh("mv /srv/store/data/member/db /srv")
    for i, (command, part) in enumerate(cases):
        s.own.sh(f"printf '[Service]\\nExecStart={command}\\n' >/run/systemd/system/other{i}.service")
        refusal(f"--unit other{i}", part)
    expect("something has changed", s.own.sh(FILES) == before)


def failed_conversion_restarts_etcd(s):
    s.own.sh("echo garbage >/srv/store/wal/0000000000000007-0000000000000000.wal")
    output = s.own.sh("conclave adopt --yes --unit store --data-dir /srv/fast/data", status=1)
    expect_in("nothing was adopted", output)
    s.own.sh("rm /srv/store/wal/0000000000000007-*; test -z \"$(ls /srv/fast/data /etc/conclave | grep -v :)\"")
    s.own.wait("systemctl restart store user; timeout 5 sh -c 'until curl -sf 127.0.0.1:4001/health; do sleep .2; done'")


def own_unit_survives_a_kill_at_every_step(s):
    get = "conclavectl --endpoints 127.0.0.1:4001 get own | grep -x data"
    output = s.own.sh(KILLER % "--unit store --data-dir /srv/fast/data/ --wal-dir /srv/fast/wal")
    for part in ("stop --job-mode", "-hR", "enable --now conclave.service", "before you remove etcd: user.service",
                 "as in etcd: ETCD_MAX_TXN_OPS"):
        expect_in(part, output)
    config = s.own.sh(f"{get}; systemctl is-active conclave user; ls /srv/fast/wal/*.wal; cat /etc/conclave/conclave.yml\n"
                      "test -s /var/log/conclave/store.log; diff -r /srv/store/data/fixtures /srv/fast/data/fixtures")
    for part in ("grpc-keepalive-timeout: 30s", "enable-v2: false", "peer-auto-tls: true"):
        expect_in(part, config)
    expect(str(config), "ignored" not in config and "max-txn-ops" not in config)
    expect_in("198.51.100.0/24", s.own.show("IPAddressDeny"))
    s.own.sh("systemctl stop conclave")
    expect_in("cannot read the member list", s.own.sh("conclave adopt --undo --discard-writes --yes", status=1))
    s.own.sh("systemctl start conclave")
    s.own.sh(KILLER % "--undo --discard-writes")
    s.own.wait(f"{get}; systemctl is-active store; ls /srv/fast/wal/set-aside-*/*.wal; ! systemctl is-active conclave")


def last_copy_outlasts_etcds_data(s):
    command = "conclave adopt --yes --unit store --data-dir /srv/fast/last"
    interrupt(s.own, "chown", "*", command)
    s.own.sh("mv /srv/store/data /srv/store/gone")
    expect_in("`conclave adopt --undo`", s.own.sh(command, status=1))
    expect("the result", adopt(s.own, "--undo")["state"] == "abandoned")
    s.own.sh("ls /srv/fast/last/set-aside-*/member/db; mv /srv/store/gone /srv/store/data\n"
             "mv /etc/systemd/system/store.service.d/zz-conclave-adopted.conf /srv; systemctl daemon-reload")


def unusable_certificate_is_refused(s):
    s.own.sh("systemctl stop store; sed -i 's,auto-tls: true,cert-file: /etc/passwd\\, key-file: /etc/passwd,' /etc/store.yml\n"
             "sed -i 's,^ExecStart.*,ExecStart=/opt/vendor/usr/bin/etcd -config-file=/etc/store.yml,' "
             "/etc/systemd/system/store.service; systemctl daemon-reload")
    expect_in("TLS for peers", s.own.sh("conclave adopt --yes --unit store --data-dir /srv/fast/data", status=1))


def etcds_unit_that_runs_conclave_is_rescued(s):
    s.own.sh("dpkg -i /opt/etcd/*.deb")
    s.own.wait("etcdctl put first etcd")
    s.own.sh("systemctl stop etcd\n"
             "sed 's,/usr/bin/etcd,/usr/bin/conclave,' /lib/systemd/system/etcd.service >/etc/systemd/system/etcd.service\n"
             "systemctl daemon-reload; systemctl start etcd")
    s.own.wait("etcdctl put second conclave; journalctl -u etcd | grep 'purging the package etcd-server deletes'")
    expect("the result", adopt(s.own)["state"] == "adopted")
    expect_in("no etcd to go back to", s.own.sh("conclave adopt --undo --yes", status=1))
    s.own.sh("apt-get purge -y etcd-server; systemctl start etcd; systemctl restart conclave")
    s.own.wait("etcdctl get first | grep -x etcd; etcdctl get second | grep -x conclave")
    s.own.expect_not_logged("purging", "-u", "conclave")


def unit_that_keeps_crashing_gives_up(s):
    s.own.sh("""cd /run/systemd/system; mkdir conclave-adopt.service.d
                printf '[Service]\\nExecStart=\\nExecStart=/bin/sh -c "sleep 0.6; kill -USR1 0"' >conclave-adopt.service.d/end.conf
                systemctl daemon-reload; systemctl start conclave-adopt""")
    s.own.wait("journalctl -u conclave-adopt | grep 'repeated too quickly'")
    s.own.sh("rm -r /run/systemd/system/conclave-adopt.service.d; systemctl daemon-reload")


def only_member_on_the_loopback_interface_is_secured(s):
    expect_in("with --address", s.own.sh("conclave secure", status=1))
    s.own.sh(f"conclave secure --address {s.own.address}; conclave secure --finish --yes; conclave token create")
    expect_in(f"https://{s.own.address}:2380, https://{s.own.address}:2379", s.own.sh("etcdctl member list"))


def record_does_not_touch_the_next_cluster(s):
    s.own.sh("conclave leave --force --yes; conclave init")
    expect_in("is final", s.own.sh("conclave adopt --undo --yes", status=1))
    s.own.sh("systemctl is-active conclave")


STEPS = [
    etcd_runs_in_its_own_unit,
    what_cannot_be_adopted_is_refused,
    failed_conversion_restarts_etcd,
    own_unit_survives_a_kill_at_every_step,
    last_copy_outlasts_etcds_data,
    unusable_certificate_is_refused,
    etcds_unit_that_runs_conclave_is_rescued,
    unit_that_keeps_crashing_gives_up,
    only_member_on_the_loopback_interface_is_secured,
    record_does_not_touch_the_next_cluster,
]


@scenario(STEPS)
def test_adopt_units():
    live("adopt-units", Site, STEPS)
