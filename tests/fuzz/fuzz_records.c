/* Small files that daemons leave for each other or for their next start. */
#include <assert.h>

#include "lib/datadir/format.h"
#include "lib/datadir/member_files.h"
#include "lib/datadir/names.h"
#include "lib/datadir/predecessors.h"
#include "lib/daemon/run_files.h"
#include "lib/offsite/settings.h"
#include "lib/offsite/status.h"
#include "lib/trust/member_keys.h"
#include "lib/util/fs/small_file.h"
#include "lib/datadir/identity_record.h"
#include "raftd/members/known_tables.h"
#include "stored/auth_store/auth_store.h"
#include "stored/state/user_ages.h"
#include "tests/fuzz/fuzz_socket.h"

enum part { USER_AGES, NUMBERS, MEMBER_KEYS, OFFSITE, IDENTITY };

static void make_users(struct auth_store *a)
{
    auth_store_init(a);
    auth_store_user_add(
        a, &(struct auth_user_args){.name = BYTES_LIT("user"), .password = BYTES_LIT("hash")});
}

static void read_user_ages(struct bytes input)
{
    struct auth_store a;

    make_users(&a);
    a.users[0].added_revision = 0;
    fuzz_file(RUN_USER_AGES, input);
    user_ages_load(&a, fuzz_dir());
    assert(a.users[0].added_revision > 0 && a.users[0].added_revision <= a.revision);
    auth_store_fini(&a);
}

static void read_numbers(struct bytes input)
{
    struct predecessors predecessors;

    fuzz_file(DATA_PREDECESSORS, input);
    predecessors_read(fuzz_dir(), 1, 1, &predecessors);
    fuzz_file(DATA_FORMAT, input);
    datadir_format_read(fuzz_dir());
    fuzz_file(DATA_KNOWN_TABLES, input);
    known_tables_free(known_tables_new(fuzz_loop(), fuzz_dir()));
    loop_run_once(fuzz_loop(), 0); /* frees the handles */
}

static void read_member_keys(struct bytes input)
{
    CLEANUP(freep) char *text = fuzz_text(input);
    json_auto_t *bundle = json_pack("{ss s{ss}}", "host_keys", text, "members", "a", "10.0.0.1");

    json_decref(trust_bundle_member_keys(bundle));
}

/* Accepted settings travel to other hosts, which must accept them too. */
static void read_offsite(struct bytes input)
{
    CLEANUP(offsite_settings_fini) struct offsite_settings settings = {0}, again = {0};
    const char *path = fuzz_file("offsite.json", input);
    char why[OFFSITE_ERROR_BYTES];
    struct offsite_status status;
    json_auto_t *sent = NULL;

    if (offsite_status_load(path, &status) == 0)
        json_decref(offsite_status_to_json(&status));
    if (offsite_settings_load(path, &settings, why) != 0)
        return;
    sent = offsite_settings_to_json(&settings);
    if (offsite_settings_from_json(sent, &again, why) != 0)
        PANIC("%s", why);
}

/* Each compares its checksum only after it has parsed everything. */
static void read_identity(struct bytes input)
{
    fuzz_file(DATA_IDENTITY, input);
    identity_record_read(fuzz_dir(), &(struct identity_record){0});
    fuzz_file(DATA_DB_ID, input);
    db_id_read(fuzz_dir(), &(struct db_id){0});
    fuzz_file(DATA_SELF, input);
    member_self_read(fuzz_dir(), &(struct member_self){0});
}

static void run(struct bytes input)
{
    static fuzz_part *const parts[] = {[USER_AGES] = read_user_ages,
                                       [NUMBERS] = read_numbers,
                                       [MEMBER_KEYS] = read_member_keys,
                                       [OFFSITE] = read_offsite,
                                       [IDENTITY] = read_identity};

    fuzz_run_part(parts, ARRAY_LEN(parts), input);
}

static void add_offsite(struct fuzz_corpus *c, json_t *taken)
{
    CLEANUP(freep) char *text = json_dumps(taken, JSON_COMPACT);

    fuzz_add_kind(c, OFFSITE, bytes_str(text));
    json_decref(taken);
}

static void add_identities(struct fuzz_corpus *c)
{
    const struct identity_record record = {
        .cluster_id = 1, .member_id = 2, .former_count = IDENTITY_FORMER_MAX};
    const char *path = fuzz_file(DATA_IDENTITY, BYTES_EMPTY);
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    identity_record_write(fuzz_dir(), &record, false);
    small_file_read(path, &text);
    fuzz_add_kind(c, IDENTITY, buf_bytes(&text));
    fuzz_add_kind(c, IDENTITY, BYTES_LIT("name=a\npeer-url=b\nhas-peers=1\nconfigured-urls=c\n"));
}

static void seed(struct fuzz_corpus *c)
{
    CLEANUP(freep) char *keys = xasprintf("%064d member a\n%064d standby b\n", 1, 2);
    const char *path = fuzz_file(RUN_USER_AGES, BYTES_EMPTY);
    CLEANUP(buf_fini) struct buf ages = BUF_INIT;
    struct auth_store a;

    make_users(&a);
    user_ages_save(&(struct user_ages){0}, &a, fuzz_dir(), BYTES_EMPTY);
    auth_store_fini(&a);
    small_file_read(path, &ages);
    fuzz_add_kind(c, USER_AGES, buf_bytes(&ages));
    add_identities(c);
    fuzz_add_kind(c, NUMBERS, BYTES_LIT("4 3\n8e9e05c52164694d 5\n"));
    fuzz_add_kind(c, MEMBER_KEYS, bytes_str(keys));
    add_offsite(
        c, offsite_status_to_json(&(struct offsite_status){.updated_ms = 1, .location = "/a"}));
    add_offsite(c, offsite_settings_to_json(&(struct offsite_settings){.location = "s3://b/p",
                                                                       .access_key_id = "a",
                                                                       .secret_access_key = "s",
                                                                       .recipients = {"age1a"},
                                                                       .recipient_count = 1,
                                                                       .keep = 7,
                                                                       .interval_s = 60}));
}

const struct fuzz_target fuzz_records = {
    .name = "records", .runs = 2000, .long_runs = 20000, .seed = seed, .run = run};
