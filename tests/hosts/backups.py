"""Gives hosts the credentials of a bucket, and follows their off-host backups."""

import json
import time

from tests.hosts.machines import eventually


def put_file(host, name, text):
    (host.root / "root" / name).write_text(text)


def give_credentials(s, host):
    put_file(host, "bucket.env", "".join(f"{name}={value}\n" for name, value in s.bucket.environment().items()
                                         if name.startswith("AWS_")))


def own_status(member):
    return json.loads(member.sh("cat /var/lib/conclave_archive/status.json"))


def await_archive(member):
    """Until the location has all that has happened so far."""
    now_ms = time.time() * 1000
    member.sh("conclavectl --admin put mark x")  # An idle archive advances only twice a minute.
    eventually("the archive and the CA", lambda: (status := own_status(member))["archive_ms"] > now_ms and status["has_authority"])


def resumption(said):
    return next(line for line in said.splitlines() if line.startswith("    conclave backup "))
