"""A real S3 server that verifies signatures: the program `weed` on PATH, or the one that CONCLAVE_WEED names."""

import contextlib
import http.client
import json
import os
import pathlib
import shutil
import subprocess
import tempfile

from tests.lib import links
from tests.lib.bucket import ACCESS_KEY_ID, SECRET_ACCESS_KEY, Bucket
from tests.lib.checks import Skip, until

S3, FILER = "127.0.0.1:8333", "127.0.0.1:8888"


def _has_bucket(name):
    """Makes it as a directory of the filer, since the key may not create buckets."""
    with contextlib.suppress(OSError), contextlib.closing(http.client.HTTPConnection(FILER)) as filer, \
            contextlib.closing(http.client.HTTPConnection(S3)) as s3:
        filer.request("POST", f"/buckets/{name}/")
        s3.request("GET", f"/{name}")
        return filer.getresponse().status in (201, 409) and s3.getresponse().status == 403
    return False


def _write_files(files):
    with contextlib.closing(http.client.HTTPConnection(FILER)) as filer:
        for path, content in files.items():
            filer.request("PUT", path, content)
            response = filer.getresponse()
            assert response.status == 201, response.read()
            response.read()


def fill(bucket, keys):
    """Makes many small objects quickly."""
    _write_files({f"/buckets/{bucket.name}/{key}": b"1" for key in keys})


def throttle():
    """Soon afterwards, the server takes one write at a time and refuses the others."""
    _write_files({"/etc/s3/circuit_breaker.json": json.dumps({"global": {"enabled": True, "actions": {"Write:Count": 1}}})})


@contextlib.contextmanager
def seaweedfs(name="backups"):
    """Yields a Bucket that passes requests on, so faults can be injected, but its `objects` stay empty.
    The test needs network=True, because SeaweedFS opens many ports."""
    assert links.is_isolated()
    program = os.environ.get("CONCLAVE_WEED") or shutil.which("weed")
    if not program:
        raise Skip("it needs SeaweedFS: the program weed on PATH or in CONCLAVE_WEED")
    with tempfile.TemporaryDirectory() as directory, open(f"{directory}/log", "w") as log:
        pathlib.Path(directory, "s3.json").write_text(json.dumps({"identities": [{
            "name": "conclave", "actions": ["Read", "Write", "List"],
            "credentials": [{"accessKey": ACCESS_KEY_ID, "secretKey": SECRET_ACCESS_KEY}]}]}))
        server = subprocess.Popen(
            [program, "server", "-dir=.", "-ip=127.0.0.1", "-master.telemetry=false", "-master.electionTimeout=200ms",
             "-master.volumeSizeLimitMB=256", "-volume.max=30", "-volume.minFreeSpace=0", "-s3", "-s3.config=s3.json",
             "-filer.saveToFilerLimit=1024", "-s3.port.iceberg=0", "-s3.domainName=localhost",
             "-s3.localSocket=s3.sock", "-filer.localSocket=filer.sock"],
            cwd=directory, env={"HOME": directory, "TMPDIR": directory}, stdout=log, stderr=log)
        try:
            until(lambda: f"SeaweedFS serves: {pathlib.Path(log.name).read_text()[-2000:]}", lambda: _has_bucket(name),
                  120, pause_s=0.2)
            with Bucket(name=name, upstream=S3) as bucket:
                yield bucket
        finally:
            server.kill()
            server.wait()
