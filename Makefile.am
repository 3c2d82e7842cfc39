# One non-recursive build: each folder brings its own subdir.am.
ACLOCAL_AMFLAGS = -I m4
AM_CPPFLAGS = -D_GNU_SOURCE -I$(top_srcdir) -I$(top_builddir)

bin_PROGRAMS =
conclavelibexec_PROGRAMS =
noinst_PROGRAMS =
EXTRA_PROGRAMS =
noinst_LIBRARIES =
check_PROGRAMS =
# programs that `make check` runs; each is a Criterion program
TESTS =
BUILT_SOURCES = install_dirs.h
CLEANFILES = install_dirs.h
EXTRA_DIST = README.md ARCHITECTURE.md CHANGELOG.md CONTRIBUTING.md SECURITY.md run packages.txt tests/build.sh tests/build.mk

# In a header and not among the flags, so that ccache knows an object of another prefix again.
install_dirs.h: Makefile
	$(AM_V_GEN)printf '#define %s "%s"\n' LIBEXECDIR '$(conclavelibexecdir)' BINDIR '$(bindir)' >$@
supervisor/main.$(OBJEXT) ctl/ctl.$(OBJEXT): install_dirs.h

include $(top_srcdir)/lib/subdir.am
include supervisor/subdir.am
include raftd/subdir.am
include stored/subdir.am
include gatewayd/subdir.am
include proxyd/subdir.am
include restore/subdir.am
include archive/subdir.am
include ctl/subdir.am
include admin/subdir.am
include discover/subdir.am
include trustd/subdir.am
include proxyd/tcp/subdir.am
include conf/subdir.am
include systemd/subdir.am
include bench/subdir.am
include docgen/subdir.am
include tests/subdir.am

# libraries every daemon links, in link order
DAEMON_LIBS = liblimits.a libdaemon.a $(SANDBOX_LIBS) libipc.a libloop.a libmetrics.a libconf.a liblog.a libproto.a libgrpc.a libapi.a libetcd.a libwire.a libutil.a \
	$(NNG_LIBS) $(UV_LIBS) $(SYSTEMD_LIBS) $(PROTOBUF_C_LIBS) $(CRYPTO_LIBS) $(XXHASH_LIBS) -lpthread -lm

# The archive of a checkout has every tracked file, so it builds, packages and tests as a clone does.
# The script check and the folder docs are not in EXTRA_DIST, where make would take them for the targets and run those.
EXTRA_DIST += LICENSE
dist-hook:
	cp -pR $(srcdir)/check $(srcdir)/docs $(distdir)/
	if test -e $(srcdir)/.git; then \
		git -C $(srcdir) ls-files -z | tar -C $(srcdir) --null -T - -cf - | tar -C $(distdir) -xf -; \
	fi

.PHONY: unit
unit: $(BUILT_SOURCES) $(check_PROGRAMS)
	@fail=0; for t in $(TESTS); do ./$$t || fail=1; done; exit $$fail
