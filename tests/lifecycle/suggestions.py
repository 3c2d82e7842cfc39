"""Finds the messages in the sources that suggest a command."""

import functools
import glob
import re

from tests.lib import TOP

PROGRAMS = ("admin", "ctl", "discover", "gatewayd", "lib", "proxyd", "raftd", "restore", "stored", "supervisor", "trustd")
SCRIPTS = ("debian/*.p*", "systemd/restart-in-turn", "oci/*.sh")
# These hold help texts, which describe commands but advise none.
MANUALS = re.compile(r"settings_(table|help|sample|page)\.c|ctl/ctl_root\.c|_help\.c")

C_TOKEN = re.compile(r"""/\*.*?\*/|//[^\n]*|'(?:\\.|[^'\\])*'|((?:"(?:\\.|[^"\\])*"(?:\s|\\\n|[A-Z]\w+\b)*)+)""", re.S)
COMMAND = re.compile("|".join([
    r"(?<![^ (])`(?!conclave --help)(%s|[a-z][\w-]* [^`]+)`",
    r"(?<!^)\b(conclave|conclavectl|etcdctl|etcdutl) (restore|setup|snapshot|member|--)(?!.{0,10}help)",
    r"\b(systemctl|timedatectl|chown|chmod) \w",
    r"\b(rm|mv) [-%/$]",
    r"(\buse |%s |\()member (add|remove)\b",
    r"with (--)?force-new-cluster",
]))
DESTRUCTIVE = re.compile(r"\brm -|empty (its|the) data|purge the|data.dir\w* [\w ]*must be removed|"
                         r"(delete|remove|wipe) (its|the|this member's) (data|wal)", re.I)
# Other users can read a command line, and the shell keeps it.
EXPOSES_TOKEN = re.compile(r"conclave (join|secure)\b[^`]* TOKEN\b")


def read(path):
    with open(path, encoding="utf-8") as f:
        return f.read()


@functools.cache
def data_names():
    return dict(re.findall(r"#define (DATA_\w+) (.*?)(?: /\*.*)?$", read(TOP / "lib/datadir/names.h"), re.M))


def expand_names(literals):
    """Spells out the names of the data directory, which may be made of each other."""
    return re.sub(r"\bDATA_[A-Z_]+\b", lambda name: expand_names(data_names().get(name[0], "")), literals)


def c_texts(source):
    """Adjacent literals are one text."""
    for token in C_TOKEN.finditer(source):
        if token[1]:
            yield source.count("\n", 0, token.start()) + 1, "".join(re.findall(r'"((?:\\.|[^"\\])*)"', expand_names(token[1])))


def script_texts(source):
    for found in re.finditer(r"\becho ((?:\\\n|[^\n])*)", source):
        yield source.count("\n", 0, found.start()) + 1, found[1]


def messages():
    """Yields the place and the text of everything that the product can print."""
    for patterns, texts in (([f"{name}/**/*.[ch]" for name in PROGRAMS], c_texts), (SCRIPTS, script_texts)):
        for path in sorted(p for pattern in patterns for p in glob.glob(pattern, root_dir=TOP, recursive=True)):
            if not MANUALS.search(path):
                yield from ((f"{path}:{line}", text) for line, text in texts(read(TOP / path))
                            if not text.startswith("Usage: "))


def audit(phrases):
    """The complaints about messages that suggest a command and contain none of the phrases, or give harmful advice."""
    complaints, unused = [], set(phrases)
    for place, text in messages():
        found = {phrase for phrase in phrases if phrase in text}
        unused -= found
        if DESTRUCTIVE.search(text):
            complaints.append(f"{place} advises a deletion: {text}")
        elif EXPOSES_TOKEN.search(text):
            complaints.append(f"{place} puts a token on a command line: {text}")
        elif COMMAND.search(text) and not found:
            complaints.append(f"{place} suggests a command that no test of test_advice.py follows: {text}")
    return complaints + [f"no message contains '{phrase}'" for phrase in sorted(unused)]
