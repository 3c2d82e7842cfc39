#include "lib/settings/admin_commands.h"

#include <string.h>
#include "lib/util/macros.h"

static const struct {
    const char *name, *arguments, *summary;
} commands[] = {
    {"init", "", "Create a secured cluster on this host."},
    {"join", "<token>", "Add this host as a member, a standby or a proxy."},
    {"status", "", "Show the state of the cluster."},
    {"doctor", "", "Check the cluster and this host."},
    {"backup", "", "Keep backups off the hosts, or show them."},
    {"leave", "", "Remove this host from the cluster."},
    {"remove", "<name>", "Remove another host or a client certificate."},
    {"renumber", "<addr>", "Change the address of this host, or of all members."},
    {"reset", "", "Make a cloned machine forget its original."},
    {"rescue", "", "Continue with this member alone after a lost quorum."},
    {"token", "<command>", "Create, list or revoke join tokens."},
    {"cert", "<command>", "Issue, list or renew certificates."},
    {"ca", "<command>", "Rotate the cluster's CA."},
    {"secure", "", "Move a running cluster to mutual TLS."},
    {"adopt", "", "Migrate this host's etcd, with its settings and data."},
    {"reset-password", "", "Set a new password for the user root."},
};

bool admin_commands_have(const char *name)
{
    for (size_t i = 0; i < ARRAY_LEN(commands); i++)
        if (strcmp(commands[i].name, name) == 0)
            return true;
    /* The usage describes these two by themselves. */
    return strcmp(name, "setup") == 0 || strcmp(name, "restore") == 0;
}

void admin_commands_print(FILE *out)
{
    enum { WIDTH = 15 };

    for (size_t i = 0; i < ARRAY_LEN(commands); i++)
        fprintf(out, "  conclave %s %-*s %s\n", commands[i].name,
                WIDTH - (int)strlen(commands[i].name), commands[i].arguments, commands[i].summary);
    fputs("    Each of these has its own --help.\n\n", out);
}
