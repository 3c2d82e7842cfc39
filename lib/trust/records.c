/* Decodes and encodes the registry's records. Their keys are the stored format, and never change. */
#include "lib/trust/records.h"

#include <stdlib.h>
#include "lib/trust/numbers.h"
#include "lib/trust/tables.h"
#include "lib/util/text/json_fields.h"
#include "lib/util/xmalloc.h"

const char *registry_next_id(const json_t *registry, const char *table, const char *id)
{
    json_t *records = registry_table(registry, table);

    return json_object_iter_key(id == NULL
                                    ? json_object_iter(records)
                                    : json_object_iter_next(records, json_object_key_to_iter(id)));
}

size_t registry_count(const json_t *registry, const char *table)
{
    return json_object_size(registry_table(registry, table));
}

static void mark(json_t *record, const char *flag)
{
    json_object_set(record, flag, json_true());
}

static const char *text_of(const json_t *value)
{
    const char *text = json_string_value(value);

    return text != NULL ? text : "";
}

/* After a change in place, so that the record wins against its earlier copies. */
static void raise_version(json_t *record, int64_t now)
{
    json_object_set_new(record, "version", json_integer(MAX(now, next_version(record))));
}

/* ---- hosts ---- */

static bool is_key(const char *key, const char *name)
{
    return *key == *name && strcmp(key, name) == 0;
}

static void decode_host_field(struct host_record *h, const char *key, const json_t *value)
{
    if (is_key(key, "name"))
        h->name = text_of(value);
    else if (is_key(key, "public_key"))
        h->public_key = text_of(value);
    else if (is_key(key, "address"))
        h->address = text_of(value);
    else if (is_key(key, "role"))
        h->role_name = text_of(value);
    else if (is_key(key, "token"))
        h->token = text_of(value);
    else if (is_key(key, "owner"))
        h->owner = text_of(value);
    else if (is_key(key, "predecessor"))
        h->predecessor = text_of(value);
    else if (is_key(key, "former_key"))
        h->former_key = text_of(value);
    else if (is_key(key, "version"))
        h->version = json_integer_value(value);
    else if (is_key(key, "created"))
        h->created = json_integer_value(value);
    else if (is_key(key, "leaves"))
        h->leaves = json_integer_value(value);
    else if (is_key(key, "dismissals"))
        h->dismissals = json_integer_value(value);
    else if (is_key(key, "keeper"))
        h->was_appointed = json_is_true(value);
    else if (is_key(key, "dismissed"))
        h->is_dismissed = json_is_true(value);
    else if (is_key(key, "removed"))
        h->is_removed = json_is_true(value);
    else if (is_key(key, "revoked"))
        h->is_revoked = json_is_true(value);
    else if (is_key(key, "settled"))
        h->is_settled = json_is_true(value);
    else if (is_key(key, "moving"))
        h->is_moving = json_is_true(value);
}

/* Every request scans all hosts several times under trustd's lock. A record lacks most of the fields, so
 * one pass over those that it has is much faster than a lookup for each. */
static struct host_record decode_host(json_t *json, const char *id)
{
    struct host_record h = {
        .json = json,
        .id = id,
        .exists = json != NULL,
        .name = "",
        .public_key = "",
        .address = "",
        .role_name = "",
        .token = "",
        .owner = "",
        .predecessor = "",
        .former_key = "",
    };

    for (void *at = json_object_iter(json); at != NULL; at = json_object_iter_next(json, at))
        decode_host_field(&h, json_object_iter_key(at), json_object_iter_value(at));
    h.role = trust_role_of(h.role_name);
    h.is_live = h.exists && !h.is_removed && h.leaves == 0;
    h.is_ca_host = h.is_live && h.was_appointed && !h.is_dismissed;
    h.is_proxy_key = *h.owner != '\0';
    h.present_role = h.is_ca_host ? TRUST_MEMBER : h.is_dismissed ? TRUST_STANDBY : h.role;
    h.present_role_name = h.present_role == h.role ? h.role_name : trust_role_name(h.present_role);
    return h;
}

struct host_record registry_host(const json_t *registry, const char *id)
{
    return decode_host(registry_get(registry, TABLE_HOSTS, id), id);
}

struct host_record host_record_copy(struct host_record host)
{
    return decode_host(json_deep_copy(host.json), xstrdup(host.id));
}

void host_record_fini(struct host_record *copy)
{
    json_decref(copy->json);
    free((char *)copy->id);
}

void host_list_add(struct host_list *list, struct host_record host)
{
    list->items = xrealloc(list->items, (list->count + 1) * sizeof(host));
    list->items[list->count++] = host;
}

void host_list_fini(struct host_list *list)
{
    free(list->items);
}

