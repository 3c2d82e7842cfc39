"""Makes docs/reference/commands.md from the help of the installed programs.

It runs nothing but --help, and finds the commands in the help itself. The programs imitate the
help pages of several tools, so there is a pattern for each form of a flag. A flag or a list of
commands that matches none is an error, because skipping it would leave a gap that nobody sees.
"""

import collections
import dataclasses
import re
import subprocess
from collections.abc import Iterator, Sequence

from docgen.markdown import escape, wrap

# "-w, --write-out VALUE  text", "--to=MOMENT  text" and "--listen-addr string  text"
CONCLAVE_FLAG = re.compile(r" +(?:-(?P<letter>\w), )?--(?P<name>[\w-]+)"
                           r"(?:[ =](?P<value>[A-Z]+|false|strings?|duration|int|uint32))? +(?P<text>\S.*)")
# '-w, --write-out="simple"<tab>text' and "--prefix[=false]<tab>text"
V3_FLAG = re.compile(r" +(?:-(?P<letter>\w), )?--(?P<name>[\w-]+)(?:\[=(?P<switch>\w+)\]|=(?P<value>\S*))"
                     r"\t+(?P<text>\S.*)")
DEFAULT = re.compile(r"(.*) \(default:? (\S+)\)")

IGNORED = "no effect; accepted for etcd compatibility"

PAGE = """\
# Commands

This page is generated from the programs' `--help`, which has a longer description of many commands. A flag is shown with its
default, or with a placeholder in capitals. A flag without a value is a switch.

## conclave

Without a command, `conclave` runs a member or a proxy, and its flags are the [settings](settings.md).

A command exits with 0 on success, 1 after a failure, and 2 for an invalid command line. `status` and `doctor` instead exit
with [their verdict](../monitoring/README.md), or with 3 if you may not read this host's files.

With `-w json`, standard output has one object, which is either the result or `{{"error": TEXT}}`. The results of `init`,
`restore` and `rescue` have two tokens for one member each in `member_tokens`, the first of them also in `member_token`, and
one for application hosts in `proxy_token`. `join` also reads its token from the variable `CONCLAVE_JOIN_TOKEN`. The result of
`adopt` has `waiting_for`, and a `state` of `planned`, `waiting`, `adopted`, `undone`, `abandoned` or `not-adopted`. The result
of `clean` lists `items`, with `path`, `bytes`, `time`, `description`, `only_copy`, `in_use` and `deleted`.

The second form of `restore` applies on a host without managed certificates, or if you give `--config-file`.

{conclave}

## conclavectl

[Details of conclavectl](conclavectl.md) has the exit statuses and the formats. These flags apply to every command:

{v3_flags}

{v3}

## conclavectl for the v2 API

Set `ETCDCTL_API=2` to use these commands, which are those of etcdctl for the v2 API:

{v2}"""


class HelpError(Exception):
    """The help is not in a form that this script knows."""


@dataclasses.dataclass(frozen=True)
class Flag:
    name: str  # "--timeout"
    value: str  # the default or a placeholder; empty for a switch that is off
    text: str
    letter: str = ""

    def spelling(self) -> str:
        return f"{self.name}={self.value}" if self.value else self.name


@dataclasses.dataclass(frozen=True)
class Command:
    usage: str
    summary: str
    flags: list[Flag]


def match(pattern: str | re.Pattern[str], text: str) -> re.Match[str]:
    found = re.match(pattern, text)
    if found is None:
        raise HelpError(f"cannot parse:\n{text}")
    return found


def read_help(prefix: str, words: Sequence[str], api: str = "3") -> str:
    # The help of restore depends on the host's configuration, so CONCLAVE_ROOT points to none.
    env = {"CONCLAVE_LIBEXECDIR": f"{prefix}/libexec/conclave", "CONCLAVE_ROOT": f"{prefix}/nonexistent",
           "ETCDCTL_API": api}
    argv = [f"{prefix}/bin/{words[0]}", *words[1:], "--help"]
    done = subprocess.run(argv, env=env, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                          text=True, timeout=60, check=False)
    if done.returncode != 0:
        raise HelpError(f"{' '.join(argv)} exited with {done.returncode}:\n{done.stdout}")
    return done.stdout


def section(page: str, title: str) -> list[str]:
    """The indented lines under a title; none if the page lacks the title."""
    found = re.search(rf"^{title}:\n((?:[ \t].*\n)*)", page, re.M)
    lines = [line for line in found[1].splitlines() if line.strip()] if found else []
    if found and not lines:
        raise HelpError(f"nothing under {title}:\n{page}")
    return lines


def command_of(usage: str, summary: str, flags: list[Flag]) -> Command:
    usage = re.sub(r"\[(flags|options|command options)\]| \(.*\)", "", usage)
    summary = summary[0].upper() + summary[1:].rstrip(".") + "."
    return Command(" ".join(usage.split()), " ".join(summary.split()), [flag for flag in flags if flag.name != "--help"])


