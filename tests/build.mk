# What ./run and ./check add to the generated Makefile, in order to build sooner. Their build directories have this file as
# GNUmakefile. Packages and releases are built without it.
include Makefile
MAKEFLAGS += --no-builtin-rules
ARFLAGS = cr

# Automake's dependency tracking first writes an empty file for each object, which takes longer than all of configure.
CPPFLAGS += -MD -MP
DEPENDENCY_FILES := $(shell find . -name '*.d' -type f)
$(DEPENDENCY_FILES): ;
include $(DEPENDENCY_FILES)

# -Og compiles in half the time of -O2, and ordinary requests spend no time in the code of these folders.
COLD ?= admin archive ctl discover restore supervisor trustd gatewayd/status \
	$(addprefix lib/,cli client conf console daemon datadir offsite sandbox settings stream survey tls trust) \
	$(addprefix raftd/,birth identity logs members repair)
# The sanitized build has -Og everywhere. There these folders get -O0, and calls in place of ASan's inline checks.
ASAN_CALLS = --param asan-instrumentation-with-call-threshold=0
$(COLD:=/%.o): CFLAGS := $(patsubst -O2,-Og,$(patsubst -Og,-O0 $(ASAN_CALLS),$(CFLAGS)))

# The unit tests' own code is built in the quickest way that still guards its buffers.
QUICK_ASAN = -fno-sanitize=undefined -fno-sanitize-address-use-after-scope $(ASAN_CALLS)
tests/unit/%.o: CFLAGS += -O0 -U_FORTIFY_SOURCE
tests/unit/test_%.o: CFLAGS += $(if $(findstring -fsanitize=,$(AM_CFLAGS)),$(QUICK_ASAN))
# It tests inline functions, so they need UBSan there.
tests/unit/test_util.o: QUICK_ASAN =
# Searches spend their time in these.
tests/unit/test_uploader_role.o tests/unit/wal_disk.o: CFLAGS += -O2
tests/unit/%: private LDFLAGS += $(UNIT_LINKER)
# It wraps dlsym, which a static ASan calls before any instrumented code may run.
tests/unit/test_ipc_newer_nng: private LDFLAGS := $(filter-out -static-%,$(LDFLAGS))

.PHONY: built-sources check-programs install-served install-on-demand install-servers
built-sources: $(BUILT_SOURCES)
check-programs: $(check_PROGRAMS)

# An unchanged program is not installed again, because it may be running.
INSTALL += -C

# The targets of ./run. In place of each program that has not been needed yet, there is a link to ./run, which builds it.
SERVED = raftd/raftd stored/stored gatewayd/gatewayd
NEEDED = $(sort $(SERVED) $(wildcard $(conclavelibexec_PROGRAMS)))
install-served: built-sources
	$(MAKE) install-binPROGRAMS install-conclavelibexecPROGRAMS conclavelibexec_PROGRAMS='$(NEEDED)'
	for program in $(notdir $(filter-out $(NEEDED),$(conclavelibexec_PROGRAMS))); do \
		ln -sf '$(abs_top_srcdir)/run' '$(conclavelibexecdir)'/$$program || exit; \
	done

install-on-demand: built-sources
	$(MAKE) install-conclavelibexecPROGRAMS conclavelibexec_PROGRAMS='$(filter $(PROGRAM) %/$(PROGRAM),$(conclavelibexec_PROGRAMS))'

# Members and proxies, without any tool.
install-servers:
	$(MAKE) install-binPROGRAMS install-conclavelibexecPROGRAMS bin_PROGRAMS=conclave \
		conclavelibexec_PROGRAMS='$(SERVED) proxyd/proxyd'
