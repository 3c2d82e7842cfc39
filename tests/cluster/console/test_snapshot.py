"""POST /console/snapshot: a download that can be restored, is paced by its client, and fails visibly."""

import hashlib
import http.client
import os
import re
from pathlib import Path

from tests.cluster.shared.console_client import FORM, Page, expect_text, start_proxy, wait_connected
from tests.cluster.shared.snapshots import restore
from tests.lib import Failure, expect, options, until
from tests.lib.harness import Cluster
from tests.lib.wire import b64

VALUE_COUNT = 48  # of 1 MB, which is more than all buffers between stored and a client hold


def begin(page, token, version="HTTP/1.1"):
    """Returns a response whose first bytes have been read."""
    connection = page.connect()
    connection._http_vsn_str = version  # pylint: disable=protected-access
    response = page.send(connection, "POST", "/console/snapshot", f"other=1&token={token.replace('.', '%2E')}", FORM)
    expect("the download", response.status, 200)
    return response, response.read(1000)


def expect_failure(what, response):
    try:
        size = len(response.read())
    except (http.client.IncompleteRead, ConnectionError):
        return
    raise Failure(f"{what} ended like a complete one, after {size} bytes")


@options(not_on_etcd="etcd has no console")
def test_console_snapshot(target):
    with Cluster(target, 1, ["--bcrypt-cost=4"]).start() as cluster, Cluster(target, 0) as proxies, \
            Cluster(target, 1) as restored:
        member = cluster.members[0]
        proxy = start_proxy(proxies, member)
        value = os.urandom(1000000)
        with member.client() as client:
            for i in range(VALUE_COUNT):
                client.put(f"k{i}", value, timeout=60)
        wait_connected(proxy)
        pages = [Page(member.address), Page(proxy.address)]
        pages[0].add_user("app")
        pages[0].enable_auth()
        token = pages[0].login("root")
        path = Path(restored.dir) / "snapshot.db"
        for page in pages:
            for form, status, text in (("", 400, "user name is empty"), ("token=%zz", 400, "malformed"),
                                       ("token=a%0d%0ab", 400, "malformed"),
                                       (f"token={page.login('app')}", 403, "permission denied")):
                expect_text(form, page.request("POST", "/console/snapshot", form, FORM), status, text)
            expect("GET", page.get("/console/snapshot").status, 405)
            begin(page, token)[0].close()  # The user cancels a download.
            response, start = begin(page, token)
            expect("the file name", bool(re.fullmatch(r'attachment; filename="snapshot-\d{8}T\d{6}Z\.db"',
                                                      response.headers["content-disposition"])), True)
            path.write_bytes(start + response.read())
            data = path.read_bytes()
            expect("the checksum at the end", data[-32:], hashlib.sha256(data[:-32]).digest())

        restore(restored, str(path))
        restored.members[0].launch()
        copy = Page(restored.members[0].address)
        until("the restored member is ready", lambda: "ready to serve" in restored.members[0].log())
        keys = copy.must("/kv/range", {"key": b64("k"), "range_end": b64("l"), "count_only": True}, copy.login("root"))
        expect("the restored keys", keys["count"], str(VALUE_COUNT))
        restored.stop()

        # Without back-pressure, the whole file could be on its way before stored dies.
        downloads = {f"{version} at {page.address}": begin(page, token, version)[0]
                     for page in pages for version in ("HTTP/1.1", "HTTP/1.0")}
        member.kill("stored")
        for what, response in downloads.items():
            expect_failure(what, response)
        proxies.stop()
        cluster.stop()
    return "downloaded, restored and interrupted, at a member and a proxy"
