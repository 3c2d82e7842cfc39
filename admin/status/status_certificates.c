/* See status_certificates.h. */
#include "admin/status/status_certificates.h"

#include <errno.h>
#include <time.h>
#include <unistd.h>
#include "admin/cluster/removal.h"
#include "admin/status/status_problems.h"
#include "lib/survey/causes.h"
#include "lib/tls/tls.h"
#include "lib/trust/way_back.h"
#include "lib/util/xmalloc.h"

/* A certificate is renewed by half of its lifetime, and overdue with a quarter of it left. */
enum { OVERDUE_SHARE = 4, NAMES_SHOWN = 4 };

static struct certificate managed(const char *name, int64_t issued, int64_t expires)
{
    return (struct certificate){
        name, FROM_REGISTRY, expires, .is_managed = true,
        .is_overdue = issued != 0 && (expires - time(NULL)) * OVERDUE_SHARE < expires - issued};
}

static void add_files(struct host_survey *host)
{
    const struct admin_settings *s = &host->settings;
    static const struct {
        const char *cert, *key, *ca, *self_signed;
    } files[] = {
        {"cert-file", "key-file", "trusted-ca-file", "auto-tls"},
        {"peer-cert-file", "peer-key-file", "peer-trusted-ca-file", "peer-auto-tls"},
        {"peer-client-cert-file", "peer-client-key-file", "peer-trusted-ca-file", "peer-auto-tls"},
    };

    for (size_t i = 0; i < ARRAY_LEN(files); i++) {
        const struct tls_args args = {.role = TLS_CLIENT,
                                      .cert_file = admin_setting(s, files[i].cert),
                                      .key_file = admin_setting(s, files[i].key),
                                      .ca_file = admin_setting(s, files[i].ca),
                                      .skip_verify = true};
        const char *name = pool_printf(&host->cluster.pool, "%s of %s", files[i].cert, host->name);
        CLEANUP(freep) char *why = NULL;
        struct tls_context *tls;

        if (*args.cert_file == '\0' || admin_setting_is_on(s, files[i].self_signed) ||
            tls_context_new(&args, &tls, &why) < 0)
            continue;
        survey_add_certificate(
            &host->cluster,
            (struct certificate){name, FROM_FILE, .expires = (int64_t)tls_context_expiry(tls)});
        tls_context_free(tls);
    }
}

static void read_hosts(struct host_survey *s)
{
    struct survey *cluster = &s->cluster;

    FOR_EACH(host, s->overview.hosts.items, s->overview.hosts.count) {
        if (strcmp(host->name, s->name) != 0)
            survey_add_certificate(
                cluster, managed(pool_printf(&cluster->pool, "%s %s", host->role, host->name),
                                 host->issued, host->expires));
    }
    FOR_EACH(item, s->overview.clients.items, s->overview.clients.count)
        survey_add_certificate(
            cluster, (struct certificate){pool_printf(&cluster->pool, "client %s", item->name),
                                          FROM_REGISTRY, .expires = item->expires});
}

static void read_authority(struct host_survey *s)
{
    const struct ca_summary *ca = &s->overview.ca;

    survey_add_certificate(&s->cluster,
                           (struct certificate){"the CA", FROM_REGISTRY, .expires = ca->expires});
    if (!ca->is_rotating)
        return;
    s->rotation = "the CA is being rotated, and the old one is still trusted";
    for (size_t i = 0; i < ca->behind.count; i++)
        if (i < NAMES_SHOWN)
            s->rotation = pool_printf(&s->cluster.pool, "%s%s %s %s", s->rotation,
                                      i == 0 ? "; it waits for" : ",", ca->behind.items[i].role,
                                      ca->behind.items[i].name);
        else if (i == NAMES_SHOWN)
            s->rotation = pool_printf(&s->cluster.pool, "%s and others", s->rotation);
}

/* trustd acts on a removal through the API only after some seconds, and only with a majority. */
static void read_removal(struct host_survey *s)
{
    if (!s->cluster.has_quorum || s->cluster.member_count == 0 || s->cluster.conflict_count > 0)
        return;
    FOR_EACH(host, s->overview.hosts.items, s->overview.hosts.count)
        if (host->is_ca_host && !status_is_member(&s->cluster, host))
            removal_add_unrevoked(&s->cluster.pool, &s->overview.removal, host->name);
}

