"""What ./release refuses, and what a failure leaves behind. It runs in a small repository with stand-ins for the tools."""

import contextlib
import os
import shutil
import subprocess
import tempfile
from pathlib import Path

from tests.lib import TOP, expect, expect_in, options
from tests.lib.commands import succeeds
from tests.lib.places import GCC_BUILD

FILES = {
    ".gitignore": "/build\n",
    "configure.ac": "AC_INIT([conclave], [1.2.3])\n",
    "debian/changelog": "conclave (1.2.3) bookworm; urgency=medium\n\nconclave (1.2.2) bookworm; urgency=medium\n",
    "chart/Chart.yaml": 'version: 1.2.3\nappVersion: "1.2.3"\n',
    "CHANGELOG.md": "# Changes\n\n## 1.2.3\n\n## 1.2.2\n",
    "README.md": "podman run localhost/conclave:1.2.3\n",
    "tests/compat/releases.txt": "1.2.2 0123abc 3\n",
    ".ci/run": "#!/bin/sh\necho the tests run\nexit 1\n",
}
REAL_TOOLS = "awk bash dirname dpkg git ls mkdir mktemp realpath rm sed tail".split()
FAKE_TOOLS = "age cc dpkg-buildpackage dpkg-checkbuilddeps helm make patchelf update-ca-certificates xz".split()
# The file, the text in it that is replaced, the replacement, and the complaint.
DISAGREEMENTS = {
    "debian": ("debian/changelog", "1.2.3", "1.2.4", 'debian/changelog has "1.2.4"'),
    "chart": ("chart/Chart.yaml", "version: 1.2.3", "version: 1.2.2", '  version in chart/Chart.yaml has "1.2.2"'),
    "image": ("chart/Chart.yaml", '"1.2.3"', '"1.2.2"', 'appVersion in chart/Chart.yaml has "1.2.2"'),
    "changelog": ("CHANGELOG.md", "## 1.2.3", "## Unreleased\n\n## 1.2.3", 'CHANGELOG.md has "Unreleased"'),
    "example": ("README.md", "1.2.3", "1.2.2", 'README.md:1 has "1.2.2"'),
    "released": ("tests/compat/releases.txt", "1.2.2", "1.2.3", "1.2.3 was already released from the commit 0123abc"),
}


class Project:
    def __init__(self, scratch):
        self.top, self.tools, self.out = scratch / "clone", scratch / "tools", scratch / "out"
        own = {name: (TOP / name).read_text() for name in ("release", "tests/build.sh")}
        for name, text in (FILES | own).items():
            self.write(self.top / name, text)
        for name in FAKE_TOOLS:
            self.write(self.tools / name, "#!/bin/sh\n")
        self.write(self.tools / "autoreconf", "#!/bin/sh\necho autoreconf is broken\nexit 1\n")
        for name in REAL_TOOLS:
            (self.tools / name).symlink_to(shutil.which(name))
        self.out.mkdir()
        self.env = {"PATH": str(self.tools), "GIT_CONFIG_NOSYSTEM": "1", "HOME": os.fspath(scratch)}
        self.git("init", "-q")
        self.commit()

    @staticmethod
    def write(path, text):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(0o755)

    def git(self, *words):
        succeeds("git", "-c", "user.name=test", "-c", "user.email=test@example.org", *words, cwd=self.top, env=self.env)

    def commit(self):
        self.git("add", "-A")
        self.git("commit", "-qm", "change")

    def refuses(self, complaint, *flags):
        """Returns the output."""
        before = sorted(self.out.rglob("*"))
        done = subprocess.run([self.top / "release", *flags, self.out / "release"], env=self.env, stdout=subprocess.PIPE,
                              stderr=subprocess.STDOUT, text=True, timeout=60, check=False)
        expect_in(complaint, done.stdout)
        expect("the exit status", done.returncode, 1)
        expect("what is left behind", sorted(self.out.rglob("*")), before)
        return done.stdout

    def refuses_at_once(self, complaint):
        expect("it has begun to work", "the tests run" in self.refuses(complaint), False)


@contextlib.contextmanager
def project():
    with tempfile.TemporaryDirectory() as scratch:
        p = Project(Path(scratch))
        expect_in("can be released as 1.2.3", succeeds(p.top / "release", "--check", env=p.env))
        yield p


@options(needs=(), cases=["README.md", "untracked.c"])
def test_refuses_uncommitted(name):
    with project() as p:
        (p.top / name).write_text("changed")
        p.refuses_at_once(f" {name}")


@options(needs=(), cases=DISAGREEMENTS)
def test_refuses_version_of(case):
    name, old, new, complaint = case
    with project() as p:
        (p.top / name).write_text(FILES[name].replace(old, new))
        p.commit()
        p.refuses_at_once(complaint)


@options(needs=())
def test_refuses_without_its_tools():
    with project() as p:
        p.write(p.tools / "dpkg-checkbuilddeps", "#!/bin/sh\nexit 1\n")
        p.refuses_at_once("build dependencies are missing")
        for name in "helm", "patchelf":
            (p.tools / name).unlink()
        p.refuses_at_once("these programs are missing: helm patchelf")


@options(needs=())
def test_keeps_an_existing_directory():
    with project() as p:
        p.write(p.out / "release/SHA256SUMS", "")
        p.refuses_at_once("exists already")


@options(needs=())
def test_failures_leave_nothing():
    with project() as p:
        expect("it builds after failed tests", "building" in p.refuses("the tests have failed"), False)
        output = p.refuses("cannot build the source archive", "--tested")
        expect_in("autoreconf is broken\nrelease: cannot build", output)
        expect("--tested runs the tests", "the tests run" in output, False)


@options(needs=["gcc"])
def test_source_archive_names_only_files_that_exist():
    """A file that was moved without its line in a subdir.am breaks `make dist`, and no other target."""
    rule = "list-dist: ; @echo $(DIST_SOURCES) $(EXTRA_DIST)"
    names = succeeds("make", "-s", "-C", GCC_BUILD, "-f", "Makefile", "-f", "-", "list-dist", input=rule).split()
    expect("README.md is among them", "README.md" in names)
    expect("files that do not exist", [name for name in names if not (TOP / name).exists()], [])
