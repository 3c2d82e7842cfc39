/* `conclave ca rotate`. trustd does the work; the command starts it and reports how far it gets. */
#include "admin/cli/admin.h"
#include "admin/certificates/authority.h"
#include "admin/cli/output.h"
#include "admin/cluster/removal.h"
#include "admin/host/system.h"
#include "lib/util/clock.h"
#include "lib/util/text/json_fields.h"
#include "lib/util/xmalloc.h"

enum { POLL_MS = 300 };

struct rotation {
    json_t *authority;
    char *hosts, *clients; /* those that still have a certificate of an earlier CA */
    char *others;          /* those of `hosts` that are not in `unreached` */
    json_t *unreached;     /* the names of the members that may not have heard of the last step */
};

static void rotation_fini(struct rotation *r)
{
    json_decref(r->authority);
    free(r->hosts);
    free(r->clients);
    free(r->others);
    json_decref(r->unreached);
    *r = (struct rotation){0};
}

/* `change` is the response to this command's last change, or NULL. */
static json_t *list_unreached(const json_t *overview, const json_t *change)
{
    int64_t newest = field_number(json_object_get(overview, "authority"), "generation");
    json_t *names = json_array(), *host;
    size_t i;

    json_array_foreach(json_object_get(overview, "hosts"), i, host) {
        const char *name = field_text(host, "name");
        int64_t generation = field_number(host, "generation");

        if (field_is(host, "role", "member") &&
            ((generation != 0 && generation < newest) ||
             list_has_text(json_object_get(overview, "unreached"), name) ||
             list_has_text(json_object_get(change, "unreached"), name)))
            json_array_append_new(names, json_string(name));
    }
    return names;
}

static int read_rotation(const char *dir, uint64_t timeout_ms, const json_t *change,
                         struct rotation *r)
{
    json_auto_t *overview = NULL;
    json_auto_t *hosts = json_array();
    json_auto_t *clients = json_array();
    json_auto_t *others = json_array();
    json_t *holder;
    size_t i;

    if (cluster_request(dir, "overview", NULL, timeout_ms, &overview) < 0)
        return -1;
    rotation_fini(r);
    r->authority = json_incref(json_object_get(overview, "authority"));
    json_array_foreach(json_object_get(r->authority, "behind"), i, holder)
        json_array_append(field_is(holder, "role", "client") ? clients : hosts, holder);
    r->unreached = list_unreached(overview, change);
    json_array_foreach(hosts, i, holder) {
        if (!list_has_text(r->unreached, field_text(holder, "name")))
            json_array_append(others, holder);
    }
    r->others = cluster_names(others);
    r->hosts = cluster_names(hosts);
    r->clients = cluster_names(clients);
    return 0;
}

/* Certificates are checked when a connection opens, so such a member stays in the cluster. */
static void warn_of_unreached(const struct rotation *r, struct buf *text)
{
    CLEANUP(freep) char *names = cluster_names(r->unreached);

    if (*names != '\0')
        buf_appendf(
            text,
            "\nThese members have not been reached: %s. A member that misses the end of the rotation keeps its open peer connections, and goes on accepting the earlier CA, until it is reached on port 2382 or is stopped.",
            names);
}

static int report(const struct rotation *r)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    bool is_rotating = field_flag(r->authority, "rotating");

    buf_appendf(&text, "CA %d signs all certificates%s.",
                (int)field_number(r->authority, "generation"),
                is_rotating                          ? ", and the earlier one is still trusted"
                : json_array_size(r->unreached) == 0 ? ", and no earlier one is trusted"
                                                     : "");
    if (!is_rotating)
        warn_of_unreached(r, &text);
    if (is_rotating && *r->hosts != '\0')
        buf_appendf(&text,
                    "\nThese hosts have not responded, and change over when they are back: %s.",
                    r->hosts);
    if (is_rotating && *r->clients != '\0')
        buf_appendf(
            &text,
            "\nThese clients have a certificate of the earlier CA: %s.\n"
            "Give each a new one, with its ca.pem, by `conclave cert issue NAME` (with --force or --out if its files are here). Then run "
            "`conclave ca rotate --finish`.",
            r->clients);
    else if (is_rotating)
        buf_appendf(&text, "\nThe rotation then ends by itself.");
    json_object_set(r->authority, "unreached", r->unreached);
    return admin_result(json_incref(r->authority), "%.*s", (int)text.len, (const char *)text.data);
}

