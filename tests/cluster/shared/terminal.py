"""Runs a program at a pseudo-terminal."""

import os
import pty
import select
import subprocess
import termios

from tests.lib import until


class Terminal:
    """A program whose standard streams are a terminal of its own."""

    def __init__(self, args):
        self.ours, self.its = pty.openpty()
        self.shown = b""
        # A test run that a script starts in the background ignores these signals, and passes that on.
        self.process = subprocess.Popen(
            ["setsid", "--ctty", "--wait", "env", "--default-signal=INT,QUIT", *args],
            stdin=self.its, stdout=self.its, stderr=self.its,
            env={"ETCDCTL_API": "3", "PATH": os.environ["PATH"]})

    def type(self, keys):
        os.write(self.ours, keys)

    def echoes(self):
        return bool(termios.tcgetattr(self.its)[3] & termios.ECHO)

    def read(self):
        while select.select([self.ours], [], [], 0)[0]:
            self.shown += os.read(self.ours, 4096)
        return self.shown

    def end(self):
        """Its status, when it has ended by itself."""
        until(lambda: f"it ends: {self.shown}",
              lambda: (self.read(), self.process.poll() is not None)[1])
        return self.process.returncode

    def __enter__(self):
        return self

    def __exit__(self, *_):
        if self.process.poll() is None:
            self.process.kill()
            self.process.wait()
        os.close(self.its)  # what is left of the program is told by SIGHUP
        os.close(self.ours)
