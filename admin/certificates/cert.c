/* `conclave cert issue|revoke|list|renew|lifetime` */
#include <errno.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>
#include "admin/cli/admin.h"
#include "admin/certificates/authority.h"
#include "admin/cli/output.h"
#include "lib/trust/call.h"
#include "lib/trust/host.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/fs/small_file.h"
#include "lib/util/fs/tree.h"
#include "lib/util/xmalloc.h"

enum { AUTH_CALL_MS = 3000 };

/* ---- client certificates ---- */

struct client_files {
    char *ca, *certificate, *key;
};

static void client_files_fini(struct client_files *f)
{
    free(f->ca);
    free(f->certificate);
    free(f->key);
}

/* Each of the three files takes at least a block. */
static int check_space(const char *dir)
{
    static const uint8_t blocks[3 * 4096];
    CLEANUP(freep) char *path = xasprintf("%s/.conclave-space", dir);
    int r = atomic_file_write(path, (struct bytes){blocks, sizeof(blocks)}, 0600, true);

    (void)unlink(path);
    return r < 0 ? admin_fail_path(dir, r) : 0;
}

/* Before the cluster is asked, so that it records no certificate that nobody has. */
static int prepare_files(const struct ctl_args *args, struct client_files *f)
{
    const char *dir = ctl_args_given(args, "out") ? ctl_args_string(args, "out") : args->argv[0];
    int r;

    f->ca = xasprintf("%s/ca.pem", dir);
    f->certificate = xasprintf("%s/client.pem", dir);
    f->key = ctl_args_given(args, "csr") ? NULL : xasprintf("%s/client.key", dir);
    if (*dir == '\0')
        return admin_fail_usage("--out must name a directory");
    for (size_t i = 0; i < 3 && !ctl_args_bool(args, "force"); i++) {
        const char *path = (const char *[]){f->key, f->certificate, f->ca}[i];

        if (path != NULL && access(path, F_OK) == 0)
            return admin_fail("%s exists; choose another --out, or replace the files with --force",
                              path);
    }
    if ((r = tree_make_parents(f->ca, 0755)) < 0)
        return admin_fail_path(dir, r);
    return check_space(dir);
}

static int write_text(const char *path, const char *text, mode_t mode)
{
    int r = atomic_file_write(path, bytes_str(text), mode, true);

    return r < 0 ? admin_fail_path(path, r) : 0;
}

static char *read_request(const char *path)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    int r = small_file_read(path, &text);
    char *public_key;

    if (r < 0) {
        admin_fail_path(path, r);
        return NULL;
    }
    buf_append_u8(&text, '\0');
    public_key = pki_public_key_from_request((const char *)text.data);
    if (public_key == NULL)
        admin_fail("%s is not a certificate signing request in PEM with a valid signature", path);
    return public_key;
}

static char *endpoints_of(const struct issued_certificate *issued)
{
    struct buf text = BUF_INIT;

    FOR_EACH(member, issued->members.items, issued->members.count) {
        CLEANUP(freep) char *url = trust_url(member->value, issued->client_port);

        buf_appendf(&text, "%s%s", text.len > 0 ? "," : "", url);
    }
    buf_append_u8(&text, '\0');
    return (char *)text.data;
}

/* The user may be added afterwards, and a certificate needs no running member, so nothing fails. */
static void warn_of_unknown_user(const char *name)
{
    CLEANUP(admin_settings_fini) struct admin_settings settings = {0};
    CLEANUP(freep) char *why = NULL;
    json_auto_t *request = json_object(), *status = NULL, *list = NULL;
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    struct texts users;
    struct trust_error e;

    if (admin_config_exists())
        (void)admin_settings_try(NULL, &settings, &why);
    if (trust_call_member(admin_socket(&settings), "/v3/auth/status", request, AUTH_CALL_MS,
                          &status, &e) < 0 ||
        (etcd_auth_is_enabled(status) &&
         trust_call_member(admin_socket(&settings), "/v3/auth/user/list", request, AUTH_CALL_MS,
                           &list, &e) < 0)) {
        admin_warn("cannot check whether the cluster needs a user %s: %s", name, e.text);
        return;
    }
    users = etcd_users_decode(&pool, list);
    if (list != NULL && !texts_have(&users, name))
        admin_warn(
            "authentication is enabled, but there is no user %s. The certificate has no permissions until that user is added and given a role (docs/security.md#users-and-roles)",
            name);
}