/* A host that is off is no failure, so the wait ends without one. */
static int await_hosts(const char *dir, uint64_t timeout_ms, bool until_end, struct rotation *r)
{
    for (uint64_t end_ms = clock_monotonic_ms() + timeout_ms;; admin_sleep_ms(POLL_MS)) {
        if (read_rotation(dir, timeout_ms, NULL, r) < 0)
            return -1;
        if (!field_flag(r->authority, "rotating") || clock_monotonic_ms() >= end_ms ||
            (*r->hosts == '\0' && (*r->clients != '\0' || !until_end)))
            return 0;
        if (*r->hosts != '\0')
            admin_waiting("Waiting for new certificates on %s.", r->hosts);
    }
}

static int confirm_finish(const struct ctl_args *args, const struct rotation *r)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    if (*r->hosts == '\0' && *r->clients == '\0')
        return 0;
    buf_appendf(&text, "Certificates and ca.pem files of the earlier CA stop working.");
    if (*r->clients != '\0')
        buf_appendf(
            &text,
            " These clients were issued such a certificate, and must have installed a newer one: %s.",
            r->clients);
    if (*r->others != '\0')
        buf_appendf(&text, " These hosts have no access until they reach a member's port 2382: %s.",
                    r->others);
    warn_of_unreached(r, &text);
    return admin_confirm(ctl_args_bool(args, "yes"), "%.*s", (int)text.len,
                         (const char *)text.data);
}

static int rotate(const struct ctl_args *args)
{
    CLEANUP(rotation_fini) struct rotation r = {0};
    CLEANUP(freep) char *dir = authority_dir(args, true);
    uint64_t timeout_ms = cluster_timeout_ms(args);
    json_auto_t *change = NULL;

    if (dir == NULL)
        return -1;
    if (!ctl_args_bool(args, "finish")) {
        admin_progress("Creating a new CA.");
        if (cluster_request(dir, "rotate", NULL, timeout_ms, NULL) < 0 ||
            await_hosts(dir, timeout_ms, true, &r) < 0)
            return -1;
        return report(&r);
    }
    if (await_hosts(dir, timeout_ms, false, &r) < 0)
        return -1;
    if (field_flag(r.authority, "rotating") &&
        (confirm_finish(args, &r) < 0 ||
         cluster_request(dir, "rotate",
                         json_pack("{sb sb}", "finish", true, "check_absent",
                                   !ctl_args_bool(args, "ignore-absent")),
                         timeout_ms, &change) < 0 ||
         read_rotation(dir, timeout_ms, change, &r) < 0))
        return -1;
    removal_ask_and_warn(dir);
    return report(&r);
}

static const struct ctl_flag rotate_flags[] = {
    {.name = "finish",
     .type = CTL_FLAG_BOOL,
     .initial = "false",
     .usage = "stop trusting the old CA even if clients or hosts still use its certificates"},
    {.name = "ignore-absent",
     .type = CTL_FLAG_BOOL,
     .initial = "false",
     .usage = "finish although an unreachable member would continue to accept the old CA"},
    ADMIN_FLAG_YES,
    ADMIN_FLAG_TIMEOUT("20s"),
    {0},
};

static const struct admin_command rotate_command = {
    .cli = {.use = "rotate",
            .summary = "Replace the CA and every host's certificate, without an outage",
            .flags = rotate_flags},
    .run = rotate,
};
static const struct ctl_command *const children[] = {&rotate_command.cli, NULL};

const struct admin_command admin_ca = {
    .cli = {.use = "ca", .summary = "Rotate the certificate authority", .children = children},
};
