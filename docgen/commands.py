"""Makes docs/commands.md from the help of the installed programs.

It runs nothing but --help, and finds the commands in the help itself. The programs imitate the
help pages of several tools, so there is a pattern for each form of a flag. A flag or a list of
commands that matches none is an error, because skipping it would leave a gap that nobody sees.
"""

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
# "--output simple, -o simple  text" and "-p  text"
V2_FLAG = re.compile(r" +(?P<names>-\S+(?: \w+)?(?:, -\S+(?: \w+)?)*)  +(?P<text>\S.*)")
DEFAULT = re.compile(r"(.*) \(default:? (\S+)\)")

PAGE = """\
# Commands

This page lists every command of `conclave` and `conclavectl`, with all of its flags. `make docs` generates it from the
programs' `--help`, which also has a longer description of many commands.

A flag is shown with its default value, as in `--timeout=2m`. A flag without a default is shown with a placeholder in
capitals, as in `--name=VALUE`. A flag that is shown without a value is a switch, which is off unless its description says
otherwise.

- [conclave](#conclave) sets up and administers the host on which it runs.
- [conclavectl](#conclavectl) is the client. It has the commands of `etcdctl`, and some more.
- [conclavectl for the v2 API](#conclavectl-for-the-v2-api) has the commands of `etcdctl` for the older API.

## conclave

Without a command, `conclave` runs a member or a proxy. Its flags are then the [settings](configuration.md).

`conclave restore` has two forms. The second form applies on a host without managed certificates, or if you pass
`--config-file`. In the [pods of the Helm chart](kubernetes.md), only `status`, `doctor`, `backup`, `rescue` and
`reset-password` are available.

{conclave}

## conclavectl

The manual page, `man conclavectl`, describes the environment variables and the exit statuses. These flags apply to every
command:

{v3_flags}

{v3}

## conclavectl for the v2 API

Set the environment variable `ETCDCTL_API=2` to use these commands. The following flags apply to every command, and you must
put them before the name of the command:

{v2_flags}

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
    name: str  # "lease grant"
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


def command_of(words: list[str], usage: str, summary: str, flags: list[Flag]) -> Command:
    usage = re.sub(r"\[(flags|options|command options)\]| \(.*\)", "", usage)
    summary = summary[0].upper() + summary[1:].rstrip(".") + "."
    return Command(" ".join(words[1:]), " ".join(usage.split()), " ".join(summary.split()),
                   [flag for flag in flags if flag.name != "--help"])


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
    yield command_of(words, found["usage"], found["summary"], [conclave_flag(line) for line in lines])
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


def v2_flag(line: str) -> Flag:
    found = match(V2_FLAG, line)
    (name, *placeholder), *others = (spelling.split() for spelling in found["names"].split(", "))
    default = DEFAULT.fullmatch(found["text"])
    value = default[2].strip('"') if default else "VALUE" if placeholder else ""
    text = default[1] if default else found["text"]
    return Flag(name, value, text, next((other[0][1] for other in others if len(other[0]) == 2), ""))


def ctl_flags(page: str, title: str, api: str) -> list[Flag]:
    flags = [(v2_flag if api == "2" else v3_flag)(line) for line in section(page, title)]
    return [flag for flag in flags if flag.name != "--help"]


def ctl_commands(prefix: str, words: list[str], api: str, common: list[Flag]) -> Iterator[Command]:
    page = read_help(prefix, words, api)
    if children := section(page, "COMMANDS"):
        for line in children:
            child = match(r"\s+(?P<name>[a-z-]+(?: [a-z-]+)*)(?P<alias>, h)?(?:\t|  )", line)
            if child["alias"]:  # The help command of the v2 API has no help of its own.
                yield Command("help", "help [command]", "Show the help of a command.", [])
            else:
                yield from ctl_commands(prefix, [*words, *child["name"].split()], api, common)
        return
    found = match(r"NAME:\n.*? - (.+)\n\nUSAGE:\n\s+conclavectl (.+)", page)
    # The flags of a command's group, such as --cluster of endpoint, are among its global options.
    inherited = [flag for flag in ctl_flags(page, "GLOBAL OPTIONS", api) if flag not in common]
    yield command_of(words, found[2], found[1], ctl_flags(page, "OPTIONS", api) + inherited)


def describe(flags: Sequence[Flag]) -> str:
    """An indented block with one flag a line."""
    lefts = [(f"-{flag.letter}, " if flag.letter else "") + flag.spelling() for flag in flags]
    width = max(map(len, lefts))
    return "\n".join(wrap(flag.text, f"    {left:{width}}  ") for left, flag in zip(lefts, flags))


def entries(commands: Sequence[Command], program: str, suffix: str = "") -> str:
    """`program` precedes each usage that does not name the program itself."""
    parts = []
    for command in commands:
        parts += [f"### {program or 'conclave'} {command.name}{suffix}", wrap(escape(command.summary)),
                  "    " + f"{program} {command.usage}".strip()]
        if command.flags:
            parts += ["Flags:", describe(command.flags)]
    return "\n\n".join(parts)


def make_page(prefix: str) -> str:
    conclave = [command for name in conclave_names(prefix) for command in conclave_commands(prefix, ["conclave", name])]
    v3_flags = ctl_flags(read_help(prefix, ["conclavectl"]), "OPTIONS", "3")
    v2_flags = ctl_flags(read_help(prefix, ["conclavectl"], "2"), "GLOBAL OPTIONS", "2")
    if not (v3_flags and v2_flags):
        raise HelpError("found no global flags")
    return PAGE.format(
        conclave=entries(conclave, ""),
        v3_flags=describe(v3_flags),
        v3=entries(list(ctl_commands(prefix, ["conclavectl"], "3", v3_flags)), "conclavectl"),
        v2_flags=describe(v2_flags),
        v2=entries(list(ctl_commands(prefix, ["conclavectl"], "2", v2_flags)), "conclavectl", " (v2)"))
