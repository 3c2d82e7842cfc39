"""Extracts the command blocks of the manual and runs them on the hosts that they name."""

import re
import shlex

from tests.hosts.machines import at_once
from tests.lib import TOP, expect

PAGES = ("guide", "applications", "operations", "emergencies", "backup", "security", "upgrading", "deployments")
# Which test has to run the blocks of which sections. hosts/managed runs all others.
SECTIONS = {
    "guide": ("Install the packages", "Form the cluster", "Add a user", "Write and read keys", "Keep backups off the hosts",
              "Check the cluster", "Undo a mistake", "Restore the cluster", "Upgrade the hosts"),
    "addresses": ("Change an address", "Change all addresses", "Reset a cloned machine"),
    "offsite": ("Off-host backups", "Test the backups", "Revert from a backup", "Export and import"),
    "life": ("Install the certificates", "Start the members", "Add a member by hand", "Replace a member by hand",
             "Restore every member", "Space quota exceeded"),
}
TOKEN_LINE = re.compile(r"^ +(conclave1_([a-z]+)_\S+)$", re.M)
# The commands that may ask before they discard something
ASKS = re.compile(r"^(?!.*--yes)(CONCLAVE_JOIN_TOKEN=\S+ )?"
                  r"(conclave (restore|rescue|join|leave|remove|renumber|reset(?!-)|clean|ca rotate --finish)\b|conclavectl (revert|import) ).*", re.M)


def at_a_terminal(block):
    """Agrees to each command's first question. A restore's second one, whether to resume the backups, gets a no."""
    return ASKS.sub(lambda line: f"printf 'y\\nn\\n' | script -qec {shlex.quote(line[0])} /dev/null", block)


def read_blocks():
    """By the headings of their sections."""
    blocks = {}
    for page in PAGES:
        parts = re.split(r"^##+ (.*)\n", (TOP / f"docs/{page}.md").read_text(), flags=re.M)
        for title, text in zip(parts[1::2], parts[2::2], strict=True):
            if found := re.findall(r"^```sh\n(.*?)^```", text, re.M | re.S):
                expect(f"two sections with blocks are called {title!r}", title not in blocks)
                blocks[title] = found
    return blocks


class Runbook:
    def __init__(self, hosts):
        self.hosts = {host.name: host for host in hosts}
        self.blocks = read_blocks()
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

    def follow(self, title, step=None, only=None, instead=None, before=""):
        """Runs a section, or one block of it. `only` narrows the hosts, and `instead` replaces them. A block runs on
        its hosts at the same time, in one shell with the commands `before`."""
        output = ""
        for i in range(len(self.blocks[title])) if step is None else [step]:
            block = self.blocks[title][i]
            where = re.match(r"# on (.*)", block)
            expect(f"a block of {title!r} names no host", where)
            hosts = instead or [self.hosts[name] for name in
                                (self.hosts if where[1] == "every host" else where[1].split(", "))]
            scripts = {host: f"{before}\n{at_a_terminal(self.fill_in(block))}" for host in hosts if only is None or host in only}
            said = "".join(at_once(list(scripts), lambda host, scripts=scripts: host.sh(scripts[host]))).replace("\r", "")
            printed = TOKEN_LINE.findall(said)
            self.tokens |= {role: [token for token, own in printed if own == role] for _, role in printed}
            output += said
            if (title, i) not in self.followed:
                self.followed.append((title, i))
        return output

    def blocks_of(self, test):
        others = [title for title in self.blocks if not any(title in titles for titles in SECTIONS.values())]
        return [(title, i) for title in (SECTIONS | {"managed": others})[test] for i in range(len(self.blocks[title]))]

    def check_all_followed(self, test):
        expect("blocks that no step runs", [block for block in self.blocks_of(test) if block not in self.followed], [])
