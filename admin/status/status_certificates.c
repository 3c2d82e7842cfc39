/* See status_certificates.h. */
#include "admin/status/status_certificates.h"

#include <errno.h>
#include <time.h>
#include <unistd.h>
#include "admin/host/config.h"
#include "lib/tls/tls.h"
#include "lib/trust/fields.h"
#include "lib/trust/host.h"
#include "lib/util/xmalloc.h"

/* A certificate is renewed by half of its lifetime, and overdue with a quarter of it left. */
enum { OVERDUE_SHARE = 4 };

static void add(json_t *result, const char *name, const char *source, int64_t expires)
{
    json_array_append_new(json_object_get(result, "certificates"),
                          json_pack("{ss ss sI sb}", "name", name, "source", source, "expires",
                                    (json_int_t)expires, "managed", false));
}

static void add_managed(json_t *result, const char *name, const char *source, int64_t issued,
                        int64_t expires)
{
    bool is_overdue = issued != 0 && (expires - time(NULL)) * OVERDUE_SHARE < expires - issued;

    json_array_append_new(json_object_get(result, "certificates"),
                          json_pack("{ss ss sI sb sb}", "name", name, "source", source, "expires",
                                    (json_int_t)expires, "managed", true, "overdue", is_overdue));
}

static void add_files(json_t *result, const struct admin_settings *s)
{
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
        CLEANUP(freep) char *name =
            xasprintf("%s of %s", files[i].cert, field_text(result, "host"));
        CLEANUP(freep) char *why = NULL;
        struct tls_context *tls;

        if (*args.cert_file == '\0' ||
            strcmp(admin_setting(s, files[i].self_signed), "true") == 0 ||
            tls_context_new(&args, &tls, &why) < 0)
            continue;
        add(result, name, "file", (int64_t)tls_context_expiry(tls));
        tls_context_free(tls);
    }
}

static void add_registry(json_t *result, const json_t *overview)
{
    json_t *hosts = json_object_get(overview, "hosts");
    const json_t *clients = json_object_get(overview, "clients");

    json_object_set(result, "hosts", hosts);
    json_object_set(result, "authority", json_object_get(overview, "authority"));
    for (size_t i = 0; i < json_array_size(hosts); i++) {
        const json_t *host = json_array_get(hosts, i);
        CLEANUP(freep) char *name =
            xasprintf("%s %s", field_text(host, "role"), field_text(host, "name"));

        if (!field_is(host, "name", field_text(result, "host")) &&
            field_number(host, "expires") != 0)
            add_managed(result, name, "registry", field_number(host, "issued"),
                        field_number(host, "expires"));
    }
    for (size_t i = 0; i < json_array_size(clients); i++) {
        const json_t *client = json_array_get(clients, i);
        CLEANUP(freep) char *name = xasprintf("client %s", field_text(client, "name"));

        add(result, name, "registry", field_number(client, "expires"));
    }
    add(result, "the CA", "registry",
        field_number(json_object_get(overview, "authority"), "expires"));
}

static void set_host_failure(json_t *result, const char *text, const char *advice)
{
    json_object_set_new(result, "host_failure",
                        json_pack("{ss ss}", "text", text, "advice", advice));
}

static void check_managed_files(json_t *result, const struct admin_settings *s, bool has_key)
{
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
    set_host_failure(
        result, text,
        is_denied ? "Run this command as root."
        : has_key
            ? "On a member, conclave-trust.service writes ca.pem and host.pem again. Otherwise, "
              "run `conclave join TOKEN` again, with this host's --proxy or --standby."
            : "Get a new key with `conclave join --replace NAME TOKEN`, with this host's name "
              "and its --proxy or --standby, if any.");
}

void status_add_certificates(json_t *result, const struct admin_settings *settings,
                             const json_t *overview)
{
    const char *error = overview != NULL ? field_text(overview, "error") : "no response in time";
    struct trust_host host;
    struct trust_error e;

    if (!settings->is_managed) {
        add_files(result, settings);
        return;
    }
    if (*error == '\0')
        add_registry(result, overview);
    if (trust_host_read(admin_setting(settings, "cluster-trust-dir"), &host, &e) < 0) {
        error = e.text;
        check_managed_files(result, settings, false);
    } else {
        CLEANUP(freep) char *name = xasprintf("%s %s", trust_role_name(host.role), host.name);

        add_managed(result, name, "file", host.issued, host.expires);
        if (*host.error != '\0')
            json_object_set_new(result, "renewal_error", json_string(host.error));
        json_object_set_new(result, "removed", json_boolean(host.is_removed));
        if (host.is_removed)
            set_host_failure(
                result, "this host was removed from the cluster",
                "To return, run `conclave join TOKEN` with a token from the cluster. To "
                "stay out, run `conclave leave`.");
        else
            check_managed_files(result, settings, true);
    }
    if (*error != '\0')
        json_object_set_new(result, "trust_error", json_string(error));
}
