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
    {"restore", "<backup>", "Replace this host's data with a backup."},
    {"clean", "", "List and delete old data that was set aside."},
    {"leave", "", "Remove this host from the cluster."},
    {"remove", "<name>", "Remove another host or a client certificate."},
    {"renumber", "<address>", "Change the address of this host, or of all members."},
    {"reset", "", "Empty a stopped member, or make a clone forget its original."},
    {"rescue", "", "Continue with this member alone after a lost quorum."},
    {"token", "<command>", "Create, list or revoke join tokens."},
    {"cert", "<command>", "Issue, list or renew certificates."},
    {"ca", "<command>", "Rotate the cluster's CA."},
    {"secure", "", "Move a running cluster to mutual TLS."},
    {"setup", "<host>...", "Write one configuration file for all hosts."},
    {"adopt", "", "Migrate this host's etcd, with its settings and data."},
    {"reset-password", "", "Set a new password for the user root."},
    {"completion", "<shell>", "Print a script for shell completion."},
};

bool admin_commands_have(const char *name)
{
    for (size_t i = 0; i < ARRAY_LEN(commands); i++)
        if (strcmp(commands[i].name, name) == 0)
            return true;
    return false;
}

const char *admin_commands_name(size_t index)
{
    return index < ARRAY_LEN(commands) ? commands[index].name : NULL;
}

void admin_commands_print(FILE *out)
{
    enum { WIDTH = 19 };

    for (size_t i = 0; i < ARRAY_LEN(commands); i++)
        fprintf(out, "  conclave %s %-*s %s\n", commands[i].name,
                WIDTH - (int)strlen(commands[i].name), commands[i].arguments, commands[i].summary);
}
