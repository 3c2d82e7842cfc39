/* Prints the sample file, conf/conclave.conf.yml, from the table of settings. */
#include "lib/settings/settings.h"

#include <string.h>

static const char head[] =
    "# Conclave: the common settings of one member, each with its default.\n"
    "#\n"
    "# The keys are those of etcd's configuration file; `conclave help flags` lists them. Every key\n"
    "# may be left out, and an unknown key is an error. Flags and CONCLAVE_* variables override this\n"
    "# file. A change needs a restart, unless its comment says that a reload (SIGHUP) is enough.\n"
    "# For a cluster of several hosts, `conclave init` or `conclave setup` writes a shorter file.\n";

static const char tls_example[] =
    "\n# TLS example for https:// URLs. The files are reloaded when they change.\n"
    "#client-transport-security:\n"
    "#  cert-file: /etc/conclave/server.pem\n"
    "#  key-file: /etc/conclave/server.key\n"
    "#  client-cert-auth: true\n"
    "#  trusted-ca-file: /etc/conclave/ca.pem\n"
    "#peer-transport-security:\n"
    "#  cert-file: /etc/conclave/peer.pem\n"
    "#  key-file: /etc/conclave/peer.key\n"
    "#  client-cert-auth: true\n"
    "#  trusted-ca-file: /etc/conclave/ca.pem\n";

static void print_setting(FILE *out, const struct setting_def *d)
{
    const char *value = setting_default(d);
    const char *quote = d->type == SETTING_STRING || d->type == SETTING_ENUM ? "'" : "";

    fputc('\n', out);
    settings_print_wrapped(out, "# ", d->help);
    if (d->reloadable)
        fputs("# A reload applies changes.\n", out);
    /* The default of initial-cluster follows the name and the peer URLs. */
    if (*value == '\0' || strcmp(d->name, "initial-cluster") == 0)
        fprintf(out, "%s:\n", d->name);
    else
        fprintf(out, "%s: %s%s%s\n", d->name, quote, value, quote);
}

void settings_print_sample(FILE *out)
{
    const char *group = "";

    fputs(head, out);
    for (size_t i = 0; i < setting_count; i++) {
        const struct setting_def *d = &setting_defs[i];

        if (!d->in_sample)
            continue;
        if (strcmp(d->group, group) != 0)
            fprintf(out, "\n# ---- %s ----\n", d->group);
        group = d->group;
        print_setting(out, d);
    }
    fputs(tls_example, out);
}
