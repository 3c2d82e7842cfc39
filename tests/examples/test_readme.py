"""`./run` and the trial of examples/README.md, with the page's own commands. hosts/guide and hosts/adoption have the others."""

import os
import re
import shutil
import signal
import subprocess
import tempfile
import urllib.request
from pathlib import Path

from tests.lib import TOP, Client, crashes, expect, expect_in, options, until
from tests.lib.places import GCC_BUILD, objects_of_usual_build

SERVICE = "/services/web/1\n10.0.0.7:8080\n"


def make_clone(top):
    """It gets the objects of the usual build, so that ./run has little to compile."""
    for path in TOP.iterdir():
        if not path.name.startswith(".") and path.name != "build" and path.suffix != ".data":
            (top / path.name).symlink_to(path)
    for path in sorted(objects_of_usual_build(), key=lambda path: path.stat().st_mtime_ns):
        copy = top / "build/run" / path.relative_to(GCC_BUILD)
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(path, copy)


def has_console(port):
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/console/", timeout=30) as response:
        return expect_in("Conclave", response.read().decode())


def run_serves(top):
    run = subprocess.Popen([top / "run"], cwd=top)
    until("./run serves", lambda: expect("./run has not ended", run.poll() is None) and has_console(2379), 600, 0.5, OSError)
    with Client(["127.0.0.1:2379"]) as client:
        client.put("key", "value")
        expect("the value", client.get("key")[0].value, b"value")
    run.send_signal(signal.SIGINT)
    expect("its status after Ctrl-C", run.wait(60), -signal.SIGINT)
    programs = top / "build/root/libexec/conclave"
    expect("what it has built", sorted(path.name for path in programs.iterdir() if not path.is_symlink()), ["gatewayd", "raftd", "stored"])
    expect_in("Usage", subprocess.check_output([top / "build/root/bin/conclave", "status", "--help"], text=True))
    expect("whether its first use has built conclave-admin", not (programs / "conclave-admin").is_symlink())


class Shell:
    def __init__(self, top):
        self.bash = subprocess.Popen(["bash"], cwd=top, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def enter(self, command):
        """Returns the output of a command, which has to succeed."""
        print(f"{command}\necho status $?", file=self.bash.stdin, flush=True)
        output = ""
        while not (line := expect("the shell runs", self.bash.stdout.readline())).startswith("status "):
            output += line
        expect(f"{command}\n{output}", line, "status 0\n")
        return output


def trial_works(top):
    page, shell = (TOP / "examples/README.md").read_text(), Shell(top)
    commands = "".join(re.findall(r"^```sh\n(.*?)^```", page, re.M | re.S)).replace("\\\n", "").splitlines()

    def wait_service(wanted):
        until(f"the services are {wanted!r}", lambda: shell.enter("conclavectl get --prefix /services/") == wanted)

    def wait_members():
        shell.enter("until conclavectl endpoint health --cluster; do sleep 0.2; done")

    # What a reader has seen happen before typing the next line
    effects = {"until": wait_members, "conclavectl register": lambda: wait_service(SERVICE), "kill %1": lambda: shell.enter("wait %1; true"),
               "kill %5": lambda: wait_service(""), "conclave --config-file": wait_members}
    outputs = []
    for command in commands:
        outputs.append(shell.enter(command))
        for start in [start for start in effects if command.startswith(start)]:
            effects.pop(start)()
    expect("commands that the page lacks", list(effects), [])
    expect("how often the service was printed", outputs.count(SERVICE), 2)
    expect("the members in the table", len(re.findall(r"\| +http://127", "".join(outputs))), 3)
    has_console(3379)
    shell.enter(re.search(r"`(kill \$.*?)`", page)[1] + "; wait")
    expect("the data", sorted(name for name in os.listdir(top) if name.endswith(".data")), [f"node{n}.data" for n in (1, 2, 3)])
    expect("crashes", [line for path in top.glob("build/*.log") for line in crashes.find(path.read_text())], [])


@options(needs=["gcc:all"], namespaces=True, timeout_s=900)
def test_readme():
    with tempfile.TemporaryDirectory() as name:
        make_clone(Path(name))
        run_serves(Path(name))
        trial_works(Path(name))
