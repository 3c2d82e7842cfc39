/* Encodes the requests to trustd, and decodes its responses. */
#include "admin/json/trustd_messages.h"

#include "lib/trust/host.h"

struct trustd_reach trustd_reach_decode(struct arena *pool, const json_t *response)
{
    return (struct trustd_reach){
        .unreached = decode_texts(pool, response, "unreached"),
        .lacks_majority = json_is_false(json_object_get(response, "has_majority")),
    };
}

/* ---- overview ---- */

static struct holder decode_holder(struct arena *pool, const json_t *json)
{
    return (struct holder){
        .name = decode_text(pool, json, "name"),
        .role = decode_text(pool, json, "role"),
        .address = decode_text(pool, json, "address"),
        .is_ca_host = field_flag(json, "keeper"),
        .generation = field_number(json, "generation"),
        .issued = field_number(json, "issued"),
        .expires = field_number(json, "expires"),
        .is_moving = field_flag(json, "moving"),
        .copy_at = decode_text(pool, json, "copy_at"),
        .shared_at = decode_text(pool, json, "shared_at"),
        .displaced_at = decode_text(pool, json, "displaced_at"),
        .listed_at = decode_text(pool, json, "listed_at"),
    };
}

static struct holders decode_holders(struct arena *pool, const json_t *object, const char *key)
{
    struct holders list;

    DECODE_ARRAY(pool, json_object_get(object, key), list.items, list.count, decode_holder);
    return list;
}

const struct holder *holder_named(const struct holders *list, const char *name)
{
    FOR_EACH(holder, list->items, list->count)
        if (*name != '\0' && strcmp(holder->name, name) == 0)
            return holder;
    return NULL;
}

const struct holder *holder_at(const struct holders *list, const char *address)
{
    FOR_EACH(holder, list->items, list->count)
        if (*address != '\0' && strcmp(holder->address, address) == 0)
            return holder;
    return NULL;
}

static struct ca_summary decode_ca(struct arena *pool, const json_t *json)
{
    return (struct ca_summary){
        .generation = field_number(json, "generation"),
        .expires = field_number(json, "expires"),
        .is_rotating = field_flag(json, "rotating"),
        .behind = decode_holders(pool, json, "behind"),
        .verbatim = decode_verbatim(pool, json),
    };
}

static struct removal decode_removal(struct arena *pool, const json_t *json)
{
    return (struct removal){
        .state = json_is_object(json) ? REMOVAL_INCOMPLETE
                 : json_is_null(json) ? REMOVAL_COMPLETE
                                      : REMOVAL_UNKNOWN,
        .members = decode_texts(pool, json, "members"),
        .unrevoked = decode_texts(pool, json, "unrevoked"),
        .hosts = decode_texts(pool, json, "hosts"),
        .clients = decode_texts(pool, json, "clients"),
        .is_ca_trusted = field_flag(json, "ca_trusted"),
        .verbatim = json_is_object(json) ? decode_verbatim(pool, json) : NULL,
    };
}

void removal_add_unrevoked(struct arena *pool, struct removal *removal, const char *name)
{
    if (removal->state != REMOVAL_INCOMPLETE)
        *removal = (struct removal){.state = REMOVAL_INCOMPLETE, .is_ca_trusted = true};
    if (!texts_have(&removal->members, name))
        texts_add(pool, &removal->members, name);
    texts_add(pool, &removal->unrevoked, name);
}

json_t *removal_encode(const struct removal *removal)
{
    json_t *json;

    if (removal->state != REMOVAL_INCOMPLETE)
        return removal->state == REMOVAL_COMPLETE ? json_null() : NULL;
    json = removal->verbatim != NULL ? verbatim_encode(removal->verbatim) : json_object();
    json_object_set_new(json, "members", texts_encode(&removal->members));
    json_object_set_new(json, "unrevoked", texts_encode(&removal->unrevoked));
    json_object_set_new(json, "hosts", texts_encode(&removal->hosts));
    json_object_set_new(json, "clients", texts_encode(&removal->clients));
    json_object_set_new(json, "ca_trusted", json_boolean(removal->is_ca_trusted));
    return json;
}

static struct split_peer decode_split_peer(struct arena *pool, const json_t *json)
{
    return (struct split_peer){.name = decode_text(pool, json, "name"),
                               .address = decode_text(pool, json, "address"),
                               .took_over = field_flag(json, "took_over")};
}

struct overview overview_decode(struct arena *pool, const json_t *response)
{
    struct overview o = {
        .hosts = decode_holders(pool, response, "hosts"),
        .clients = decode_holders(pool, response, "clients"),
        .lapsed_clients = decode_holders(pool, response, "lapsed_clients"),
        .ca = decode_ca(pool, json_object_get(response, "authority")),
        .removal = decode_removal(pool, json_object_get(response, REMOVAL_FIELD)),
        .unreached = decode_texts(pool, response, "unreached"),
        .silent = decode_texts(pool, response, "silent"),
        .lifetime_s = field_number(response, "lifetime_s"),
        .is_secured = field_flag(response, "secured"),
        .hosts_verbatim = decode_verbatim(pool, json_object_get(response, "hosts")),
    };

    DECODE_ARRAY(pool, json_object_get(response, "split"), o.split, o.split_count,
                 decode_split_peer);
    FOR_EACH(name, o.removal.members.items, o.removal.members.count)
        if (holder_named(&o.hosts, *name) != NULL && !texts_have(&o.removal.unrevoked, *name))
            texts_add(pool, &o.removal.succeeded, *name);
    return o;
}

