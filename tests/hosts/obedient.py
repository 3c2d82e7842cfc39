"""An operator who runs every command that a message has in backquotes, whatever condition the sentence sets, and
then the commands that those suggest. The operator fills in the words in capitals, adds --yes, and pastes a
token when it joins a host."""

import dataclasses
import re

from tests.lib import expect

PROGRAMS = ("conclave", "conclavectl", "systemctl", "mv", "mount", "install", "chown", "chmod")
READS_ONLY = re.compile(r"conclave (status|doctor|token|cert list)|systemctl status|.* --help")
COMMANDS_MAX = 8


@dataclasses.dataclass(frozen=True)
class Advice:
    command: str
    host: object


class Operator:
    """`patience` is the number of seconds after which the operator presses Ctrl-C."""

    def __init__(self, site, rng, patience):
        self.s, self.rng, self.patience = site, rng, patience
        self.followed = set()

    def place(self, host, words):
        """The host that the words around a command name."""
        s = self.s
        if re.search(r"on (an)?other member|on a (healthy|working) member", words, re.I):
            return s.bystanders()[0]
        if re.search(r"on a (surviving )?member", words, re.I) and host is s.app:
            return self.rng.choice([member for member in s.members if member.is_up()])
        return s.victim if re.search(r"\bthere\b|on that (host|member)", words) else host

    def read(self, host, output):
        parts = re.sub(r"\s+", " ", output).split("`")
        return [Advice(parts[i], self.place(host, parts[i - 1].split(". ")[-1][-20:] + parts[i + 1].split(". ")[0]))
                for i in range(1, len(parts) - 1, 2) if parts[i].split(" ")[0] in PROGRAMS]

    def fill_in(self, advice):
        """Returns None if the command needs something that the operator does not have."""
        s, host, command = self.s, advice.host, advice.command
        is_proxy = host is s.app or "--proxy" in command
        if command.startswith("conclave join"):
            if is_proxy and "--proxy" not in command:
                command += " --proxy"
            if host is s.n3 and "--data-dir" not in command:
                command += " --data-dir /data/c"
        words = {"NAME": lambda: (s.victim if command.startswith("conclave remove") else host).name,
                 "ADDRESS": lambda: host.address}
        for word in re.findall(r"(?<= )[A-Z_]{2,}\b", command):
            if not (value := word in words and words[word]()):
                return None
            command = command.replace(f" {word}", f" {value}")
        if command.startswith("conclave ") and "--yes" not in command and \
                "--yes" in host.sh(" ".join(command.split()[:2]) + " --help", status=None):
            command += " --yes"
        if command.startswith("conclave join"):
            if not (token := s.token("proxy" if is_proxy else "member")):
                return None
            command += f" <<END\n{token}\nEND"
        return command

    def run(self, host, command):
        s = self.s
        s.say(f"{host.name}# {re.sub(r'[^ ]{60,}', 'TOKEN', command)}")
        if not READS_ONLY.match(command):
            s.before_change(host, command)
        output = host.sh(f"set +e; timeout -s INT -k 30 {self.patience} {command}\necho \"[status $?]\"")
        s.say(output, indent=4)
        status = int(output.rpartition("[status ")[2].strip("]\n"))
        expect(f"crashed, or ignored Ctrl-C: `{command}` on {host.name}", status <= 128)
        if not READS_ONLY.match(command):
            s.after_change(host, command, status)
        return output

    def follow(self, advice, until=lambda: False):
        """Takes the newest advice first, and each piece once."""
        while advice and len(self.followed) < COMMANDS_MAX and not until():
            piece = advice.pop(0)
            if piece in self.followed or READS_ONLY.match(piece.command) or not piece.host.is_up():
                continue
            self.followed.add(piece)
            if command := self.fill_in(piece):
                advice[:0] = self.read(piece.host, self.run(piece.host, command))

    def consult(self, host, is_hasty=False):
        """A hasty operator who sees no quorum turns to the manual's "No quorum" unasked."""
        status, doctor = self.run(host, "conclave status"), self.run(host, "conclave doctor")
        is_alarmed = is_hasty and host is not self.s.app and re.search(r"^failed +quorum", doctor, re.M)
        return self.read(host, status) + self.read(host, doctor) + [Advice("conclave rescue", host)] * bool(is_alarmed)
