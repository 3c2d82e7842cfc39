"""Runs store_tool.c."""

import os
import subprocess

from tests.lib import Failure, expect
from tests.lib.bucket import ACCESS_KEY_ID, SECRET_ACCESS_KEY
from tests.lib.places import GCC_BUILD

PROGRAM = "tests/recovery/store_tool"
WITH_TOOL = [f"gcc:{PROGRAM}"]  # the needs of a test that uses it


class Tool:
    """Its environment has only PATH and the given variables."""

    def __init__(self, *flags, **environment):
        self.flags, self.environment = flags, {"PATH": os.environ["PATH"], **environment}

    def having(self, *flags, **environment):
        return Tool(*self.flags, *flags, **{**self.environment, **environment})

    def start(self, *words, stdin=subprocess.PIPE):
        return subprocess.Popen([GCC_BUILD / PROGRAM, *self.flags, *map(str, words)], env=self.environment, stdin=stdin,
                                stdout=subprocess.PIPE, stderr=subprocess.PIPE)

    def run(self, *words, data=b""):
        """Returns the exit status, the output and the error."""
        with self.start(*words) as process:
            output, error = process.communicate(data)
        error = error.decode(errors="replace")
        for secret in filter(None, [ACCESS_KEY_ID, SECRET_ACCESS_KEY, *(
                self.environment.get(f"AWS_{name}") for name in ("ACCESS_KEY_ID", "SECRET_ACCESS_KEY", "SESSION_TOKEN"))]):
            expect(f"the error {error!r} has no credential", secret not in error)
        return process.returncode, output, error

    def __call__(self, *words, data=b""):
        status, output, error = self.run(*words, data=data)
        expect(f"{words}: {error}", status, 0)
        return output

    def fails(self, code, text, *words, data=b""):
        """Returns the error."""
        status, _, error = self.run(*words, data=data)
        if status != 1 or not error.startswith(f"{code}: ") or text not in error:
            raise Failure(f"{words}: got status {status} and {error!r}, wanted {code} with {text!r}")
        return error

    def objects(self, location, prefix="", count=10**6):
        """Names, sizes and times."""
        lines = (line.split(" ", 2) for line in self("list", location, prefix, count).decode().splitlines())
        return [(name, int(size), int(time_ms)) for size, time_ms, name in lines]

    def names(self, *args):
        return [name for name, _, _ in self.objects(*args)]