void registry_add_host(json_t *registry, const struct new_host *h, int64_t now)
{
    json_t *json = json_pack("{ss* ss ss ss ss ss* ss* ss* sI}", "former_key", h->former_key,
                             "name", h->name, "role", trust_role_name(h->role), "address",
                             h->address, "public_key", h->public_key, "token", h->token, "owner",
                             h->owner, "predecessor", h->predecessor, "created", (json_int_t)now);

    if (h->leaves != 0)
        json_object_set_new(json, "leaves", json_integer(h->leaves));
    if (h->is_ca_host)
        mark(json, "keeper");
    registry_put(registry, TABLE_HOSTS, h->id, json, now);
}

void registry_add_unknown_key(json_t *registry, const char *id)
{
    registry_put(registry, TABLE_HOSTS, id,
                 json_pack("{ss ss ss}", "name", "(unknown)", "role", "client", "address", ""), 0);
}

void host_set_dismissed(struct host_record host, bool is_dismissed, int64_t now)
{
    json_object_set_new(host.json, "dismissed", json_boolean(is_dismissed));
    json_object_set_new(host.json, "dismissals",
                        json_integer(bounded_field(host.json, "dismissals") + is_dismissed));
    raise_version(host.json, now);
}

void host_set_leaves(struct host_record host, int64_t leaves, int64_t now)
{
    json_object_set_new(host.json, "leaves", json_integer(leaves));
    raise_version(host.json, now);
}

void host_set_address(struct host_record host, const char *address, int64_t now)
{
    json_object_set_new(host.json, "address", json_string(address));
    if (host.is_ca_host)
        json_object_set(host.json, "moving", json_true());
    raise_version(host.json, now);
}

void host_end_move(struct host_record host, int64_t now)
{
    json_object_del(host.json, "moving");
    raise_version(host.json, now);
}

void host_mark_appointed(struct host_record host)
{
    mark(host.json, "keeper");
}

void host_mark_removed(struct host_record host)
{
    mark(host.json, "removed");
}

void host_mark_revoked(struct host_record host)
{
    mark(host.json, "revoked");
}

void host_mark_settled(struct host_record host)
{
    mark(host.json, "settled");
}

/* ---- CAs ---- */

struct ca_record registry_ca(const json_t *registry, const char *id)
{
    json_t *json = registry_get(registry, TABLE_CAS, id);
    struct ca_record ca = {
        .json = json,
        .id = id,
        .exists = json != NULL,
        .certificate = field_text(json, "certificate"),
        .parent = field_text(json, "parent"),
        .cross = field_text(json, "cross"),
        .version = field_number(json, "version"),
        .generation = field_number(json, "generation"),
        .expires = field_number(json, "expires"),
        .excludes = field_number(json, "excludes"),
        .lost = field_number(json, "lost"),
        .departures = json_object_get(json, "departures"),
        .is_retired = field_flag(json, "retired"),
        .is_settled = field_flag(json, "settled"),
    };

    ca.is_trusted = ca.exists && !ca.is_retired;
    return ca;
}

bool registry_has_ca_key(const json_t *registry, const char *id)
{
    return registry_get(registry, TABLE_CA_KEYS, id) != NULL;
}

const char *registry_ca_key(const json_t *registry, const char *id)
{
    return field_text(registry_get(registry, TABLE_CA_KEYS, id), "key");
}

void registry_add_ca(json_t *registry, const struct ca_record *ca, const char *key, int64_t now)
{
    registry_put(registry, TABLE_CAS, ca->id,
                 json_pack("{sI ss ss* ss* sI sI sI so}", "generation", (json_int_t)ca->generation,
                           "certificate", ca->certificate, "parent", ca->parent, "cross", ca->cross,
                           "expires", (json_int_t)ca->expires, "excludes", (json_int_t)ca->excludes,
                           "lost", (json_int_t)ca->lost, "departures", ca->departures),
                 now);
    registry_put(registry, TABLE_CA_KEYS, ca->id, json_pack("{ss}", "key", key), now);
}

void ca_mark_retired(struct ca_record ca)
{
    mark(ca.json, "retired");
}

void ca_mark_settled(struct ca_record ca)
{
    mark(ca.json, "settled");
}

struct link_record registry_link(const json_t *registry, const char *id)
{
    const json_t *json = registry_get(registry, TABLE_LINKS, id);

    return (struct link_record){.from = field_text(json, "from"),
                                .to = field_text(json, "to"),
                                .cross = field_text(json, "cross")};
}

void registry_add_link(json_t *registry, const struct link_record *link, int64_t now)
{
    CLEANUP(freep) char *id = xasprintf("%s:%s", link->from, link->to);

    registry_put(registry, TABLE_LINKS, id,
                 json_pack("{ss ss ss}", "from", link->from, "to", link->to, "cross", link->cross),
                 now);
}

