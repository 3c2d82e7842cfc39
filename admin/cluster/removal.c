/* See removal.h. */
#include "admin/cluster/removal.h"

#include "admin/cli/output.h"
#include "lib/trust/host.h"
#include "lib/util/buf.h"
#include "lib/util/text/json_fields.h"
#include "lib/util/xmalloc.h"

enum { NAMES_SHOWN = 10, OVERVIEW_MS = 5000 };

static bool has(const json_t *removal, const char *list)
{
    return json_array_size(json_object_get(removal, list)) > 0;
}

static void put_names(struct buf *b, const char *before, const json_t *removal, const char *list)
{
    const json_t *names = json_object_get(removal, list);
    size_t count = json_array_size(names);

    for (size_t i = 0; i < MIN(count, (size_t)NAMES_SHOWN); i++) {
        const char *name = json_string_value(json_array_get(names, i));

        buf_appendf(b, "%s%s", i == 0 ? before : ", ", name != NULL ? name : "?");
    }
    if (count > NAMES_SHOWN)
        buf_appendf(b, " and %zu more in conclave status -w json", count - NAMES_SHOWN);
}

char *removal_describe(const json_t *removal)
{
    struct buf b = BUF_INIT;

    if (!json_is_object(removal))
        return NULL;
    buf_appendf(&b, "the removal");
    put_names(&b, " of ", removal, has(removal, "members") ? "members" : "unrevoked");
    buf_appendf(&b, " is incomplete");
    put_names(&b, "; not revoked yet, and so trusted by all: ", removal, "unrevoked");
    put_names(&b, "; hosts that have not confirmed it, and may still trust that member: ", removal,
              "hosts");
    put_names(&b, "; clients that trust that member by the old ca.pem: ", removal, "clients");
    if (field_flag(removal, "ca_trusted"))
        buf_appendf(&b, "; the old CA stays trusted until its rotation ends");
    buf_append_u8(&b, '\0');
    return (char *)b.data;
}

/* No command is spelled out, because each is right only under its condition. */
char *removal_advise(const json_t *removal)
{
    struct buf b = BUF_INIT;

    if (!json_is_object(removal))
        return NULL;
    buf_appendf(
        &b,
        "A removed member can pose as the cluster to whoever still trusts it, so keep it off, unless it has joined again with a new key.");
    if (has(removal, "unrevoked"))
        buf_appendf(&b, " Unless its host is leaving or joining again, revoke it now with conclave "
                        "remove.");
    if (has(removal, "hosts"))
        buf_appendf(&b, " A host confirms within seconds if it reaches a member; bring the others "
                        "back, or take them out with conclave remove and keep them off too.");
    if (has(removal, "clients"))
        buf_appendf(&b, " Give each client a new certificate and the new ca.pem with conclave cert "
                        "issue, or revoke it.");
    if (field_flag(removal, "ca_trusted"))
        buf_appendf(&b, has(removal, "clients")
                            ? " Then drop the old CA with conclave ca rotate --finish."
                            : " The rotation ends by itself once all hosts have confirmed.");
    buf_append_u8(&b, '\0');
    return (char *)b.data;
}

void removal_warn(const json_t *removal)
{
    CLEANUP(freep) char *text = removal_describe(removal), *advice = removal_advise(removal);

    if (text != NULL)
        admin_warn("%s. %s Until it is complete, conclave status reports it.", text, advice);
}

void removal_ask_and_warn(const char *trust_dir)
{
    json_auto_t *overview = NULL;
    struct trust_error e;

    if (trust_request(trust_dir, "overview", NULL, OVERVIEW_MS, &overview, &e) < 0)
        admin_warn("cannot tell whether a member's removal is incomplete; see conclave status: %s",
                   e.text);
    removal_warn(json_object_get(overview, REMOVAL_FIELD));
}
