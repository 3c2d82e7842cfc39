/* See restore_ca.h. */
#include "admin/recovery/restore_ca.h"

#include <ctype.h>
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <unistd.h>
#include "admin/cli/output.h"
#include "admin/host/address.h"
#include "admin/host/scratch.h"
#include "admin/host/system.h"
#include "admin/offsite/succession.h"
#include "admin/recovery/guard.h"
#include "admin/recovery/restore_source.h"
#include "lib/cli/terminal.h"
#include "lib/offsite/authority.h"
#include "lib/offsite/settings.h"
#include "lib/trust/files.h"
#include "lib/trust/records.h"
#include "lib/trust/registry.h"
#include "lib/util/buf.h"
#include "lib/util/text/text.h"
#include "lib/util/xmalloc.h"

bool restore_ca_is_unused(const struct managed *m)
{
    json_auto_t *registry = trust_file_read_json(m->trust_dir, TRUST_REGISTRY_FILE, NULL);
    json_auto_t *own = registry_keys_of(registry, m->host.key_id);

    return registry_count(registry, TABLE_HOSTS) == json_array_size(own);
}

/* A host that has merely joined since the CA was stored has declared nobody lost. */
static bool is_successor(const struct managed *m, const json_t *authority)
{
    json_auto_t *registry = trust_file_read_json(m->trust_dir, TRUST_REGISTRY_FILE, NULL);

    FOR_EACH_HOST(host, authority)
        if (host.is_ca_host && !registry_lost(registry, host.id).exists)
            return false;
    return !registry_host(authority, m->host.key_id).exists;
}

bool restore_ca_is_related(const struct managed *m, const json_t *authority)
{
    return strcmp(registry_settings(authority).domain, m->host.domain) == 0;
}

bool restore_ca_compare(const struct managed *m, const json_t *authority)
{
    return restore_ca_is_related(m, authority) && is_successor(m, authority);
}

void restore_ca_warn_unrelated(const char *timeline)
{
    admin_warn(
        "the location has another CA, which is NOT restored, so its hosts and clients cannot connect. To restore it, run `conclave leave --force` here first, and then restore with --timeline %s",
        timeline);
}

static int create(const struct managed *m, const char *dir, json_t *authority)
{
    const struct trust_create_args args = {.cluster = registry_settings(authority).cluster,
                                           .name = m->self.name,
                                           .address = m->self.address,
                                           .registry = authority};
    struct trust_error e;

    return trust_create(dir, &args, &e) < 0 ? admin_fail("%s", e.text) : 0;
}

/* Lists those at other addresses as the file `members` does. Returns whether one had this address. */
static bool list_members(json_t *authority, struct buf *list)
{
    bool has_own = false;

    FOR_EACH_HOST(host, authority) {
        if (!host.is_ca_host)
            continue;
        if (address_is_own(host.address))
            has_own = true;
        else
            buf_appendf(list, "%s=%s\n", host.name, host.address);
    }
    buf_append_u8(list, '\0');
    return has_own;
}

/* The guard needs a trust directory, so it gets a temporary one with the former members. */
int restore_ca_check(const struct managed *m, json_t *authority, const char *expel)
{
    CLEANUP(scratch_dir_close) struct scratch_dir scratch = {0};
    CLEANUP(managed_fini) struct managed trial = {.is_enrolled = true};
    CLEANUP(guard_fini) struct guard g = {0};
    CLEANUP(buf_fini) struct buf members = BUF_INIT;
    struct trust_error e;

    if (scratch_open(&scratch) < 0)
        return -1;
    trial.trust_dir = xasprintf("%s/trust", scratch.dir);
    (void)list_members(authority, &members);
    if (create(m, trial.trust_dir, authority) < 0)
        return -1;
    if (trust_file_write(trial.trust_dir, TRUST_MEMBERS_FILE, (const char *)members.data, &e) < 0)
        return admin_fail("%s", e.text);
    /* `trial` has no name, because a former member with this host's name is another host. */
    guard_survey(&g, &trial, GUARD_RESTORE);
    if (guard_check(&g, expel, false) == 0)
        return 0;
    return admin_fail("For a separate copy of a cluster that still runs, add --new-ca instead");
}

int restore_ca_install(const struct managed *m, json_t *authority, const char *cluster_id)
{
    succession_record(authority, cluster_id);
    admin_progress("Restoring the CA, with a certificate for %s at %s.", m->self.name,
                   m->self.address);
    return create(m, m->trust_dir, authority);
}

/* The values come from the location, and the line is for root's shell. */
static void put_flag(struct buf *b, const char *flag, const char *value)
{
    buf_appendf(b, " --%s '", flag);
    for (const char *c = value; *c != '\0'; c++)
        if (*c == '\'')
            buf_appendf(b, "'\\''");
        else
            buf_append_u8(b, iscntrl((unsigned char)*c) ? '?' : (uint8_t)*c);
    buf_append_u8(b, '\'');
}