/* ---- issued certificates ---- */

static struct certificate_record decode_certificate(json_t *json, const char *id)
{
    return (struct certificate_record){
        .json = json,
        .id = id,
        .exists = json != NULL,
        .key = field_text(json, "key"),
        .anchor = field_text(json, "anchor"),
        .authority = field_text(json, "authority"),
        .issued = field_number(json, "issued"),
        .expires = field_number(json, "expires"),
        .seen = field_number(json, "seen"),
    };
}

struct certificate_record registry_last_report(const json_t *registry, const char *id)
{
    return decode_certificate(registry_get(registry, TABLE_REPORTS, id), id);
}

struct certificate_record registry_earlier_report(const json_t *registry, const char *id)
{
    return decode_certificate(registry_get(registry, TABLE_EARLIER_REPORTS, id), id);
}

struct certificate_record registry_certificate(const json_t *registry, const char *id)
{
    return decode_certificate(registry_get(registry, TABLE_CERTIFICATES, id), id);
}

void registry_put_report(json_t *registry, const struct certificate_record *report, int64_t now)
{
    registry_put(registry, TABLE_REPORTS, report->id,
                 json_pack("{ss sI sI sI}", "authority", report->authority, "issued",
                           (json_int_t)report->issued, "expires", (json_int_t)report->expires,
                           "seen", (json_int_t)now),
                 now);
}

void registry_keep_earlier_report(json_t *registry, struct certificate_record report, int64_t now)
{
    registry_put(registry, TABLE_EARLIER_REPORTS, report.id, json_deep_copy(report.json), now);
}

/* The expiry is the version, so that a merge keeps the longest-lived certificate. */
void registry_put_certificate(json_t *registry, const struct certificate_record *c)
{
    registry_put(registry, TABLE_CERTIFICATES, c->id,
                 json_pack("{ss ss ss sI sI}", "key", c->key, "authority", c->authority, "anchor",
                           c->anchor, "issued", (json_int_t)c->issued, "expires",
                           (json_int_t)c->expires),
                 c->expires);
}

/* ---- join tokens ---- */

/* The stored form has a separate field for the hash of a limited token. */
static const char *hash_field(int64_t uses)
{
    return uses != 0 ? "limited_hash" : "hash";
}

struct token_record registry_token(const json_t *registry, const char *id)
{
    json_t *json = registry_get(registry, TABLE_TOKENS, id);
    struct token_record token = {
        .json = json,
        .id = id,
        .exists = json != NULL,
        .authority = field_text(json, "authority"),
        .by = field_text(json, "by"),
        .role_name = field_text(json, "role"),
        .uses = field_number(json, "uses"),
        .created = field_number(json, "created"),
        .expires = field_number(json, "expires"),
        .is_revoked = field_flag(json, "revoked"),
    };

    token.hash = field_text(json, hash_field(token.uses));
    token.role = trust_role_of(token.role_name);
    return token;
}

void registry_add_token(json_t *registry, const struct token_record *token)
{
    registry_put(registry, TABLE_TOKENS, token->id,
                 json_pack("{ss ss ss ss sI sI sI}", "authority", token->authority, "by", token->by,
                           "role", trust_role_name(token->role), hash_field(token->uses),
                           token->hash, "uses", (json_int_t)token->uses, "created",
                           (json_int_t)token->created, "expires", (json_int_t)token->expires),
                 token->created);
}

void token_mark_revoked(struct token_record token)
{
    mark(token.json, "revoked");
}

struct claim_record registry_claim(const json_t *registry, const char *id)
{
    json_t *json = registry_get(registry, TABLE_CLAIMS, id);

    return (struct claim_record){
        .json = json,
        .id = id,
        .exists = json != NULL,
        .token = field_text(json, "token"),
        .key = field_text(json, "key"),
        .by = field_text(json, "by"),
        .is_settled = field_flag(json, "settled"),
        .is_revoked = field_flag(json, "revoked"),
    };
}

void registry_add_claim(json_t *registry, const struct claim_record *claim, int64_t now)
{
    registry_put(registry, TABLE_CLAIMS, claim->id,
                 json_pack("{ss ss ss}", "token", claim->token, "key", claim->key, "by", claim->by),
                 now);
}

void claim_mark_settled(struct claim_record claim)
{
    mark(claim.json, "settled");
}

void claim_mark_revoked(struct claim_record claim)
{
    mark(claim.json, "revoked");
}

struct replacer_record registry_replacer(const json_t *registry, const char *id)
{
    const json_t *json = registry_get(registry, TABLE_REPLACERS, id);

