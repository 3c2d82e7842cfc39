/* The list of revoked keys: a lost key is detected, and no crash, race or downgrade looks like one. */
#include <criterion/criterion.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "lib/tls/tls_internal.h"
#include "lib/trust/files.h"
#include "lib/trust/host.h"
#include "lib/util/cluster/key_list.h"
#include "lib/util/prng.h"
#include "lib/util/xmalloc.h"
#include "tests/unit/tls_certs.h"

enum { KEYS = 4, ALL = (1 << KEYS) - 1, REFUSED = -1 };

static char *dir, *key;
static json_t *bundle;
static struct trust_error e;
static int renames_left = -1, reads_left = -1;

/* A set of keys is a bit mask. */
static const char *id_of(int bit)
{
    static char id[KEY_LIST_ID_CHARS + 1];

    return memset(id, 'd' - bit, KEY_LIST_ID_CHARS);
}

static int install(int keys, bool replaces)
{
    json_t *ids = json_array();

    for (int bit = 0; bit < KEYS; bit++)
        if (keys & 1 << bit)
            json_array_append_new(ids, json_string(id_of(bit)));
    json_object_update_new(bundle,
                           json_pack("{so sb}", "revoked", ids, "replaces_revoked", replaces));
    return trust_bundle_install(dir, key, bundle, &e);
}

__typeof__(renameat) __real_renameat, __wrap_renameat;
__typeof__(read) __real_read, __wrap_read;
__typeof__(fsync) __wrap_fsync;

int __wrap_renameat(int from_fd, const char *from, int to_fd, const char *to)
{
    errno = EIO;
    return renames_left >= 0 && renames_left-- == 0 ? -1
                                                    : __real_renameat(from_fd, from, to_fd, to);
}

ssize_t __wrap_read(int fd, void *data, size_t size)
{
    if (reads_left >= 0 && reads_left-- == 0)
        cr_assert_eq(install(6, true), 0);
    return __real_read(fd, data, size);
}

int __wrap_fsync(int fd)
{
    return fd < 0 ? -1 : 0;
}

/* What both trustd and the daemons take as revoked. */
static int listed(void)
{
    CLEANUP(freep) char *text = trust_read_revoked(dir, &e), *why = NULL;
    struct tls_trust *t = tls_trust_new(dir, NULL);
    int keys = 0;

    cr_assert_eq(tls_trust_load(t, &t->own, &why) == 0, text != NULL);
    for (int bit = 0; text != NULL && bit < KEYS; bit++) {
        bool has = strstr(text, id_of(bit)) != NULL;

        cr_assert_eq(tls_trust_is_revoked(t, id_of(bit)), has);
        keys |= has << bit;
    }
    tls_trust_free(t);
    return text != NULL ? keys : REFUSED;
}

static void put(const char *name, const char *text)
{
    cr_assert_eq(trust_file_write(dir, name, text, &e), 0);
}

static void set_up(void)
{
    const struct trust_create_args args = {.cluster = "c", .name = "a", .address = "127.0.0.1"};
    CLEANUP(freep) char *certificate = NULL, *ca = NULL;

    dir = tls_test_dir();
    cr_assert_eq(trust_create(dir, &args, &e), 0, "%s", e.text);
    key = trust_file_read(dir, TRUST_KEY_FILE, &e);
    certificate = trust_file_read(dir, TRUST_CERT_FILE, &e);
    ca = trust_file_read(dir, TRUST_CA_FILE, &e);
    bundle = json_pack("{ss ss s{}}", "certificate", certificate, "ca", ca, "host");
    cr_assert_eq(install(ALL, false), 0);
}

static void tear_down(void)
{
    tls_test_dir_remove(dir);
    json_decref(bundle);
    free(key);
    free(dir);
}

TestSuite(revoked, .init = set_up, .fini = tear_down);

Test(revoked, every_cut_and_changed_byte_is_refused)
{
    CLEANUP(freep) char *whole = trust_read_revoked(dir, &e);

    for (size_t i = 0; i < 2 * (strlen(whole) - 1); i++) {
        CLEANUP(freep) char *text = xstrdup(whole);

        text[i / 2] = i % 2 == 0 ? '\0' : '7';
        put(TRUST_REVOKED_FILE, text);
        cr_assert_eq(listed(), REFUSED, "%s", text);
        cr_assert_not_null(strstr(e.text, "revoked is corrupt"));
    }
    cr_assert_eq(install(1, false), -1);
    put(TRUST_REVOKED_FILE, whole);
    put("revoked.copy", "garbled");
    cr_assert_eq(listed(), ALL);
}

Test(revoked, interrupted_updates_leave_the_old_or_the_new_list)
{
    struct prng prng;
    int old = ALL;

    prng_init(&prng, 1);
    for (int step = 0; step < 200; step++) {
        int keys = (int)prng_below(&prng, ALL + 1), now, r;
        bool replaces = prng_below(&prng, 2) == 0;

        renames_left = (int)prng_below(&prng, 5);
        r = install(keys, replaces);
        renames_left = -1;
        now = listed();
        cr_assert(now == (replaces ? keys : old | keys) || (r < 0 && now == old), "step %d", step);
        if (r == 0 && now != 0) {
            CLEANUP(freep) char *whole = trust_read_revoked(dir, &e);

            put(TRUST_REVOKED_FILE, whole + KEY_LIST_LINE_BYTES);
            cr_assert_eq(listed(), REFUSED, "step %d", step);
            put(TRUST_REVOKED_FILE, whole);
        }
        old = now;
    }
}

Test(revoked, update_during_a_read_is_no_corruption)
{
    for (int i = 0; i < 4; i++) {
        CLEANUP(freep) char *text = NULL;

        cr_assert_eq(install(3, true), 0);
        reads_left = i;
        text = trust_read_revoked(dir, &e);
        cr_assert_not_null(text, "%s", e.text);
        cr_assert_eq(reads_left, -1);
    }
}

Test(revoked, ca_key_does_not_return_with_an_emptied_list)
{
    CLEANUP(freep) char *whole = trust_read_revoked(dir, &e);

    cr_assert_eq(install(1, true), 0);
    cr_assert_eq(trust_drop_authority(dir, &e), 0);
    put("authority/revoked.aside", "");
    cr_assert_eq(trust_take_back(dir, key, &e), -1);
    cr_assert(!trust_file_exists(dir, TRUST_REGISTRY_FILE));
    put("authority/revoked.aside", whole);
    cr_assert_eq(trust_take_back(dir, key, &e), 0);
    cr_assert_eq(listed(), ALL);
}
