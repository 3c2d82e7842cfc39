"""Drives `conclave-restore --follow-into` on an etcd member of the harness, as `conclave adopt` does (restore/follow.h)."""

import json
import os
import shutil
import subprocess
import threading

from tests.lib import Failure, until


class Follower:
    """Keeps a converted copy current from a thread of its own, until `finish` or `kill`."""

    def __init__(self, member, wal_dir="", election_ms=1000, etcd_version="", dir_name="adopting"):
        self.member, self.dir = member, os.path.join(member.dir, dir_name)
        os.makedirs(self.dir, exist_ok=True)
        program = os.path.join(os.environ["CONCLAVE_PREFIX"], "libexec/conclave/conclave-restore")
        self.argv = [program, "--take-over", member.data_dir, "--wal-dir", wal_dir, "--follow-into", self.dir,
                     "--election-timeout", str(election_ms), "--etcd-version", etcd_version]
        self.remarks = []
        self.start()

    def start(self):
        self.proc = subprocess.Popen(self.argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.status = {}
        self.resume()

    def ask(self, request):
        try:
            os.write(self.proc.stdin.fileno(), request)
        except BrokenPipeError:
            pass
        for line in self.proc.stdout:
            response = json.loads(line)
            if not response.keys() & {"progress", "warning"}:
                return response
            self.status = {}  # What was ready may be converted again.
            self.remarks += response.values()
        return {"error": f"it has exited with status {self.proc.wait()}"}

    def run(self, paused):
        while "error" not in self.status and not paused.wait(0 if self.status.get("busy") else 0.025):
            self.status = self.ask(b"a")

    def resume(self):
        self.status = {key: text for key, text in self.status.items() if key == "error"}
        self.paused = threading.Event()
        self.thread = threading.Thread(target=self.run, args=[self.paused], daemon=True)
        self.thread.start()

    def pause(self):
        self.paused.set()
        self.thread.join()

    def kill(self):
        self.proc.kill()
        self.pause()
        self.proc.wait()

    def await_ready(self, timeout_s=60):
        def is_ready():
            if "error" in self.status:
                raise Failure(f"the follower of {self.member.name}: {self.status['error']}; before: {self.remarks}")
            return self.status.get("ready")
        until(lambda: f"the copy of {self.member.name} is ready: {self.status}, {self.remarks}", is_ready, timeout_s)

    def finish(self):
        """After etcd has stopped. Returns the error, or None."""
        self.pause()
        error = self.status.get("error") or self.ask(b"f").get("error")
        self.proc.stdin.close()
        self.proc.wait()
        return error

    def install(self):
        shutil.rmtree(self.member.data_dir)
        os.rename(self.dir, self.member.data_dir)
