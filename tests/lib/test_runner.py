"""The runner, on a copy of itself next to planted tests: nothing goes unrun, uncounted or unkilled."""

import contextlib
import os
import pathlib
import re
import shutil
import signal
import subprocess
import tempfile
import textwrap

from tests.lib import TESTS, expect, expect_in, options, processes, until

HEAD = "import os, random, subprocess, threading\nfrom tests.lib import Skip, expect, options, part, until\n"
LEAVES_A_DAEMON = """
    def test_stays():
        child = subprocess.Popen(["sleep", "600"], start_new_session=True)
        open("pid.new", "w").write(str(child.pid))
        os.rename("pid.new", "pid")
        while True:
            try:
                until(lambda: "the moon rises", lambda: False, 600)
            except Exception:
                pass
"""
alone = options(needs=())


class Project:
    """Its needs.sh only records its calls, and exits with the status that a file names."""

    def __init__(self, top):
        self.top = top
        shutil.copytree(TESTS / "lib", top / "tests/lib", ignore=shutil.ignore_patterns("test_*", "__pycache__"))
        for name in "run.py", "__init__.py":
            shutil.copy(TESTS / name, top / "tests")
        self.write("tests/sets.txt", "")
        self.write("tests/ranks.txt", "")
        self.write("tests/needs.sh", f'#!/bin/sh\ncd {top}; echo "$*" >>calls; echo "about $1"; exit $(cat "$1.status" || echo 0)\n')
        (top / "tests/needs.sh").chmod(0o755)

    def write(self, name, text):
        (self.top / name).parent.mkdir(parents=True, exist_ok=True)
        (self.top / name).write_text(HEAD * name.endswith(".py") + textwrap.dedent(text))

    def start(self, *words):
        return subprocess.Popen([self.top / "tests/run.py", *words], cwd=self.top, stdout=subprocess.PIPE, text=True,
                                stderr=subprocess.STDOUT, env={"PATH": os.environ["PATH"], "ETCDCTL_ENDPOINTS": "x"})

    def check(self, *words, status=0, last=None):
        runner = self.start(*words)
        output = runner.communicate()[0]
        expect(f"the status after:\n{output}", runner.returncode, status)
        if last:
            expect(f"the last line of:\n{output}", output.splitlines()[-1], last)
        return output

    def names(self, *words):
        return self.check("-l", *words).split()

    def daemon_lives(self):
        return int((self.top / "pid").read_text()) in processes.processes()


@contextlib.contextmanager
def project():
    with tempfile.TemporaryDirectory() as top:
        yield Project(pathlib.Path(top).resolve())


@alone
def test_finds_new_files_and_counts_each_test_once():
    with project() as p:
        p.write("tests/new/deep/test_some_thing.py", """
            def test_passes(): expect("the shell's variable", os.environ.get("ETCDCTL_ENDPOINTS"), None)
            def test_fails(): expect("the sum", 1 + 1, 3)
            def test_exits(): raise SystemExit(0)
            def test_crashes(): os.abort()
            def test_returns_false(): return False
            def test_yields(): yield
            def test_declines(): raise Skip("no moon")
            def test_fails_in_a_thread():
                thread = threading.Thread(target=expect, args=("a check", False))
                thread.start()
                thread.join()
            """)
        output = p.check(status=1, last="1 passed, 6 failed")
        for text in ("test_some_thing.py:5: the sum: got 2, wanted 3", "skip new/deep/some-thing/declines: no moon",
                     "ended by SIGABRT", "The slowest"):
            expect_in(text, output)


@alone
def test_fails_for_what_would_not_run():
    with project() as p:
        p.write("tests/a/misnamed.py", "def test_one(): pass")
        p.write("tests/a/test_broken.py", "import no_such_module")
        p.write("tests/a/test_empty.py", "def tset_one(): pass")
        p.write("tests/a/test_twice.py", "def test_one(): assert False\ndef test_one(): pass")
        p.write("tests/a/test_typo.py", "@options(timout_s=1)\ndef test_one(): pass")
        p.write("tests/a/test_need.py", "@options(needs=['instal'])\ndef test_one(): pass")
        p.write("tests/a/test_tier.py", "@options(when='long')\ndef test_one(): pass")
        p.write("tests/a/test_class.py", "def test_one(): pass\nclass TestMore:\n    def test_two(self): pass")
        p.write("tests/a/test_async.py", "async def test_one(): pass")
        p.write("tests/a/test_no_cases.py", "@options(cases=[])\ndef test_one(case): pass")
        p.write("tests/a/test_no_seeds.py", "@options(seeds=[])\ndef test_one(seed): pass\ndef test_two(): pass")
        p.write("tests/a/test_hidden.py", "import functools\n@functools.cache\ndef test_one(): pass\ndef test_two(): pass")
        p.write("tests/b/test_sound.py", "def test_sound(): pass")
        p.check("sound", status=1, last="1 passed, 12 failed")


