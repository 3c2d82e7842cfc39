"""Runs `conclave adopt` on a host."""

import json

from tests.hosts.machines import kill_before
from tests.lib import expect

FILES = "find /etc /var/lib/conclave -printf '%p %s %T@\\n' 2>&1 | sort | sha256sum"


def adopt(host, flags=""):
    return json.loads(host.sh(f"conclave adopt --yes -w json {flags} 2>log || {{ cat log; false; }}"))


def interrupt(host, program, pattern, command):
    """As kill_before, and the unit that would continue is stopped too."""
    kill_before(host, program, pattern, command, "systemctl stop conclave-adopt")


def waits_for(result):
    expect(str(result), result["state"] == "waiting")
    return sorted(member["name"] for member in result["waiting_for"])
