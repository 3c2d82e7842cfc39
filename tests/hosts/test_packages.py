"""Checks the Debian packages themselves."""

from tests.hosts import packages
from tests.hosts.scenario import on_hosts
from tests.hosts.workspace import DEBS, WORK, fresh, run, shell
from tests.lib import TESTS, TOP, expect, options
from tests.lint import docs


@on_hosts(name="lintian")
def test_lintian():
    debs = list((DEBS / "new").glob("*.deb"))
    expect(f"the packages in {DEBS / 'new'}", debs)
    run(["lintian", "--fail-on", "error,warning", *debs], timeout=900)


@on_hosts(name="installed-manual")
def test_installed_manual():
    """The package has every file of the manual under its own name, and no link in it is dead."""
    root = fresh(WORK / "installed-manual")
    shell('dpkg-deb -x "$1"/conclave_*.deb .', DEBS / "new", cwd=root)
    manual = root / "usr/share/doc/conclave"
    expect("the installed files", {f"docs/{path.relative_to(manual)}" for path in manual.rglob("*") if path.is_file()},
           {*("docs/" + name.removeprefix("docs/") for name in filter(docs.is_installed, docs.source_files(TOP))),
            "docs/changelog.gz", "docs/copyright"})
    return run([TESTS / "lint/docs.py", "--installed", manual]).strip()


@options(name="reproducible", root=True, needs=["packages:hosts"], timeout_s=7200)
def test_reproducible():
    """A clone of HEAD and its `make dist` give identical packages. The two builds differ in directory, time and time zone,
    and share no compiler cache."""
    place = fresh(WORK / "reproducible")
    shell('git clone -q "file://$1" clone; git clone -q "file://$1" dist; mkdir from-archive; cd dist;'
          'autoreconf -fi; ./configure -q; make dist; tar -xf conclave-*.tar.xz --strip-components=1 -C ../from-archive',
          TOP, cwd=place)
    packages.build(place / "clone", place / "a")
    packages.build(place / "from-archive", place / "b", ccache=False, zone="Asia/Tokyo")
    shell("diff -r a b", cwd=place)