@alone
def test_timeout_ends_the_test_and_its_processes():
    with project() as p:
        p.write("tests/a/test_b.py", LEAVES_A_DAEMON)
        expect_in("did not end within 5 s\n     it was waiting for: the moon rises",
                  p.check("--timeout", "5", status=1, last="0 passed, 1 failed"))
        expect("the daemon lives", p.daemon_lives(), False)


@options(needs=(), cases={number.name: number for number in (signal.SIGINT, signal.SIGTERM, signal.SIGKILL)})
def test_nothing_outlives_the_runner(number):
    with project() as p:
        p.write("tests/a/test_b.py", LEAVES_A_DAEMON)
        runner = p.start()
        until("the test runs", (p.top / "pid").exists)
        runner.send_signal(number)
        expect("the run fails", runner.wait(60) != 0)
        until("the daemon has ended", lambda: not p.daemon_lives())


@alone
def test_early_exit_is_a_failure():
    with project() as p:
        p.write("tests/a/test_b.py", "def test_exits(): os._exit(0)")
        expect_in("exited before the test had returned", p.check(status=1, last="0 passed, 1 failed"))


@alone
def test_chooses_by_folder_file_and_name():
    with project() as p:
        p.write("src/kv/kv.c", "")
        p.write("src/wal/wal.c", "")
        p.write("tests/sets.txt", "src/kv: api/keys/put\n api/other\nquick: put-twice\n")
        p.write("tests/ranks.txt", "# Why.\nslow api/keys put-twice\nlong api keys/r*\n")
        p.write("tests/api/helper.py", "")
        p.write("tests/api/test_keys.py", """
            def test_put(): pass
            def test_put_twice(): pass
            def test_rare(): pass
            """)
        p.write("tests/api/test_other.py", "@options(covers=['src/wal/wal.h'])\ndef test_other(): pass")
        put, twice, rare, other = "api/keys/put", "api/keys/put-twice", "api/keys/rare", "api/other"
        for words, wanted in [("api", [put, twice, other]), ("tests/api/", [put, twice, other]), ("put", [put]),
                              ("tests/api/helper.py", [put, twice, other]), ("tests/api/test_keys.py", [put, twice]),
                              ("test_put_twice", [twice]), ("pu", [put, twice]), ("rare", [rare]), ("quick", [twice]),
                              ("long keys", [put, twice, rare]), ("src/kv", [put, other]), ("src/wal/wal.c", [other]),
                              ("./src/", [put, other]), ("put put api/other", [put, other]), ("", [put, other]), ("slow", [twice]),
                              (".", [put, twice, other]), ("long", [put, twice, rare, other])]:
            expect(words, p.names(*words.split()), wanted)
        for words, text in [(["put", "otherr"], "did you mean other"), ([""], "neither a folder"), (["-j0"], "positive"),
                            (["--seeds=3"], "takes a seed"), (["--seeds=9..1"], "FIRST..LAST"), (["--with=a=1"], "no parameters")]:
            expect_in(text, p.check(*words, status=2, last="0 passed, 1 failed"))
        p.write("tests/ranks.txt", "lnog api other\n")
        expect_in("is not one of usual", p.check(status=2, last="0 passed, 1 failed"))


