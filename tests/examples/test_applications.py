"""The programs of docs/applications.md, as written, against a member with managed certificates and logins."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

from tests.cluster.shared.managed_hosts import Site
from tests.examples.go_build import build
from tests.lib import BUILD, TOP, expect, expect_in, options

NEEDS = {"python": [], "js": ["node:clients"], "go": ["packages:go"]}
SETUP = ("user add root:secret", "user grant-role root root", "user add shop:pw", "role add shop",
         "role grant-permission shop --prefix readwrite /shop/", "user grant-role shop shop", "put /shop/stock 5", "auth enable")


def command_of(language, folder):
    """In Python, the page's transaction continues its program."""
    source = folder / {"python": "shop.py", "js": "shop.mjs", "go": "main.go"}[language]
    source.write_text("".join(re.findall(rf"^```{language}\n(.*?)^```", (TOP / "docs/applications.md").read_text(), re.M | re.S)))
    if language == "go":
        return [build(source, folder / "shop-go")]
    if language == "js":
        (folder / "node_modules").symlink_to(BUILD / "clients/node_modules")
        return ["node", source]
    return [sys.executable, source]


@options(cases=list(NEEDS), needs=lambda language: ["install", *NEEDS[language]], timeout_s=900)
def test_program_logs_in(language, target):
    with Site(target, 1) as site:
        folder, member, proxy = Path(site.dir), site.founders[0], site.add("app", "proxy")
        command, client = command_of(language, folder), Path(site.add("shop", "client").trust)
        for issued, name in ("host.pem", "client.pem"), ("host.key", "client.key"):
            shutil.copy(client / issued, client / name)

        def ctl(line):
            status, output = member.ctl("--command-timeout=30s", *line.split())
            expect(f"the status of {line} after {output!r}", status, 0)
            return output

        def run(**variables):
            return subprocess.run(command, env=os.environ | variables, capture_output=True, text=True, timeout=60, check=False)

        site.run(member, proxy)
        for line in SETUP:
            ctl(line)
        for way in {"SHOP_ENDPOINTS": proxy.address, "SHOP_PASSWORD": "pw"}, {"SHOP_ENDPOINTS": member.address, "SHOP_CERTS": str(client)}:
            done = run(**way)
            expect(f"the result with {way} after {done.stderr}", (done.returncode, done.stdout), (0, "hello\n"))
            expect("the deleted keys", ctl("del /shop/greeting"), "1\n")
        expect("the stock", ctl("get /shop/stock --print-value-only"), "3\n" if language == "python" else "5\n")
        expect_in("authentication failed", run(SHOP_ENDPOINTS=proxy.address, SHOP_PASSWORD="wrong").stderr)
        site.stop()