/* The two sides refuse each other's keys, so only trustd knows of the other one. */
static void read_split(struct host_survey *s)
{
    FOR_EACH(item, s->overview.split, s->overview.split_count) {
        const char *name = item->name, *address = item->address;
        bool took_over = item->took_over;

        *POOL_PUSH(&s->cluster.pool, s->cluster.conflicts,
                   s->cluster.conflict_count) = (struct conflict){
            .is_split = true,
            .text = pool_printf(
                &s->cluster.pool,
                took_over ? "%s (%s) has declared this cluster lost, and is a cluster of its own"
                          : "%s (%s) still serves the cluster that this side has declared lost",
                name, address),
            .advice =
                "Each side accepts writes while it has a quorum. Decide which one has the right data, and run `conclave join` on the members of the other (docs/emergencies.md#a-member-belongs-to-another-cluster). " ADVICE_KEEP_DATA,
        };
    }
}

static void check_managed_files(struct host_survey *host, bool has_key)
{
    const struct admin_settings *s = &host->settings;
    const struct tls_args args = {.role = TLS_CLIENT,
                                  .cert_file = admin_setting(s, "peer-cert-file"),
                                  .key_file = admin_setting(s, "peer-key-file"),
                                  .ca_file = admin_setting(s, "peer-trusted-ca-file")};
    CLEANUP(freep) char *why = NULL, *text = NULL;
    bool is_denied = access(args.key_file, R_OK) < 0 && errno == EACCES;
    struct tls_context *tls;

    if (tls_context_new(&args, &tls, &why) == 0) {
        tls_context_free(tls);
        return;
    }
    text = xasprintf("this host cannot use its certificate: %s", why);
    host_survey_fail(
        host, text,
        is_denied ? "Run this command as root."
        : has_key
            ? "On a member, conclave-trust.service writes ca.pem and host.pem again. Otherwise, "
              "run `conclave join` again, with this host's --proxy or --standby."
            : "Get a new key with `conclave join --replace NAME`, with this host's name "
              "and its --proxy or --standby, if any.");
}

/* The members know of a removal some seconds before this host's trustd does. One that has taken over
 * refuses the others too, but then those still respond to each other. */
static bool is_refused_as_removed(const struct host_survey *s)
{
    bool is_refused = false;

    FOR_EACH(source, s->cluster.sources, s->cluster.source_count) {
        const struct listed *m = view_find_url(&s->cluster.list, (*source)->url);

        if (m != NULL && (*source)->id != 0 && strcmp(m->name, s->name) != 0)
            return false;
        is_refused = is_refused || (*source)->contact.refusal == REFUSAL_REMOVED;
    }
    return is_refused && !s->cluster.has_quorum && s->cluster.conflict_count == 0;
}

void status_add_certificates(struct host_survey *s)
{
    struct arena *pool = &s->cluster.pool;
    CLEANUP(freep) char *conflict = NULL;
    struct certificate own;
    struct trust_host host;
    struct trust_error e;

    if (!s->settings.is_managed) {
        add_files(s);
        return;
    }
    if (s->trust_error == NULL) {
        read_hosts(s);
        read_authority(s);
        read_removal(s);
        read_split(s);
    }
    if (trust_host_read(admin_setting(&s->settings, "cluster-trust-dir"), &host, &e) < 0) {
        s->trust_error = pool_printf(pool, "%s", e.text);
        check_managed_files(s, false);
        return;
    }
    own = managed(pool_printf(pool, "%s %s", trust_role_name(host.role), host.name), host.issued,
                  host.expires);
    own.source = FROM_FILE;
    survey_add_certificate(&s->cluster, own);
    s->renewal_error = *host.error != '\0' ? pool_printf(pool, "%s", host.error) : NULL;
    conflict = trust_describe_conflict(admin_setting(&s->settings, "cluster-trust-dir"));
    s->conflict = conflict != NULL ? pool_printf(pool, "%s", conflict) : NULL;
    s->is_removed = host.is_removed || is_refused_as_removed(s);
    if (s->is_removed)
        host_survey_fail(s, "this host was removed from the cluster",
                         "To return, run `conclave join` with a token from the cluster. To "
                         "stay out, run `conclave leave`.");
    else
        check_managed_files(s, true);
}