def conclave_flag(line: str) -> Flag:
    found = match(CONCLAVE_FLAG, line)
    value, text = found["value"] or "", found["text"]
    if default := DEFAULT.fullmatch(text):
        text, value = default[1], default[2].strip('"[]')
    elif value == "false":
        text, value = f"with =false, {text}", "true"
    elif value.islower():
        value = "VALUE"
    return Flag("--" + found["name"], value, text, found["letter"] or "")


def conclave_commands(prefix: str, words: list[str]) -> Iterator[Command]:
    page = read_help(prefix, words)
    if children := section(page, "Commands"):
        for line in children:
            yield from conclave_commands(prefix, [*words, match(r"  ([a-z-]+) ", line)[1]])
        return
    if page.startswith("Usage: "):
        found = match(r"Usage: (?P<usage>conclave .*)\n\n(?P<summary>[^.]+)\.", page)
    else:
        found = match(r"(?P<summary>.+)\n\nUsage:\n  (?P<usage>conclave .*)", page)
    lines = section(page, "Flags") or [line for line in page.splitlines() if line.startswith(" ")]
    yield command_of(found["usage"].removeprefix("conclave "), found["summary"], [conclave_flag(line) for line in lines])
    # A command with a second form points to the help of that form.
    for flag, value in re.findall(rf"see {' '.join(words)} (--[\w-]+) ([A-Z]+) --help", page):
        yield from conclave_commands(prefix, [*words, flag, value])


def conclave_names(prefix: str) -> list[str]:
    lines = re.findall(r"^  conclave (.*)", read_help(prefix, ["conclave"]), re.M)
    names = [match(r"[a-z-]+", line)[0] for line in lines if not line.startswith(("-", "["))]
    if not names:
        raise HelpError("conclave --help lists no commands")
    return list(dict.fromkeys(names))


def v3_flag(line: str) -> Flag:
    found = match(V3_FLAG, line)
    if found["switch"]:
        value = "" if found["switch"] == "false" else found["switch"]
    else:
        value = found["value"].strip('"[]') or "VALUE"
    return Flag("--" + found["name"], value, found["text"], found["letter"] or "")


def v3_options(page: str, title: str) -> list[Flag]:
    return [flag for flag in map(v3_flag, section(page, title)) if flag.name != "--help"]


def v3_commands(prefix: str, words: list[str], common: list[Flag]) -> Iterator[Command]:
    page = read_help(prefix, words)
    if children := section(page, "COMMANDS"):
        for line in children:
            yield from v3_commands(prefix, [*words, *match(r"\s+([a-z-]+(?: [a-z-]+)*)(?:\t|  )", line)[1].split()], common)
        return
    found = match(r"NAME:\n.*? - (.+)\n\nUSAGE:\n\s+conclavectl (.+)", page)
    # The flags of a command's group, such as --cluster of endpoint, are among its global options.
    inherited = [flag for flag in v3_options(page, "GLOBAL OPTIONS") if flag not in common]
    yield command_of(found[2], found[1], v3_options(page, "OPTIONS") + inherited)


def describe(flags: Sequence[Flag], indent: str = "") -> str:
    return "\n".join(wrap(f"`{f'-{flag.letter}, ' if flag.letter else ''}{flag.spelling()}`: {escape(flag.text)}", indent + "- ")
                     for flag in flags)


def listed(title: str, flags: Sequence[Flag]) -> str:
    return f" {title} " + ", ".join(f"`{flag.spelling()}`" for flag in flags) + "." if flags else ""


def entries(commands: Sequence[Command]) -> str:
    """A flag that several commands describe in the same words is described once."""
    uses = collections.Counter((flag.name, flag.text) for command in commands for flag in command.flags if flag.text != IGNORED)
    shared: dict[str, Flag] = {}
    items = []
    for command in commands:
        own, common = [], []
        for flag in command.flags:
            if uses[flag.name, flag.text] > 1 and shared.setdefault(flag.name, flag).text == flag.text:
                common.append(flag)
            elif flag.text != IGNORED:
                own.append(flag)
        ignored = [dataclasses.replace(flag, value="") for flag in command.flags if flag.text == IGNORED]
        text = escape(command.summary) + listed("Takes", common) + listed("Ignores", ignored)
        items += [wrap(f"**`{command.usage}`**: {text}", "- "), describe(own, "  ")]
    once = [dataclasses.replace(shared[name], value="") for name in sorted(shared)]
    return "Several commands take these flags:\n\n" + describe(once) + "\n\nThe commands are:\n\n" + "\n".join(filter(None, items))


def make_page(prefix: str) -> str:
    conclave = [command for name in conclave_names(prefix) for command in conclave_commands(prefix, ["conclave", name])]
    v3_flags = v3_options(read_help(prefix, ["conclavectl"]), "OPTIONS")
    v2 = [match(r"\s+([a-z-]+)", line)[1] for line in section(read_help(prefix, ["conclavectl"], "2"), "COMMANDS")]
    if not (v3_flags and v2):
        raise HelpError("found no global flags, or no v2 commands")
    return PAGE.format(conclave=entries(conclave), v3_flags=describe(v3_flags),
                       v3=entries(list(v3_commands(prefix, ["conclavectl"], v3_flags))),
                       v2=wrap(", ".join(f"`{name}`" for name in v2) + "."))
