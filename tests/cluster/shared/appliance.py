"""Plays the service manager for a member, and runs commands that ask questions."""

import os
import socket
import subprocess
import sys
import threading

from tests.lib import until

# Passes descriptors as systemd does: from 3 on, with LISTEN_PID set to the pid that the program will have.
PASS_ON = """import os, socket, sys
s = socket.socket(socket.AF_UNIX)
s.connect(sys.argv[1])
fds = socket.recv_fds(s, 1, 16)[1]
s.close()
for i, fd in enumerate([os.dup2(fd, 100 + fd, False) for fd in fds]):
    os.dup2(fd, 3 + i)
os.closerange(3 + len(fds), 200)
os.execve(sys.argv[2], sys.argv[2:], {**os.environ, "LISTEN_PID": str(os.getpid()), "LISTEN_FDS": str(len(fds))})"""


class Manager:
    """Plays systemd for one member: it hears the notifications and keeps the descriptor store."""

    def __init__(self, member):
        self.member, self.args = member, member.args
        self.state, self.store = {}, {}
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.socket.bind(member.dir + "/notify")
        self.door = socket.create_server(member.dir + "/door", family=socket.AF_UNIX)
        threading.Thread(target=self.listen, daemon=True).start()

    def listen(self):
        while True:
            text, fds, _, _ = socket.recv_fds(self.socket, 8192, 1)
            said = dict(line.split("=", 1) for line in text.decode().splitlines())
            if "FDSTORE" in said:
                self.store[said["FDNAME"]] = fds[0]
            if "FDSTOREREMOVE" in said:
                os.close(self.store.pop(said["FDNAME"]))
            self.state.update(said)

    def start(self, *flags):
        """Returns when the process has its sockets. wait() awaits what it then reports."""
        m = self.member
        self.state.clear()
        m.args = lambda: ["env", f"NOTIFY_SOCKET={m.dir}/notify", "LISTEN_FDNAMES=" + ":".join(self.store),
                          sys.executable, "-c", PASS_ON, m.dir + "/door", *self.args(), *flags]
        m.launch()
        with self.door.accept()[0] as s:
            socket.send_fds(s, [b"x"], list(self.store.values()))

    def slot(self):
        return self.state["STATUS"].rpartition("; restart-slot=")[2]

    def wait(self, key, text):
        until(lambda: f"{key} has '{text}': {self.state}", lambda: text in self.state.get(key, ""))


def run(*args, answers=""):
    p = subprocess.run(args, input=answers, capture_output=True, text=True, timeout=60, check=False)
    return p.returncode, p.stdout + p.stderr
