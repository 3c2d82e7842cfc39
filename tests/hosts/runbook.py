"""Extracts the command blocks of docs/operations.md and runs them on the hosts that they name."""

import re

from machines import at_once, expect
from packages import TOP


class Runbook:
    def __init__(self, hosts):
        self.hosts = {host.name: host for host in hosts}
        parts = re.split(r"^##+ (.*)\n", (TOP / "docs/operations.md").read_text(), flags=re.M)
        self.blocks = {title: re.findall(r"^```\w*\n(.*?)^```", text, re.M | re.S)
                       for title, text in zip(parts[1::2], parts[2::2], strict=True)}
        self.unused = {(title, i) for title, blocks in self.blocks.items() for i in range(len(blocks))}

    def follow(self, title, step=None, only=None):
        """Runs a section, or one block of it; `only` narrows the hosts. A block runs on its hosts at the same time."""
        output = []
        for i in range(len(self.blocks[title])) if step is None else [step]:
            block = self.blocks[title][i]
            where = re.match(r"# on (.*)", block)
            expect(where, f"a block of {title!r} names no host")
            hosts = [self.hosts[name] for name in (self.hosts if where[1] == "every host" else where[1].split(", "))]
            output += at_once([h for h in hosts if only is None or h in only], lambda h, b=block: h.sh(b))
            self.unused.discard((title, i))
        return "".join(output)
