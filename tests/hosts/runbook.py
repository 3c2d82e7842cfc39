"""Extracts the command blocks of a page in docs/ and runs them on the hosts that they name."""

import re
import shlex

from tests.hosts.machines import at_once
from tests.lib import TOP, expect

# The sections of docs/operations.md that hosts/addresses and hosts/offsite run. hosts/managed runs all others.
ADDRESS_SECTIONS = ("Change an address", "Change all addresses", "Reset a cloned machine")
OFFSITE_SECTIONS = ("Keep backups off the hosts", "Undo a deletion", "Restore after losing all members")
TOKEN_LINE = re.compile(r"^ +(conclave1_([a-z]+)_\S+)$", re.M)
# The commands that may ask before they discard something
ASKS = re.compile(r"^(?!.*--yes)(CONCLAVE_JOIN_TOKEN=\S+ )?"
                  r"(conclave (restore|rescue|join|leave|remove|renumber|reset(?!-)|ca rotate --finish)\b|conclavectl .*\brevert ).*", re.M)


def at_a_terminal(block):
    """Agrees to each command's first question. A restore's second one, whether to resume the backups, gets a no."""
    return ASKS.sub(lambda line: f"printf 'y\\nn\\n' | script -qec {shlex.quote(line[0])} /dev/null", block)


class Runbook:
    def __init__(self, hosts, page="operations.md"):
        self.hosts = {host.name: host for host in hosts}
        parts = re.split(r"^##+ (.*)\n", (TOP / "docs" / page).read_text(), flags=re.M)
        self.blocks = {title: re.findall(r"^```\w*\n(.*?)^```", text, re.M | re.S)
                       for title, text in zip(parts[1::2], parts[2::2], strict=True)}
        self.all = [(title, i) for title, blocks in self.blocks.items() for i in range(len(blocks))]
        self.followed = []  # in the order of their first runs
        self.tokens = {}  # by role: the unused ones of the last block that has printed any
        self.values = {}  # of other words in capitals

    def fill_in(self, block):
        """Pastes a token as an operator would."""
        def token(line):
            role = next((role for role in ("proxy", "standby") if f"--{role}" in line[0]), "member")
            expect(f"no block has printed a {role} token", role in self.tokens)
            left = self.tokens[role]
            text = left.pop(0) if len(left) > 1 else left[0]
            return line[0].replace("TOKEN", text) if "TOKEN" in line[0] else f"CONCLAVE_JOIN_TOKEN={text} {line[0]}"
        for word, value in self.values.items():
            block = block.replace(word, value)
        return re.sub(r"^conclave join\b.*", token, block, flags=re.M)

    def follow(self, title, step=None, only=None, instead=None):
        """Runs a section, or one block of it. `only` narrows the hosts, and `instead` replaces them. A block runs on
        its hosts at the same time."""
        output = ""
        for i in range(len(self.blocks[title])) if step is None else [step]:
            block = self.blocks[title][i]
            where = re.match(r"# on (.*)", block)
            expect(f"a block of {title!r} names no host", where)
            hosts = instead or [self.hosts[name] for name in
                                (self.hosts if where[1] == "every host" else where[1].split(", "))]
            scripts = {host: at_a_terminal(self.fill_in(block)) for host in hosts if only is None or host in only}
            said = "".join(at_once(list(scripts), lambda host, scripts=scripts: host.sh(scripts[host]))).replace("\r", "")
            printed = TOKEN_LINE.findall(said)
            self.tokens |= {role: [token for token, own in printed if own == role] for _, role in printed}
            output += said
            if (title, i) not in self.followed:
                self.followed.append((title, i))
        return output

    def check_all_followed(self):
        unused = [block for block in self.all if block not in self.followed]
        expect(f"no step runs {unused}", not unused)
