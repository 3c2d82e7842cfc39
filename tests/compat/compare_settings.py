#!/usr/bin/python3
"""Starts Conclave with right and wrong settings, and says where it does not do what etcd does.

    CONCLAVE_PREFIX=/tmp/c tests/compat/compare_settings.py [--etcd "$(bench/fetch_etcd35.sh)"] [-v] [WORD ...]

Each line of settings.txt is one start. WORDs choose the lines that contain one of them. For a machine and a
network of its own: a few lines listen where they please. The last line says "N passed, N failed".
"""

import argparse
import concurrent.futures
import os
import shlex
import shutil
import socket
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request

from tests.lib import outcomes

HERE = os.path.dirname(os.path.abspath(__file__))

START_S = 60  # a bound, not an expectation: a row ends when the server serves or ends


def free_ports(count):
    held = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    ports = [s.getsockname()[1] for s in held]
    for s in held:
        s.close()
    return ports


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
    client, peer = free_ports(2)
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
    until = time.monotonic() + START_S
    try:
        while process.poll() is None and time.monotonic() < until:
            if is_serving(client):
                return "serves", ""
            time.sleep(0.02)
    finally:
        ended = process.poll() is not None
        process.terminate()
        try:
            process.wait(START_S)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
    with open(log, encoding="utf-8", errors="replace") as f:
        lines = [line.strip() for line in f if line.strip()]
    if not ended:
        return "neither serves nor ends", lines[-1] if lines else ""
    wanted = [line for line in lines if "usage" not in line.lower()]
    marks = (" E | ", " C | ", '"fatal"', '"error"', "invalid", "error ", "conclave: ")
    return "ends", next((line for line in reversed(wanted) if any(m in line for m in marks)), "")


def read_rows(words):
    """(verdict of etcd, settings, why Conclave differs or "")"""
    rows = []
    with open(os.path.join(HERE, "settings.txt"), encoding="utf-8") as f:
        for line in outcomes.select([line for line in f if line.strip() and not line.startswith("#")], words):
            verdict, rest = line.rstrip("\n").split(None, 1)
            rows.append((verdict, *(part.strip() for part in (rest + "  ! ").split("  ! ")[:2])))
    return rows


def check(programs, row, verbose):
    verdict, text, why = row
    other = {"serves": "ends", "ends": "serves"}[verdict]
    right, told = True, []
    for name, program in programs.items():
        work = tempfile.mkdtemp(prefix="conclave-settings-")
        try:
            state, line = start(program, shlex.split(text), work)
        finally:
            shutil.rmtree(work, ignore_errors=True)
        right = right and state == (other if why and name == "conclave" else verdict)
        told.append(f"    {name:8} {state:6} {line[:300]}")
    if verbose or not right:
        print("\n".join([f"{'passed' if right else 'FAILED'}: {text}", *told]), flush=True)
    return right


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--etcd", help="start this one as well, to see that the table is right about it")
    parser.add_argument("-v", "--verbose", action="store_true")
    parser.add_argument("words", nargs="*")
    args = parser.parse_args()
    programs = {"conclave": os.path.join(os.environ["CONCLAVE_PREFIX"], "bin", "conclave")}
    if args.etcd:
        programs["etcd"] = args.etcd
    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        results = list(pool.map(lambda row: check(programs, row, args.verbose), read_rows(args.words)))
    print(f"{results.count(True)} passed, {results.count(False)} failed")
    return 0 if all(results) and results else 1


if __name__ == "__main__":
    sys.exit(main())
