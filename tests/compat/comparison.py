"""What the comparisons with etcd share: their cases, their verdict, and the recordings of etcd 3.5."""

import difflib
import os

from tests.lib import BUILD, TESTS, Failure, Skip, expect, harness

HERE = TESTS / "compat"
CHEAP_PASSWORDS = ["--bcrypt-cost=4"]
ROUTES = {"direct": False, "proxy": True}


def scripts(folder):
    return {path.stem: path for path in sorted((HERE / folder).glob("*.txt"))}


def with_routes(cases, proxied=None):
    """Pairs of a case and whether its clients use a proxy. `proxied` names the cases that also run so, by default all."""
    return ({name: (case, False) for name, case in cases.items()} |
            {f"{name}-proxy": (cases[name], True) for name in proxied or cases})


def choose_route(target, through_proxy):
    """Applies to the clusters of Conclave that this test starts from now on."""
    if through_proxy:
        if target.is_etcd:
            raise Skip("etcd's proxy serves only the v2 API")
        os.environ["CLUSTER_PROXY"] = "1"


def verdict(count, what, differences):
    """Fails with all the differences, or returns the test's remark."""
    if differences:
        raise Failure("\n".join([f"{len(differences)} of {count} {what} differ", *differences]))
    expect(f"the number of {what}", count)
    return f"{count} {what}"


def etcd_target(program=""):
    """Debian's etcd, unless a program is given."""
    target = harness.Target("etcd")
    target.program = program or target.program
    return target


def program_of_35(name):
    path = BUILD / "etcd35/root/usr/bin" / name
    if not path.exists():
        raise Skip("etcd 3.5 is not in build/etcd35; bench/fetch_etcd35.sh puts it there")
    return str(path)


def recording(name):
    return (HERE / "recorded" / f"{name}.txt").read_text(encoding="utf-8")


def expect_recorded(name, text, record=False):
    if record:
        (HERE / "recorded" / f"{name}.txt").write_text(text, encoding="utf-8")
    if text != recording(name):
        raise Failure("\n".join(difflib.unified_diff(recording(name).split("\n"), text.split("\n"),
                                                     f"tests/compat/recorded/{name}.txt", "this run", lineterm="")))


def transcript(command, status, stdout, stderr):
    """A command as it is recorded. Its output follows ">", its errors "!", and a status other than 0 follows "="."""
    lines = [f"$ {command}"]
    for mark, text in (">", stdout), ("!", stderr):
        for line in text.removesuffix("\n").split("\n") if text else ():
            shown = "".join(c if c.isprintable() and c != "\\" else repr(c)[1:-1] for c in line)
            lines.append(f"{mark} {shown}" if line else mark)
        if text and not text.endswith("\n"):
            lines.append("\\ no newline")
    if status:
        lines.append(f"= {status}")
    return "".join(f"{line}\n" for line in lines)