/* Whoever can write to the location can plant a key there, or leave out all keys. */
static void put_key_warning(struct buf *b, const struct offsite_settings *s,
                            const struct texts *own)
{
    CLEANUP(buf_fini) struct buf flags = BUF_INIT;

    for (size_t i = 0; i < s->recipient_count; i++)
        if (!texts_have(own, s->recipients[i]))
            put_flag(&flags, "encrypt-to", s->recipients[i]);
    if (flags.len > 0)
        buf_appendf(
            b,
            "\nWARNING: these keys in the command below come from the location, and were NOT verified with --identity. Whoever can write to the location could have added them, so remove each key that you do not know:%.*s",
            (int)flags.len, (const char *)flags.data);
    if (s->recipient_count == 0)
        buf_appendf(
            b,
            "\nWARNING: the settings in the location name no encryption key. Add --encrypt-to to the command below.");
}

static bool needs_variables(const struct restore_source *source)
{
    return *source->fetched.location != '/' &&
           (*source->credentials_file == '\0' || starts_with(source->credentials_file, "/dev/"));
}

/* The flags of the `conclave backup` that resumes the backups. */
static void put_resumption(struct buf *b, const struct offsite_settings *s,
                           const struct restore_source *source)
{
    const char *location = source->fetched.location;
    CLEANUP(freep) char *files =
        *location != '/' && !needs_variables(source) ? xstrdup(source->credentials_file) : NULL;

    put_flag(b, "to", location);
    buf_appendf(b, " --continue %s", source->fetched.cluster_id);
    for (char *rest = files, *file; (file = strsep(&rest, "\n")) != NULL;)
        put_flag(b, "credentials-file", file);
    for (size_t i = 0; i < s->recipient_count; i++)
        put_flag(b, "encrypt-to", s->recipients[i]);
    if (s->keep != OFFSITE_KEEP_DEFAULT)
        buf_appendf(b, " --keep %" PRId64, s->keep);
    if (s->interval_s != OFFSITE_INTERVAL_S_DEFAULT)
        buf_appendf(b, " --interval %" PRId64 "s", s->interval_s);
    buf_appendf(b, "%s%s", s->compress ? "" : " --compress=false",
                s->archive ? "" : " --archive=false");
}

static bool read_settings(const struct restore_source *source, struct offsite_settings *ret)
{
    char error[OFFSITE_ERROR_BYTES];

    return offsite_settings_from_json(registry_setting(source->authority, OFFSITE_REGISTRY_SETTING),
                                      ret, error) == 0;
}

void restore_ca_offer_resumption(const struct restore_source *source)
{
    CLEANUP(offsite_settings_fini) struct offsite_settings s = {0};
    CLEANUP(buf_fini) struct buf line = BUF_INIT;

    if (admin_wants_json() || !isatty(STDIN_FILENO) || !read_settings(source, &s) ||
        s.recipient_count == 0 || source->fetched.own_recipients.count != s.recipient_count)
        return;
    if (!terminal_agrees("\nResume the off-host backups now? Answer no in a drill."))
        return;
    buf_appendf(&line, "exec \"$0\" backup");
    put_resumption(&line, &s, source);
    buf_append_u8(&line, '\0');
    /* That command needs the host's lock, which this process gives up here. */
    execl("/bin/sh", "sh", "-c", (const char *)line.data, admin_program("conclave"), (char *)NULL);
    admin_warn("cannot run conclave backup: %s", strerror(errno));
}

char *restore_ca_advise(const struct managed *m, const struct restore_source *source)
{
    json_t *authority = source->authority;
    CLEANUP(offsite_settings_fini) struct offsite_settings s = {0};
    CLEANUP(buf_fini) struct buf others = BUF_INIT;
    struct buf b = BUF_INIT;

    buf_appendf(
        &b,
        " The CA is restored, and the former members are revoked.\nApplication hosts and standbys ");
    if (list_members(authority, &others))
        buf_appendf(
            &b,
            "follow by themselves. One that does not has to join again, with a token from conclave token create.");
    else
        buf_appendf(
            &b,
            "follow once a new member has a former one's address. Otherwise, run on each:\n    conclave renumber %s=%s",
            m->host.name, m->host.address);
    if (read_settings(source, &s)) {
        put_key_warning(&b, &s, &source->fetched.own_recipients);
        buf_appendf(
            &b,
            "\nOff-host backups are off. Unless this is a drill, resume them%s:\n    conclave backup",
            needs_variables(source) ? ", with the AWS_* variables set" : "");
        put_resumption(&b, &s, source);
    }
    buf_append_u8(&b, '\0');
    return (char *)b.data;
}
