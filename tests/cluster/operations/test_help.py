"""How `conclave` shows its commands and flags, and what it says to a typo."""

import os
import pty
import subprocess

from tests.lib import Target, expect, expect_in, options

NOT_ETCD = "etcd has no such commands"


def conclave(*words: str, status: int = 0) -> subprocess.CompletedProcess[str]:
    done = subprocess.run([Target.from_environment().program, *words], capture_output=True, text=True, timeout=60, check=False)
    expect(f"the status of {words} after {done.stderr!r}", done.returncode, status)
    return done


def help_at_terminal() -> str:
    screen, terminal = pty.openpty()
    text = b""
    with subprocess.Popen([Target.from_environment().program, "--help"], stdout=terminal), open(screen, "rb", 0) as reader:
        os.close(terminal)
        try:
            while part := reader.read(4096):
                text += part
        except OSError:  # That is how a terminal ends.
            pass
    return text.decode().replace("\r", "")


@options(not_on_etcd=NOT_ETCD)
def test_help_is_one_screen() -> None:
    commands, flags = conclave("help").stdout, conclave("help", "flags").stdout
    expect_in("  conclave init ", commands)
    expect(f"one screen: {commands}", len(commands.splitlines()) <= 24)
    expect_in("  --listen-client-urls ", flags)
    expect("--help at a terminal", help_at_terminal(), commands)
    expect("--help in a pipe", conclave("--help").stdout, commands)
    of_etcd = subprocess.check_output(["etcd", "--help"], executable=Target.from_environment().program, text=True)
    expect("--help under the name etcd", of_etcd, f"{commands}\n{flags}")
    for words in ["token", "create"], ["gateway"], ["clean"]:
        expect(f"the help of {words}", conclave("help", *words).stdout, conclave(*words, "--help").stdout)


@options(not_on_etcd=NOT_ETCD)
def test_mistyped_command_gets_a_suggestion() -> None:
    for typo, meant in ("stauts", "status"), ("Init", "init"), ("gatway", "gateway"):
        expect_in(f'did you mean "{meant}"?', conclave(typo, status=1).stderr)
    expect_in("or conclavectl --help", conclave("put", "a", "b", status=1).stderr)
    expect_in("is not a valid flag", conclave("name=a", status=1).stderr)
    expect_in('unknown command "nonsense"', conclave("help", "nonsense", status=1).stderr)


@options(not_on_etcd=NOT_ETCD)
def test_bash_completes_commands_and_flags() -> None:
    script = conclave("completion", "bash").stdout + 'COMP_WORDS=("$@"); COMP_CWORD=$(($# - 1)); _conclave; echo "${COMPREPLY[@]}"'
    for words, wanted in (["sta"], "status"), (["cl"], "clean"), (["token", "cr"], "create"), (["setup", "--ins"], "--insecure"):
        said = subprocess.check_output(["bash", "-c", script, "bash", Target.from_environment().program, *words], text=True)
        expect(f"the completion of {words}", said.split(), [wanted])