@alone
def test_each_file_has_its_first_tests_in_the_usual_run():
    with project() as p:
        p.write("tests/ranks.txt", "first 2 a\nslow a/b costly\nusual a/c late\n")
        p.write("tests/a/test_b.py", """
            def test_costly(): pass
            @options(needs=["released:0.4.0"])
            def test_upgrade(): pass
            @options(cases=["x", "y"], seeds=[1, 2])
            def test_one(case, seed): pass
            def test_two(): pass
            def test_three(): pass
            """)
        p.write("tests/a/test_c.py", "def test_early(): pass\ndef test_late(): pass")
        usual = p.names()
        expect("the usual tests", usual, ["a/b/one-x-1", "a/b/two", "a/c/late"])
        expect("the tests of CI", len(set(p.names(".")) | set(usual)), 10)
        expect("the slow tests", len(set(p.names("slow")) - set(usual)), 7)


@alone
def test_resumes_only_with_the_same_sources():
    with project() as p:
        p.write(".gitignore", "build\ncalls\n")
        p.write("tests/a/test_b.py", """
            @options(cases=["x", "y"], in_long={"steps": 2})
            def test_one(case, steps=1): expect("it works", not os.path.exists(f"build/{case}"))
            """)

        def ran(*words, **expected):
            return sorted(set(re.findall(r"(?:ok  |FAIL) a/b/one-(.)", p.check(*words, **expected))))
        expect_in("git checkout", p.check("--resume", status=2))
        subprocess.run(["git", "init", "-q"], cwd=p.top, check=True)
        p.check(last="2 passed, 0 failed")
        p.write("build/y", "")
        p.check(status=1, last="1 passed, 1 failed")
        (p.top / "build/y").unlink()
        expect("after a failure", ran("--resume", last="2 passed, 0 failed"), ["y"])
        expect("with other arguments", ran("long", "--resume"), ["x", "y"])
        p.write("new.c", "")
        expect("after a change", ran("--resume"), ["x", "y"])


@alone
def test_seeds_are_fixed_unless_asked_for():
    with project() as p:
        p.write("tests/a/test_b.py", """
            @options(seeds=[1], long_seeds=[5, 6], in_long={"steps": 30})
            def test_search(seed, steps=3): return f"<{seed} {steps + 0} {random.random()}>"
            """)

        def remarks(*words):
            return sorted(line.partition("<")[2] for line in p.check(*words).splitlines() if "<" in line)
        expect("a second run", remarks(), remarks())
        for words, wanted in [("", ["1 3"]), ("long", ["1 30", "5 30", "6 30"]), ("--seeds 7..8 --with steps=4", ["7 4", "8 4"])]:
            expect(words, [remark.rpartition(" ")[0] for remark in remarks(*words.split())], wanted)


@alone
def test_groups_count_as_their_parts():
    with project() as p:
        p.write("tests/a/test_b.py", """
            @options(parts=["one", "two", "three"])
            def test_group(parts=None):
                for name in parts or ["one", "two", "three"]:
                    with part(name):
                        expect("first line\\nok   fake (1.0 s)", name != "two")
            @options(parts=["one", "two"])
            def test_forgetful():
                with part("one"): pass
            @options(parts=["one"])
            def test_broken_end():
                with part("one"): pass
                raise OSError("no cleanup")
            """)
        p.check("a/b/group", status=1, last="2 passed, 1 failed")
        p.check("group/three", last="1 passed, 0 failed")
        expect_in("no result of two", p.check("forgetful", status=1, last="1 passed, 1 failed"))
        expect_in("no cleanup", p.check("broken-end", status=1, last="1 passed, 1 failed"))


@alone
def test_builds_once_and_only_what_is_needed():
    with project() as p:
        p.write("tests/a/test_b.py", """
            @options(cases=["x", "y"], needs=lambda case: [f"gcc:{case}"])
            def test_unit(case): pass
            @options(needs=["released:0.2.0"])
            def test_upgrade(): pass
            @options(needs=["released:0.1.0-early"])
            def test_older(): pass
            """)
        expect("no need changes a rank", {"a/b/upgrade", "a/b/older"} <= set(p.names()))
        p.check("unit", last="2 passed, 0 failed")
        expect("the calls", (p.top / "calls").read_text().splitlines(), ["packages", "gcc x y"])
        p.write("gcc.status", "2")
        p.write("released.status", "77")
        output = p.check(status=1, last="0 passed, 3 failed")
        expect_in("2 could not start", output)
        expect_in("skip a/b/upgrade", output)
        expect_in("no test could run", p.check("upgrade", status=1, last="0 passed, 1 failed"))
