AC_PREREQ([2.71])
AC_INIT([conclave], [0.4.0])
AC_CONFIG_SRCDIR([lib/daemon/daemon.h])
AC_CONFIG_AUX_DIR([build-aux])
AC_CONFIG_MACRO_DIRS([m4])
AC_CONFIG_HEADERS([config.h])
AM_INIT_AUTOMAKE([1.16 foreign subdir-objects dist-xz no-dist-gzip])
AM_SILENT_RULES([yes])

# The etcd release whose API and behaviour we present to clients (/version, Status).
AC_DEFINE([ETCD_API_VERSION], ["3.7.1"], [etcd release whose interface is offered])
AC_DEFINE([ETCD_CLUSTER_VERSION], ["3.7.0"], [cluster version reported to clients])

AC_PROG_CC
AC_PROG_RANLIB
AM_PROG_AR
AC_PATH_PROG([PROTOC_C], [protoc-c])
AS_IF([test -z "$PROTOC_C"], [AC_MSG_ERROR([protoc-c not found (protobuf-c-compiler)])])
PKG_PROG_PKG_CONFIG

PKG_CHECK_MODULES([UV], [libuv >= 1.44])
PKG_CHECK_MODULES([NGHTTP2], [libnghttp2 >= 1.52])
PKG_CHECK_MODULES([YAML], [yaml-0.1])
PKG_CHECK_MODULES([SYSTEMD], [libsystemd])
PKG_CHECK_MODULES([PROTOBUF_C], [libprotobuf-c])
PKG_CHECK_MODULES([CRYPTO], [libcrypto >= 3.0])
PKG_CHECK_MODULES([SSL], [libssl >= 3.0])
PKG_CHECK_MODULES([JANSSON], [jansson])
PKG_CHECK_MODULES([CURL], [libcurl >= 7.85])
PKG_CHECK_MODULES([EXPAT], [expat])
PKG_CHECK_MODULES([XXHASH], [libxxhash])
PKG_CHECK_MODULES([ZLIB], [zlib])
PKG_CHECK_MODULES([ZSTD], [libzstd >= 1.4])
PKG_CHECK_MODULES([SECCOMP], [libseccomp >= 2.5])
PKG_CHECK_MODULES([CRITERION], [criterion], [have_criterion=yes], [have_criterion=no])
dnl For tests/unit/criterion_support.c.
CRITERION_LIBS="$CRITERION_LIBS -Wl,--wrap=criterion_internal_test_main,--wrap=_exit,--wrap=_Exit"
AM_CONDITIONAL([HAVE_CRITERION], [test "x$have_criterion" = xyes])

conclave_save_LIBS=$LIBS
AC_CHECK_LIB([nng], [nng_stream_dialer_alloc], [NNG_LIBS=-lnng], [AC_MSG_ERROR([nng not found (libnng-dev)])])
AC_CHECK_LIB([crypt], [crypt_gensalt_rn], [CRYPT_LIBS=-lcrypt], [AC_MSG_ERROR([libxcrypt not found (libcrypt-dev)])])
AC_CHECK_LIB([leveldb], [leveldb_open], [LEVELDB_LIBS=-lleveldb], [AC_MSG_ERROR([LevelDB not found (libleveldb-dev)])])
AC_CHECK_LIB([snappy], [snappy_uncompress], [LEVELDB_LIBS="$LEVELDB_LIBS -lsnappy"],
    [AC_MSG_ERROR([Snappy not found (libsnappy-dev)])])