/* ---- members ---- */

static struct raft_member decode_member(struct arena *pool, const json_t *json)
{
    return (struct raft_member){.id = decode_hex(json, "id"),
                                .name = decode_text(pool, json, "name"),
                                .address = decode_text(pool, json, "address"),
                                .is_learner = field_flag(json, "learner"),
                                .has_started = field_flag(json, "started")};
}

struct raft_members raft_members_decode(struct arena *pool, const json_t *response)
{
    struct raft_members list = {.cluster_id = decode_hex(response, "cluster_id")};

    DECODE_ARRAY(pool, json_object_get(response, "members"), list.items, list.count, decode_member);
    return list;
}

const struct raft_member *raft_member_named(const struct raft_members *list, const char *name)
{
    FOR_EACH(member, list->items, list->count)
        if (*name != '\0' && strcmp(member->name, name) == 0)
            return member;
    return NULL;
}

const struct raft_member *raft_member_at(const struct raft_members *list, const char *address)
{
    FOR_EACH(member, list->items, list->count)
        if (*address != '\0' && strcmp(member->address, address) == 0)
            return member;
    return NULL;
}

struct pairs known_members_read(struct arena *pool, const char *trust_dir)
{
    json_auto_t *members = trust_host_members(trust_dir);

    return decode_pairs(pool, members);
}

/* ---- tokens ---- */

json_t *token_create_encode(enum trust_role role, int64_t ttl_s, int64_t uses)
{
    return json_pack("{ss sI so*}", "role", trust_role_name(role), "ttl_s", (json_int_t)ttl_s,
                     "uses", uses != 0 ? json_integer(uses) : NULL);
}

json_t *token_revoke_encode(const char *id)
{
    return json_pack("{ss}", "id", id);
}

struct token_info token_info_decode(struct arena *pool, const json_t *response)
{
    return (struct token_info){
        .id = decode_text(pool, response, "id"),
        .role = decode_text(pool, response, "role"),
        .created_by = decode_text(pool, response, "created_by"),
        .text = decode_text(pool, response, "token"),
        .expires = field_number(response, "expires"),
        .uses = field_number(response, "uses"),
        .used = field_number(response, "used"),
        .hosts = decode_texts(pool, response, "hosts"),
    };
}

struct token_list token_list_decode(struct arena *pool, const json_t *response)
{
    struct token_list list;

    DECODE_ARRAY(pool, json_object_get(response, "tokens"), list.items, list.count,
                 token_info_decode);
    return list;
}

/* ---- certificates ---- */

json_t *issue_encode(const char *name, const char *public_key, int64_t lifetime_s)
{
    return json_pack("{ss ss sI}", "name", name, "public_key", public_key, "lifetime_s",
                     (json_int_t)lifetime_s);
}

struct issued_certificate issued_certificate_decode(struct arena *pool, const json_t *response)
{
    return (struct issued_certificate){
        .certificate = decode_text(pool, response, "certificate"),
        .ca = decode_text(pool, response, "ca"),
        .has_earlier_ca = field_flag(response, "with_earlier_ca"),
        .members = decode_pairs(pool, json_object_get(response, "members")),
        .client_port = (unsigned int)field_number(response, "client_port"),
    };
}

json_t *lifetime_encode(int64_t lifetime_s)
{
    return json_pack("{sI}", "lifetime_s", (json_int_t)lifetime_s);
}

json_t *rotate_finish_encode(bool checks_absent)
{
    return json_pack("{sb sb}", "finish", true, "check_absent", checks_absent);
}

/* ---- changes of the hosts ---- */

json_t *add_learner_encode(bool replaces, bool checks_absent)
{
    return json_pack("{sb sb}", "replace", replaces, "check_absent", checks_absent);
}

json_t *leave_encode(const char *address, bool keeps_proxy, bool checks_absent)
{
    return json_pack("{sb sb ss}", "keep_proxy", keeps_proxy, "check_absent", checks_absent, "at",
                     address);
}

json_t *remove_encode(const char *name, bool is_client, bool checks_absent)
{
    return json_pack("{ss sb sb}", "name", name, "client", is_client, "check_absent",
                     checks_absent);
}

json_t *remove_client_encode(const char *name)
{
    return json_pack("{ss sb}", "name", name, "client", true);
}

struct revocation revocation_decode(struct arena *pool, const json_t *response)
{
    return (struct revocation){.is_rotating = field_flag(response, "rotating"),
                               .revoked_token = decode_text(pool, response, "revoked_token")};
}

json_t *take_over_encode(const struct texts *expelled)
{
    return json_pack("{so}", "expel", texts_encode(expelled));
}

struct texts take_over_decode(struct arena *pool, const json_t *response)
{
    return decode_texts(pool, response, "removed");
}

json_t *offsite_change_encode(const json_t *settings, const json_t *previous, bool checks_absent)
{
    if (settings == NULL)
        return json_pack("{sn sb}", "settings", "check_absent", checks_absent);
    return json_pack("{sO sO? sb}", "settings", settings, "previous", previous, "check_absent",
                     checks_absent);
}

struct key_sighting key_sighting_decode(struct arena *pool, const json_t *response)
{
    return (struct key_sighting){.responder = decode_text(pool, response, "responder"),
                                 .address = decode_text(pool, response, "address"),
                                 .responds = field_flag(response, "responds")};
}