    return (struct replacer_record){
        .id = id, .token = field_text(json, "token"), .exists = json != NULL};
}

void registry_put_replacer(json_t *registry, const char *id, const char *token, int64_t now)
{
    registry_put(registry, TABLE_REPLACERS, id, json_pack("{ss*}", "token", token), now);
}

/* ---- memberships ---- */

struct membership_record registry_membership(const json_t *registry, const char *id)
{
    json_t *json = registry_get(registry, TABLE_MEMBERSHIPS, id);

    return (struct membership_record){
        .json = json,
        .id = id,
        .exists = json != NULL,
        .member = field_text(json, "member"),
        .keeps_key_until = field_number(json, "keeps_key_until"),
        .revoke_at = field_number(json, "revoke_at"),
        .is_learner = field_flag(json, "learner"),
        .rejoins = field_flag(json, "rejoins"),
    };
}

void registry_put_membership(json_t *registry, const struct membership_record *m, int64_t now)
{
    json_t *json = m->member != NULL
                       ? json_pack("{ss sb}", "member", m->member, "learner", m->is_learner)
                       : json_object();

    if (m->keeps_key_until != 0)
        json_object_set_new(json, "keeps_key_until", json_integer(m->keeps_key_until));
    if (m->keeps_key_until != 0 || m->member == NULL)
        json_object_set_new(json, "rejoins", json_boolean(m->rejoins));
    if (m->revoke_at != 0)
        json_object_set_new(json, "revoke_at", json_integer(m->revoke_at));
    registry_put(registry, TABLE_MEMBERSHIPS, m->id, json, now);
}

void membership_set_revoke_at(struct membership_record m, int64_t revoke_at, int64_t now)
{
    json_object_set_new(m.json, "revoke_at", json_integer(revoke_at));
    raise_version(m.json, now);
}

/* ---- absences ---- */

struct absence_record registry_absence(const json_t *registry, const char *id)
{
    json_t *json = registry_get(registry, TABLE_ABSENCES, id);

    return (struct absence_record){
        .json = json,
        .id = id,
        .exists = json != NULL,
        .host = field_text(json, "host"),
        .former_ca_hosts = field_number(json, "former_keepers"),
        .is_settled = field_flag(json, "settled"),
    };
}

void registry_add_absence(json_t *registry, const struct absence_record *absence, int64_t now)
{
    registry_put(registry, TABLE_ABSENCES, absence->id,
                 json_pack("{ss sI}", "host", absence->host, "former_keepers",
                           (json_int_t)absence->former_ca_hosts),
                 now);
}

void absence_mark_settled(struct absence_record absence)
{
    mark(absence.json, "settled");
}

/* ---- events ---- */

static struct event_record decode_event(const json_t *json, const char *id)
{
    return (struct event_record){.id = id,
                                 .version = field_number(json, "version"),
                                 .generation = field_number(json, "generation"),
                                 .exists = json != NULL};
}

struct event_record registry_lost(const json_t *registry, const char *id)
{
    return decode_event(registry_get(registry, TABLE_LOST, id), id);
}

struct event_record registry_removal(const json_t *registry, const char *id)
{
    return decode_event(registry_get(registry, TABLE_REMOVALS, id), id);
}

struct event_record registry_split(const json_t *registry, const char *id)
{
    return decode_event(registry_get(registry, TABLE_SPLITS, id), id);
}

struct event_record registry_origin(const json_t *registry, const char *id)
{
    return decode_event(registry_get(registry, TABLE_ORIGINS, id), id);
}

void registry_add_event(json_t *registry, const char *table, const char *id, int64_t now)
{
    registry_put(registry, table, id, json_object(), now);
}

void registry_add_proven_split(json_t *registry, const char *id, int64_t generation, int64_t now)
{
    registry_put(registry, TABLE_SPLITS, id,
                 json_pack("{sI}", "generation", (json_int_t)generation), now);
}

/* ---- settings ---- */

static const char *setting_text(const json_t *registry, const char *name)
{
    return text_of(registry_setting(registry, name));
}

static int64_t setting_number(const json_t *registry, const char *name)
{
    return json_integer_value(registry_setting(registry, name));
}

struct registry_settings registry_settings(const json_t *registry)
{
    return (struct registry_settings){
        .cluster = setting_text(registry, SETTING_CLUSTER),
        .domain = setting_text(registry, SETTING_DOMAIN),
        .lifetime_s = setting_number(registry, SETTING_LIFETIME),
        .absences_recorded = setting_number(registry, SETTING_ABSENCES_RECORDED),
        .proof_generation_min = setting_number(registry, SETTING_PROOF_GENERATION_MIN),
        .is_secured = json_is_true(registry_setting(registry, SETTING_SECURED)),
    };
}
