"""Builds examples/go, and runs it with a login."""

import subprocess

from tests.examples.go_build import build
from tests.examples.support import EXAMPLES, Site
from tests.lib import expect, options

SOURCE = EXAMPLES / "go/main.go"
OUTPUT = """\
put: /example/color
get: /example/color = red
compare-and-swap succeeded: true
put with a lease: /example/alive
revoked the lease
watch: PUT /example/color
watch: PUT /example/alive
watch: DELETE /example/alive
"""


@options(needs=["install", "packages:go"], timeout_s=900)
def test_runs():
    with Site() as site:
        build(SOURCE, site.dir / "example")
        member = site.plan(1)
        site.cluster.start()
        site.enable_logins("/example/")
        expect("the status and the output", site.run(site.dir / "example", member.address), (0, OUTPUT))
        expect("the keys", {key: (kv.value, kv.version, kv.lease) for key, kv in site.keys("/").items()},
               {"example/color": (b"green", 2, 0)})
        expect("the history", [(key, kv and (kv.value, kv.lease != 0)) for key, kv in site.history()],
               [("/example/color", (b"red", False)), ("/example/color", (b"green", False)),
                ("/example/alive", (b"yes", True)), ("/example/alive", None)])


@options(needs=["packages:go"])
def test_is_formatted():
    done = subprocess.run(["gofmt", "-d", SOURCE.parent], capture_output=True, text=True, check=False)
    expect("the status and the differences of gofmt", (done.returncode, done.stdout + done.stderr), (0, ""))
