"""Runs the `conclave` commands on a host, and reads what they leave there."""

import json
import re

from tests.hosts.machines import eventually
from tests.hosts.workspace import run
from tests.lib import expect, expect_in, until

TRUST = "/var/lib/conclave_trust"
CONFIG = "/etc/conclave/conclave.yml"
UNTOUCHED = f"test ! -e {CONFIG}; test ! -e {TRUST}/host.json"
PATIENT = "--dial-timeout 60s"  # It limits a login too, whose bcrypt can exceed the default of 2 s on a busy machine.
RUNS_INSTALLED_BUILD = "test /proc/$(systemctl show --value -p MainPID %s)/exe -ef /usr/bin/conclave"


def ip(host, *commands):
    for command in commands:
        run(["ip", "-n", host.name, *command.split()])


def result(host, command, status=0):
    return json.loads(host.sh(f"conclave {command} -w json 2>stderr", status=status))


def invite(member):
    """Tokens for a scenario that joins many hosts."""
    return {f"{role}_token": result(member, f"token create --role {role} --uses 20")["token"] for role in ("member", "proxy")}


def refused(host, command, *words, status=1):
    error = result(host, command, status)["error"]
    for word in words:
        expect_in(word, error)
    return error


def refused_soon(host, command, *words, undo="true"):
    """For a reason that the command knows only if another process responds in time. Every attempt has to fail."""
    errors = []

    def names_the_reason():
        errors.append(refused(host, command))
        if all(word in errors[-1] for word in words):
            return True
        host.sh(undo)
        return False

    until(lambda: f"a refusal with {words} instead of: {errors[-1]}", names_the_reason, timeout_s=60)
    return errors[-1]


def follow(host, message, start, flags="", token=None, **words):
    """Runs the command in backquotes that begins with `start`, and pastes the token."""
    command = re.search(f"`({start}[^`]*)`", message)[1]
    for word, value in words.items():
        command = command.replace(word, value)
    return host.sh(f"echo {token} | " * bool(token) + f"{command} {flags}")


def members(host):
    listed = json.loads(host.sh("conclavectl --admin member list -w json"))["members"]
    return sorted(member.get("name", "") + "?" * member.get("isLearner", False) for member in listed)


def expect_members(host, *names):
    eventually(f"the members {names}", lambda: expect("the members", members(host), list(names)), timeout_s=60)


def voters(host):
    members = json.loads(host.sh("conclavectl --admin member list -w json"))["members"]
    return sorted(member.get("name", "") for member in members if not member.get("isLearner"))


def trust_file(host, name):
    return (host.root / TRUST[1:] / name).read_text()


def reaches(host, member):
    """Whether the host's certificate is accepted at a client port. It need not know the member's authority."""
    output = host.sh(f"curl -sSk -m 20 --cert {TRUST}/host.pem --key {TRUST}/host.key "
                     f"https://{member.address}:2379/version", status=None)
    return "etcdserver" in output


def secure(host, arguments=""):
    return json.loads(host.sh(f"conclave secure -w json {arguments} 2>progress || {{ cat progress; false; }}"))


def refuses(host, arguments, text):
    before = host.sh(f"cat {CONFIG}")
    expect_in(text, host.sh(f"conclave secure {arguments} 2>&1", status=1))
    expect(f"the file of {host.name} has changed", host.sh(f"cat {CONFIG}") == before)