dnl Only the static library lets engine_leveldb.c replace its slow checksum.
conclave_leveldb_crc=_ZN7leveldb6crc32c6ExtendEjPKcm
conclave_leveldb_static="-l:libleveldb.a -lsnappy -l:libstdc++.so.6 -lm"
LIBS="$conclave_save_LIBS $conclave_leveldb_static -lpthread"
AC_MSG_CHECKING([for a static LevelDB whose checksum can be replaced])
AC_LINK_IFELSE([AC_LANG_PROGRAM([[char $conclave_leveldb_crc(void), leveldb_open(void);]],
        [[return $conclave_leveldb_crc() + leveldb_open();]])],
    [AC_MSG_RESULT([yes])
     LEVELDB_LIBS="-Wl,--wrap=$conclave_leveldb_crc,--wrap=_ZN6snappy11RawCompressEPKcmPcPm $conclave_leveldb_static"],
    [AC_MSG_RESULT([no])
     AC_MSG_WARN([using the shared LevelDB, which may read and write large values more slowly])])
LIBS=$conclave_save_LIBS
AC_SUBST([NNG_LIBS])
AC_SUBST([LEVELDB_LIBS])
AC_SUBST([CRYPT_LIBS])

AC_ARG_ENABLE([werror], [AS_HELP_STRING([--enable-werror], [treat warnings as errors])])
AC_ARG_ENABLE([asan], [AS_HELP_STRING([--enable-asan], [address sanitizer])])
AC_ARG_ENABLE([ubsan], [AS_HELP_STRING([--enable-ubsan], [undefined behaviour sanitizer])])
AC_ARG_ENABLE([tsan], [AS_HELP_STRING([--enable-tsan], [thread sanitizer])])
AM_CONDITIONAL([TSAN], [test "x$enable_tsan" = xyes])
AC_ARG_ENABLE([coverage], [AS_HELP_STRING([--enable-coverage], [gcov instrumentation])])

# asserts stay on in release builds: nothing here ever defines NDEBUG
BASE_CFLAGS="-std=gnu17 -Wall -Wextra -Wshadow -Wstrict-prototypes -Wmissing-prototypes -Wformat=2 -Wvla -Wundef -Wno-unused-parameter -fno-strict-aliasing"
HARDEN_CFLAGS="-fstack-protector-strong -fPIE"
HARDEN_LDFLAGS="-pie -Wl,-z,relro -Wl,-z,now"
FORTIFY="-U_FORTIFY_SOURCE -D_FORTIFY_SOURCE=2"
AS_IF([test "x$enable_asan" = xyes], [SAN_FLAGS="$SAN_FLAGS -fsanitize=address -fno-omit-frame-pointer"; FORTIFY=])
AS_IF([test "x$enable_ubsan" = xyes], [SAN_FLAGS="$SAN_FLAGS -fsanitize=undefined -fno-sanitize-recover=undefined"; FORTIFY=])
AS_IF([test "x$enable_tsan" = xyes], [SAN_FLAGS="$SAN_FLAGS -fsanitize=thread"; FORTIFY=])
AS_IF([test "x$enable_coverage" = xyes], [SAN_FLAGS="$SAN_FLAGS --coverage"; FORTIFY=])
AS_IF([test "x$enable_coverage" = xyes],
      [AC_DEFINE_UNQUOTED([COVERAGE_DIR], ["$PWD"], [where a confined daemon may write its gcov counts])])
AS_IF([test "x$enable_werror" = xyes], [BASE_CFLAGS="$BASE_CFLAGS -Werror"])
case " $CFLAGS " in *" -O0 "*) FORTIFY= ;; esac
AM_CFLAGS="$BASE_CFLAGS $HARDEN_CFLAGS $FORTIFY $SAN_FLAGS"
AM_LDFLAGS="$HARDEN_LDFLAGS $SAN_FLAGS"
# extra warnings for the code where a silent narrowing would lose data
STRICT_CFLAGS="-Wconversion -Wno-sign-conversion"
AC_SUBST([AM_CFLAGS])
AC_SUBST([AM_LDFLAGS])
AC_SUBST([STRICT_CFLAGS])

conclavelibexecdir='${libexecdir}/conclave'
AC_SUBST([conclavelibexecdir])
AC_CONFIG_FILES([Makefile])
AC_OUTPUT
