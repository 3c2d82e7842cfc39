/* `conclave ca rotate`. trustd does the work; the command starts it and reports how far it gets. */
#include "admin/cli/admin.h"
#include "admin/certificates/authority.h"
#include "admin/cli/output.h"
#include "admin/cluster/removal.h"
#include "admin/host/system.h"
#include "lib/util/clock.h"
#include "lib/util/xmalloc.h"

enum { POLL_MS = 300 };

struct rotation {
    struct arena pool;
    struct ca_summary ca;
    char *hosts, *clients;  /* those that still have a certificate of an earlier CA */
    char *others;           /* those of `hosts` that are not in `unreached` */
    struct texts unreached; /* the names of the members that may not have heard of the last step */
};

static void rotation_fini(struct rotation *r)
{
    arena_fini(&r->pool);
    free(r->hosts);
    free(r->clients);
    free(r->others);
    *r = (struct rotation){0};
}

/* `change` is the response to this command's last change, or NULL. */
static struct texts list_unreached(struct arena *pool, const struct overview *overview,
                                   const json_t *change)
{
    struct trustd_reach reach = trustd_reach_decode(pool, change);
    struct texts names = {0};

    FOR_EACH(host, overview->hosts.items, overview->hosts.count)
        if (strcmp(host->role, "member") == 0 &&
            ((host->generation != 0 && host->generation < overview->ca.generation) ||
             texts_have(&overview->unreached, host->name) ||
             texts_have(&reach.unreached, host->name)))
            texts_add(pool, &names, host->name);
    return names;
}

static int read_rotation(const char *dir, uint64_t timeout_ms, const json_t *change,
                         struct rotation *r)
{
    struct texts hosts = {0}, clients = {0}, others = {0};
    struct overview overview;

    rotation_fini(r);
    if (cluster_get_overview(dir, timeout_ms, &r->pool, &overview) < 0)
        return -1;
    r->ca = overview.ca;
    FOR_EACH(holder, r->ca.behind.items, r->ca.behind.count)
        texts_add(&r->pool, strcmp(holder->role, "client") == 0 ? &clients : &hosts, holder->name);
    r->unreached = list_unreached(&r->pool, &overview, change);
    FOR_EACH(name, hosts.items, hosts.count)
        if (!texts_have(&r->unreached, *name))
            texts_add(&r->pool, &others, *name);
    r->others = texts_describe(&others);
    r->hosts = texts_describe(&hosts);
    r->clients = texts_describe(&clients);
    return 0;
}

/* Certificates are checked when a connection opens, so such a member stays in the cluster. */
static void warn_of_unreached(const struct rotation *r, struct buf *text)
{
    CLEANUP(freep) char *names = texts_describe(&r->unreached);

    if (*names != '\0')
        buf_appendf(
            text,
            "\nThese members have not been reached: %s. A member that misses the end of the rotation keeps its open peer connections, and continues to accept the earlier CA, until it is reached on port 2382 or is stopped.",
            names);
}

static int report(const struct rotation *r)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    json_t *result = verbatim_encode(r->ca.verbatim);
    bool is_rotating = r->ca.is_rotating;

    buf_appendf(&text, "CA %d signs all certificates%s.", (int)r->ca.generation,
                is_rotating               ? ", and the earlier one is still trusted"
                : r->unreached.count == 0 ? ", and no earlier one is trusted"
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
    json_object_set_new(result, "unreached", texts_encode(&r->unreached));
    return admin_result(result, "%.*s", (int)text.len, (const char *)text.data);
}

/* A host that is off is no failure, so the wait ends without one. */
static int await_hosts(const char *dir, uint64_t timeout_ms, bool until_end, struct rotation *r)
{
    for (uint64_t end_ms = clock_monotonic_ms() + timeout_ms;; admin_sleep_ms(POLL_MS)) {
        if (read_rotation(dir, timeout_ms, NULL, r) < 0)
            return -1;
        if (!r->ca.is_rotating || clock_monotonic_ms() >= end_ms ||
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
        admin_changed(true);
        if (cluster_request(dir, "rotate", NULL, timeout_ms, NULL) < 0 ||
            await_hosts(dir, timeout_ms, true, &r) < 0)
            return -1;
        return report(&r);
    }
    if (await_hosts(dir, timeout_ms, false, &r) < 0)
        return -1;
    admin_changed(r.ca.is_rotating);
    if (r.ca.is_rotating &&
        (confirm_finish(args, &r) < 0 ||
         cluster_request(dir, "rotate", rotate_finish_encode(!ctl_args_bool(args, "ignore-absent")),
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
