/* The record of an adoption keeps the form of 0.3.0, so that either release continues the other's. */
#include <criterion/criterion.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "admin/adopt/record.h"
#include "admin/host/system.h"
#include "lib/util/fs/tree.h"
#include "lib/util/xmalloc.h"

#define COMMON                                                                                     \
    "'was_running': true, 'is_converted': false, 'copies': {'/etc/ssl/k': '/etc/conclave/k'}, "    \
    "'members': {'http://b:2380': 'n2', 'http://a:2380': 'n1'}, 'unit': 'etcd.service', "          \
    "'old_data_dir': '/e', 'old_wal_dir': '/e/member/wal', 'data_dir': '/c', 'wal_dir': '', "      \
    "'config': 'name: n1\\n', 'drop_in': '', 'election_ms': '1000', 'peer_url': 'http://a:2380', " \
    "'peer_cert': '', 'peer_key': '', 'is_live': true, 'etcd_version': '3.4.23'"
#define REHEARSED                                                                                  \
    "'tool': '/usr/bin/etcdctl', 'quota': 2147483648, 'rehearsal_ms': '412', "                     \
    "'export_timeout_ms': '30000', 'skips': false"
#define EXPORTED REHEARSED ", 'receipt': '180388626433', 'cluster_id': '18446744069414584321'"
#define DECIDED EXPORTED ", 'aside': 'before-return-ffffffff00000001'"
#define SET_ASIDE DECIDED ", 'is_set_aside': true"

static char root[] = "/tmp/test_adopt_record.XXXXXX";
static struct adoption a;

static void set_up(void)
{
    cr_assert_not_null(mkdtemp(root));
    setenv("CONCLAVE_ROOT", root, 1);
}

static void tear_down(void)
{
    adoption_fini(&a);
    tree_remove(root);
}

TestSuite(adopt_record, .init = set_up, .fini = tear_down);

/* Writes a record, and returns its JSON. `keeping` may be NULL. */
static json_t *write_record(const char *step, const char *keeping)
{
    CLEANUP(freep)
    char *text = keeping != NULL
                     ? xasprintf("{'step': '%s', " COMMON ", 'keeping': {%s}}", step, keeping)
                     : xasprintf("{'step': '%s', " COMMON "}", step);

    for (char *c = text; (c = strchr(c, '\'')) != NULL;)
        *c = '"';
    cr_assert_eq(admin_write_file(admin_path(ADOPT_RECORD), bytes_str(text), 0600), 0);
    return json_loads(text, 0, NULL);
}

static int load(const char *step, const char *keeping)
{
    json_decref(write_record(step, keeping));
    return adoption_load(&a);
}

static void expect_file(const json_t *expected)
{
    json_auto_t *saved = json_load_file(admin_path(ADOPT_RECORD), 0, NULL);

    cr_assert(json_equal(saved, expected), "%s", json_dumps(saved, 0));
}

Test(adopt_record, each_field_is_decoded)
{
    const struct return_record *r = &a.way_back;

    cr_assert_eq(load("done", SET_ASIDE ", 'late_rounds': '2', 'skips': true"), 1);
    cr_assert_str_eq(r->tool, "/usr/bin/etcdctl");
    cr_assert_eq(r->quota, UINT64_C(2) << 30);
    cr_assert_eq(r->rehearsal_ms, 412);
    cr_assert_eq(r->export_timeout_ms, 30000);
    cr_assert_eq(r->late_rounds, 2);
    cr_assert(r->may_skip && r->is_set_aside && !r->is_canceling);
    cr_assert_eq(r->receipt, UINT64_C(42) << 32 | 1);
    cr_assert_eq(r->cluster_id, UINT64_C(0xffffffff00000001));
    cr_assert_str_eq(r->aside, "before-return-ffffffff00000001");
    cr_assert_str_eq(pairs_find(&a.copies, "/etc/ssl/k"), "/etc/conclave/k");
    cr_assert_eq(a.members.count, 2);
    cr_assert_str_eq(a.members.items[0].name, "n2");
    cr_assert_str_eq(a.members.items[1].peer_url, "http://a:2380");
}

Test(adopt_record, each_state_is_derived_and_saved_as_it_was_read)
{
    static const struct {
        const char *keeping;
        enum return_state state;
    } rows[] = {
        {NULL, RETURN_NONE},
        {REHEARSED, RETURN_READY},
        {REHEARSED ", 'late_rounds': '3', 'skips': true, 'quota': 0", RETURN_READY},
        {"'tool': '/t', 'quota': 1, 'skips': false", RETURN_READY},
        {EXPORTED, RETURN_EXPORTED},
        {REHEARSED ", 'gives_up': true", RETURN_CANCELING},
        {EXPORTED ", 'gives_up': true", RETURN_CANCELING},
        {DECIDED, RETURN_DECIDED},
        {SET_ASIDE, RETURN_SET_ASIDE},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        json_auto_t *written = write_record("done", rows[i].keeping);

        cr_assert_eq(adoption_load(&a), 1, "row %zu", i);
        cr_assert_eq(adoption_return_state(&a), rows[i].state, "row %zu", i);
        cr_assert_eq(adoption_save(&a, ADOPT_DONE), 0);
        expect_file(written);
    }
}

Test(adopt_record, installing_changes_only_the_step)
{
    json_auto_t *installed = write_record("return", SET_ASIDE);

    cr_assert_eq(adoption_load(&a), 1);
    cr_assert_eq(adoption_return_state(&a), RETURN_INSTALLED);
    cr_assert_eq(load("done", SET_ASIDE), 1);
    cr_assert_eq(adoption_save(&a, ADOPT_RETURN), 0);
    expect_file(installed);
    cr_assert_eq(load("return", NULL), 1);
    cr_assert_eq(adoption_return_state(&a), RETURN_NONE);
}

Test(adopt_record, zeros_of_a_dropped_export_mean_no_export)
{
    cr_assert_eq(load("done", REHEARSED ", 'receipt': '0', 'cluster_id': '0'"), 1);
    cr_assert_eq(adoption_return_state(&a), RETURN_READY);
}

Test(adopt_record, fields_that_no_release_writes_together_are_refused)
{
    cr_assert_eq(load("start", REHEARSED), -1);
    cr_assert_eq(load("return", EXPORTED), -1);
    cr_assert_eq(load("done", REHEARSED ", 'receipt': '7'"), -1);
    cr_assert_eq(load("done", REHEARSED ", 'aside': 'x'"), -1);
    cr_assert_eq(load("done", EXPORTED ", 'is_set_aside': true"), -1);
    cr_assert_eq(load("later", NULL), -1);
}

/* The abort skips tear_down. */
static void load_for_abort(const char *keeping)
{
    cr_assert_eq(load("done", keeping), 1);
    tree_remove(root);
}

Test(adopt_record, decided_return_cannot_be_saved_as_forgotten, .signal = SIGABRT)
{
    load_for_abort(DECIDED);
    return_record_fini(&a.way_back);
    (void)adoption_save(&a, ADOPT_DONE);
}

Test(adopt_record, installation_cannot_be_saved_before_the_old_files_are_aside, .signal = SIGABRT)
{
    load_for_abort(DECIDED);
    (void)adoption_save(&a, ADOPT_RETURN);
}
