"""Starts Conclave with right and wrong settings, and says where it does not do what etcd does.

Each line of settings.txt is one start, and each section one test. The tests run in namespaces, because a few lines
listen on ports of their choice.
"""

import concurrent.futures
import os
import shlex
import subprocess
import tempfile
import urllib.error
import urllib.request

from tests.compat.comparison import HERE, program_of_35, verdict
from tests.lib import Failure, Skip, options, processes, until
from tests.lib.ports import free_port

START_S = 60  # a bound, not an expectation: a row ends when the server serves or ends


def is_serving(port):
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/health", timeout=2) as answer:
            return answer.status == 200
    except urllib.error.HTTPError as error:
        return error.code == 421  # it serves, by --host-whitelist not us
    except OSError:
        return False


def start(program, words, work):
    """("serves", "") or ("ends", the line that says why)."""
    client, peer = free_port(), free_port()
    urls = (f"http://127.0.0.1:{client}", f"http://127.0.0.1:{peer}")
    base = {"data-dir": os.path.join(work, "data"), "listen-client-urls": urls[0], "advertise-client-urls": urls[0],
            "listen-peer-urls": urls[1], "initial-advertise-peer-urls": urls[1], "initial-cluster": f"default={urls[1]}"}
    env = {"PATH": os.environ["PATH"], "ETCD_UNSUPPORTED_ARCH": os.uname().machine}
    flags, in_file = [], []
    for word in words:
        name = word.split("=")[0].lstrip("-")
        if word.startswith("ETCD_"):
            key, value = word.split("=", 1)
            env[key] = value
        elif word.startswith("file:"):
            in_file.append(word[5:].replace("\\n", "\n"))
        else:
            flags.append(word)
            base.pop(name, None)
    if in_file:
        path = os.path.join(work, "conf.yml")
        with open(path, "w", encoding="utf-8") as f:
            f.writelines(f"{name}: {value}\n" for name, value in base.items())
            f.writelines(line + "\n" for line in in_file)
        flags = ["--config-file", path]
    else:
        flags = [f"--{name}={value}" for name, value in base.items()] + flags
    log = os.path.join(work, "log")
    with open(log, "wb") as out:
        process = subprocess.Popen([program, *flags], cwd=work, env=env, stdout=out, stderr=out, stdin=subprocess.DEVNULL)
    try:
        until("it serves or ends", lambda: process.poll() is not None or is_serving(client), START_S, 0.1)
        if process.returncode is None:
            return "serves", ""
    except Failure:
        pass  # reported below, with the log
    finally:
        ended = process.poll() is not None
        processes.end(process, START_S)
    with open(log, encoding="utf-8", errors="replace") as f:
        lines = [line.strip() for line in f if line.strip()]
    if not ended:
        return "neither serves nor ends", lines[-1] if lines else ""
    wanted = [line for line in lines if "usage" not in line.lower()]
    marks = (" E | ", " C | ", '"fatal"', '"error"', "invalid", "error ", "conclave: ")
    return "ends", next((line for line in reversed(wanted) if any(m in line for m in marks)), "")


def read_sections():
    """The rows below each heading, as (verdict of etcd, settings, why Conclave differs or "")."""
    sections, heading = {}, ""
    for line in (HERE / "settings.txt").read_text(encoding="utf-8").splitlines():
        if line.startswith("#"):
            heading = "-".join(line.split()[1:])
        elif line.strip():
            outcome, rest = line.split(None, 1)
            sections.setdefault(heading, []).append((outcome, *(part.strip() for part in (rest + "  ! ").split("  ! ")[:2])))
    return sections


def check(rows, program, is_etcd, words, verbose):
    """If there are words, only the rows that contain one of them are tried."""
    def difference(row):
        outcome, text, why = row
        wanted = {"serves": "ends", "ends": "serves"}[outcome] if why and not is_etcd else outcome
        with tempfile.TemporaryDirectory(prefix="conclave-settings-") as work:
            state, line = start(program, shlex.split(text), work)
        report = f"{text}: it {state} {line[:300]}"
        if verbose:
            print(report, flush=True)
        return report if state != wanted else None

    rows = [row for row in rows if not words or any(word in " ".join(row) for word in words)]
    if not rows:
        raise Skip("no row of this section has one of the words")
    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        return verdict(len(rows), "starts", list(filter(None, pool.map(difference, rows))))


@options(cases=read_sections(), name="settings/{}", namespaces=True, not_on_etcd="the table is that of etcd 3.5")
def test_section(rows, target, words=(), verbose=False):
    return check(rows, target.program, False, words, verbose)


@options(cases=read_sections(), name="etcd35/settings-{}", namespaces=True, needs=[])
def test_section_is_right_about_etcd(rows, etcd="", words=(), verbose=False):
    return check(rows, etcd or program_of_35("etcd"), True, words, verbose)
