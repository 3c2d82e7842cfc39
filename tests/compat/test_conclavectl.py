"""conclavectl prints what etcdctl prints for the scripts of ctl/, and has its flags.

On etcd servers, the reference is Debian's etcdctl 3.4. On Conclave, it is a recording of etcdctl 3.5.
"""

import os
import re
import signal
import subprocess

from tests.compat.comparison import etcd_target, expect_recorded, program_of_35, recording, scripts, transcript, verdict
from tests.compat.ctl_scripts import COMMAND_S, ETCDCTL, CtlSide, commands_of, compare_script, conclave_target, conclavectl, members_of
from tests.lib import expect, options

SCRIPTS = scripts("ctl")


def transcript_on_conclave(script, program):
    parts = []
    with CtlSide(conclave_target(), program, members_of(script)) as side:
        for _, command, stdin in commands_of(script, {"35"}):
            result = side.do(command, stdin)
            expect(f"{command.line} ends within {COMMAND_S} s", result[0] != -signal.SIGKILL)
            parts.append(transcript(command.line, *result))
        side.cluster.stop(settle=False)  # A script may enable auth or remove members.
    return "".join(parts)


def help_page(program, path):
    """The commands and the flags that it names."""
    text = subprocess.run([program, *path, "--help"], capture_output=True, text=True, check=False,
                          env={**os.environ, "ETCDCTL_API": "3"}).stdout
    listed = text.partition("COMMANDS:\n")[2].partition("\nOPTIONS:")[0]
    commands = [line.split("\t")[1].split() for line in listed.splitlines() if line.startswith("\t")]
    return commands, set(re.findall(r"^ +(?:-\w, )?--([\w-]+)", text, re.M))


def flags_of(etcdctl):
    """One line for each command."""
    paths = [[], *(path for path in help_page(etcdctl, [])[0] if path[0] != "migrate")]
    return "".join(" ".join(["etcdctl", *path]) + ":" + "".join(f" {flag}" for flag in sorted(help_page(etcdctl, path)[1])) + "\n"
                   for path in paths)


@options(cases=SCRIPTS, namespaces=True)
def test_on_etcd(script, ctl="", verbose=False):
    return compare_script(script, CtlSide, etcd_target(), ETCDCTL, conclavectl(ctl), verbose=verbose)


@options(cases=SCRIPTS, namespaces=True)
def test_on_conclave(script, ctl=""):
    expect_recorded(f"ctl-{script.stem}", transcript_on_conclave(script, conclavectl(ctl)))


@options(cases=["3.4", "3.5"])
def test_has_flags_of(version, ctl=""):
    lines, differences = (flags_of(ETCDCTL) if version == "3.4" else recording("ctl-flags")).splitlines(), []
    for line in lines:
        command, _, flags = line.partition(":")
        if missing := set(flags.split()) - help_page(conclavectl(ctl), command.split()[1:])[1]:
            differences.append(f"{command}: no flag {', '.join(sorted(missing))}")
    return verdict(len(lines), "commands", differences)


@options(cases=SCRIPTS, name="etcd35/conclavectl-{}", namespaces=True)
def test_on_etcd35(script, ctl="", verbose=False):
    return compare_script(script, CtlSide, etcd_target(program_of_35("etcd")), program_of_35("etcdctl"), conclavectl(ctl),
                          {"35"}, verbose)


@options(cases=SCRIPTS, name="etcd35/recording-ctl-{}", namespaces=True)
def test_recorded_script(script, record=False):
    expect_recorded(f"ctl-{script.stem}", transcript_on_conclave(script, program_of_35("etcdctl")), record)


@options(name="etcd35/recording-ctl-flags", needs=[])
def test_recorded_flags(record=False):
    expect_recorded("ctl-flags", flags_of(program_of_35("etcdctl")), record)