static int issue(const struct ctl_args *args)
{
    const char *name = args->argv[0];
    CLEANUP(client_files_fini) struct client_files files = {0};
    CLEANUP(freep) char *key = ctl_args_given(args, "csr") ? NULL : pki_key_new();
    CLEANUP(freep) char *public_key = NULL;
    CLEANUP(freep) char *endpoints = NULL;
    CLEANUP(freep) char *dir = NULL;
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    json_auto_t *response = NULL;
    struct issued_certificate issued;
    struct pki_facts facts = {0};
    int64_t lifetime_s;

    if (!trust_is_name(name))
        return admin_fail_usage("NAME must have " TRUST_NAME_RULE);
    if (authority_read_duration("--lifetime", ctl_args_string(args, "lifetime"), &lifetime_s) < 0 ||
        (dir = authority_dir(args, true)) == NULL)
        return -1;
    public_key = key != NULL ? pki_public_key(key) : read_request(ctl_args_string(args, "csr"));
    if (public_key == NULL || prepare_files(args, &files) < 0 ||
        cluster_request(dir, "issue", issue_encode(name, public_key, lifetime_s),
                        cluster_timeout_ms(args), &response) < 0)
        return -1;
    issued = issued_certificate_decode(&pool, response);
    if (write_text(files.ca, issued.ca, 0644) < 0 ||
        (key != NULL && write_text(files.key, key, 0600) < 0) ||
        write_text(files.certificate, issued.certificate, 0644) < 0) {
        admin_warn(
            "the cluster has issued the certificate, and now takes %s to have the current CA, also in its report of a removal. Repeat this command with --force",
            name);
        return -1;
    }
    if (issued.has_earlier_ca)
        admin_warn("clients depend on so many earlier CAs that ca.pem has one of them too. Issue "
                   "this certificate again once the rotation is finished; see --finish in conclave "
                   "ca rotate --help");
    warn_of_unknown_user(name);
    pki_read(issued.certificate, &facts);
    endpoints = endpoints_of(&issued);
    admin_changed(true);
    return admin_result(
        json_pack("{ss sI ss ss ss* ss}", "name", name, "expires", (json_int_t)facts.expires, "ca",
                  files.ca, "certificate", files.certificate, "key", files.key, "endpoints",
                  endpoints),
        "Issued a certificate for the user %s. It does not renew itself, and expires on %s.\n\n"
        "    --endpoints=%s --cacert=%s --cert=%s --key=%s",
        name, authority_date(facts.expires).text, endpoints, files.ca, files.certificate,
        key != NULL ? files.key : "KEY");
}

static int revoke_client(const struct ctl_args *args)
{
    const char *name = args->argv[0];
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    json_auto_t *before = NULL, *response = NULL;
    struct overview overview;

    if (!trust_is_name(name))
        return admin_fail_usage("NAME must have " TRUST_NAME_RULE);
    if (admin_confirm(
            ctl_args_bool(args, "yes"),
            "Every client certificate for %s stops working, and its connections are closed.",
            name) < 0 ||
        authority_ask(args, true, "overview", NULL, &before) < 0 ||
        authority_ask(args, true, "remove", remove_client_encode(name), &response) < 0)
        return -1;
    overview = overview_decode(&pool, before);
    admin_changed(holder_named(&overview.clients, name) != NULL ||
                  holder_named(&overview.lapsed_clients, name) != NULL);
    return admin_result(json_pack("{ss}", "name", name), "Revoked the client certificates for %s.",
                        name);
}

/* ---- all certificates ---- */

static int widen(int width, const struct holders *rows)
{
    FOR_EACH(row, rows->items, rows->count)
        width = MAX(width, (int)strlen(row->name));
    return width;
}

static void append_rows(struct buf *text, const struct holders *rows, int width)
{
    FOR_EACH(row, rows->items, rows->count) {
        int64_t expires = row->expires;

        buf_appendf(text, "\n%-*s  %-7s  %2d  %s%s", width, row->name, row->role,
                    (int)row->generation, expires != 0 ? authority_date(expires).text : "-",
                    expires != 0 && expires < time(NULL) ? " (expired)" : "");
    }
}

static int list(const struct ctl_args *args)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    json_auto_t *response = NULL;
    struct overview overview;
    int width;

    if (authority_ask(args, false, "overview", NULL, &response) < 0)
        return -1;
    overview = overview_decode(&pool, response);
    width = widen(widen((int)strlen("NAME"), &overview.hosts), &overview.clients);
    buf_appendf(&text, "%-*s  %-7s  CA  EXPIRES", width, "NAME", "ROLE");
    append_rows(&text, &overview.hosts, width);
    append_rows(&text, &overview.clients, width);
    return admin_result(
        json_incref(response),
        "%.*s\n\nCA %d signs%s. A host's certificate lives for %s, and renews itself.",
        (int)text.len, (const char *)text.data, (int)overview.ca.generation,
        overview.ca.is_rotating ? ", and an earlier one is still trusted" : "",
        authority_duration(overview.lifetime_s).text);
}

static int renew(const struct ctl_args *args)
{
    struct cluster_wait wait = cluster_wait_begin(cluster_timeout_ms(args));
    CLEANUP(freep) char *dir = authority_dir(args, false);
    struct trust_error e;
    struct trust_host host;

    if (dir == NULL)
        return -1;
    while (trust_refresh(dir, true, &e) < 0)
        if (!cluster_retry(&wait, "a member", &e))
            return -1;
    if (trust_host_read(dir, &host, &e) < 0)
        return admin_fail("%s", e.text);
    admin_changed(true);
    return admin_result(
        json_pack("{ss sI}", "name", host.name, "expires", (json_int_t)host.expires),
        "The certificate of %s is valid until %s.", host.name, authority_date(host.expires).text);
}

static int lifetime(const struct ctl_args *args)
{
    CLEANUP(arena_fini) struct arena pool = ARENA_INIT;
    json_auto_t *response = NULL, *change = NULL;
    int64_t seconds = 0;

    if (args->argc == 0) {
        if (authority_ask(args, false, "overview", NULL, &response) < 0)
            return -1;
        seconds = overview_decode(&pool, response).lifetime_s;
        return admin_result(json_pack("{sI}", "lifetime_s", (json_int_t)seconds), "%s",
                            authority_duration(seconds).text);
    }
    if (authority_read_duration("the lifetime", args->argv[0], &seconds) < 0 ||
        authority_ask(args, true, "overview", NULL, &response) < 0 ||
        authority_ask(args, true, "lifetime", lifetime_encode(seconds), &change) < 0)
        return -1;
    admin_changed(overview_decode(&pool, response).lifetime_s != seconds);
    return admin_result(json_pack("{sI}", "lifetime_s", (json_int_t)seconds),
                        "Every host now gets a certificate that lives for %s.",
                        authority_duration(seconds).text);
}

static const struct ctl_flag issue_flags[] = {
    {.name = "out",
     .type = CTL_FLAG_STRING,
     .initial = "",
     .usage = "output directory for ca.pem, client.pem and client.key (default ./NAME)"},
    {.name = "lifetime",
     .type = CTL_FLAG_STRING,
     .initial = "365d",
     .usage = "lifetime of the certificate"},
    {.name = "csr",
     .type = CTL_FLAG_STRING,
     .initial = "",
     .usage = "sign this certificate signing request instead of generating a key"},
    {.name = "force", .type = CTL_FLAG_BOOL, .initial = "false", .usage = "replace existing files"},
    AUTHORITY_FLAG_TIMEOUT,
    {0},
};
static const struct ctl_flag revoke_flags[] = {ADMIN_FLAG_YES, AUTHORITY_FLAG_TIMEOUT, {0}};
static const struct ctl_flag flags[] = {AUTHORITY_FLAG_TIMEOUT, {0}};

static const struct admin_command issue_command = {
    .cli = {.use = "issue NAME",
            .summary = "Issue a certificate for a client on another machine",
            .description = "With authentication enabled, the client is the user NAME.",
            .flags = issue_flags},
    .run = issue,
    .args_min = 1,
    .args_max = 1,
};
static const struct admin_command revoke_command = {
    .cli = {.use = "revoke NAME",
            .summary = "Revoke all client certificates with this name",
            .flags = revoke_flags},
    .run = revoke_client,
    .args_min = 1,
    .args_max = 1,
};
static const struct admin_command list_command = {
    .cli = {.use = "list", .summary = "List the certificates of hosts and clients", .flags = flags},
    .run = list,
};
static const struct admin_command renew_command = {
    .cli = {.use = "renew", .summary = "Renew this host's certificate now", .flags = flags},
    .run = renew,
};
static const struct admin_command lifetime_command = {
    .cli = {.use = "lifetime [DURATION]",
            .summary = "Show or set the lifetime of the hosts' certificates",
            .flags = flags},
    .run = lifetime,
    .args_max = 1,
};
static const struct ctl_command *const children[] = {
    &issue_command.cli, &revoke_command.cli,   &list_command.cli,
    &renew_command.cli, &lifetime_command.cli, NULL,
};

const struct admin_command admin_cert = {
    .cli = {.use = "cert", .summary = "Issue, list and renew certificates", .children = children},
};
