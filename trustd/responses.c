/* Encodes trustd's responses. Their keys are the wire format, which release 0.4.0 shares. */
#include "trustd/responses.h"

static void add_flag(json_t *out, const char *name, bool value)
{
    json_object_set_new(out, name, json_boolean(value));
}

static void add_optional_text(json_t *out, const char *name, const char *text)
{
    if (text != NULL)
        json_object_set_new(out, name, json_string(text));
}

static void add_optional_registry(json_t *out, const json_t *registry)
{
    if (registry != NULL)
        json_object_set_new(out, "registry", json_deep_copy(registry));
}

void respond_error(json_t *out, const struct trust_error *e)
{
    json_object_set_new(out, "code", json_string(trust_code_name(e->code)));
    json_object_set_new(out, "message", json_string(e->text));
}

void respond_revoked_keys(json_t *out, json_t *keys)
{
    json_object_set_new(out, "revoked", keys);
}

void respond_dismissed(json_t *out, int64_t dismissals)
{
    add_flag(out, "dismissed", true);
    json_object_set_new(out, "dismissals", json_integer(dismissals));
}

void respond_bundle(json_t *out, json_t *bundle, bool is_confirmed, const json_t *registry)
{
    json_object_update_new(out, bundle);
    add_flag(out, "confirmed", is_confirmed);
    add_optional_registry(out, registry);
}

void respond_old_certificate(json_t *out, const char *certificate)
{
    json_object_set_new(out, "certificate", json_string(certificate));
}

void respond_unreached(json_t *out, json_t *names)
{
    json_object_set_new(out, "unreached", names);
}

void respond_was_member(json_t *out, bool was_member)
{
    add_flag(out, "member", was_member || field_flag(out, "member"));
}

void respond_revoked_token(json_t *out, const char *token)
{
    json_object_set_new(out, "revoked_token", json_string(token));
}

void respond_rotating(json_t *out, bool is_rotating)
{
    add_flag(out, "rotating", is_rotating);
}

void respond_split(json_t *out, bool is_split)
{
    add_flag(out, "split", is_split);
}

void respond_ca(json_t *out, const struct ca_response *ca)
{
    json_object_update_new(out, json_pack("{ss ss sb}", "certificate", ca->certificate, "domain",
                                          ca->domain, "takes_former_key", true));
    if (ca->knows_token)
        add_flag(out, "has_majority", ca->has_majority);
    if (ca->is_void)
        add_flag(out, "void", true);
    if (ca->is_rescued)
        add_flag(out, "rescued", true);
    if (ca->members != NULL)
        json_object_set_new(out, "members", ca->members);
}

void respond_terms(json_t *out, const struct trust_terms *terms)
{
    json_object_update_new(out,
                           json_pack("{sb ss si si}", "issues_jwts", terms->issues_jwts, "jwt_key",
                                     terms->jwt_key, "client_port", (int)terms->client_port,
                                     "peer_port", (int)terms->peer_port));
}

static json_t *describe_member(const struct raft_member *m)
{
    return json_pack("{ss ss ss ss sb sb}", "id", m->id, "name", m->name, "address", m->address,
                     "peer_url", m->peer_url, "learner", m->is_learner, "started", m->has_started);
}

void respond_members(json_t *out, const struct member_list *list, bool is_confirmed)
{
    json_t *members = json_array();

    for (size_t i = 0; i < list->count; i++)
        json_array_append_new(members, describe_member(&list->members[i]));
    json_object_update_new(out, json_pack("{ss so sb}", "cluster_id", list->cluster_id, "members",
                                          members, "confirmed", is_confirmed));
}

void respond_add(json_t *out, const struct raft_member *member, bool existed)
{
    if (member != NULL)
        json_object_update_new(out, describe_member(member));
    add_flag(out, "existed", existed);
}

void respond_announce(json_t *out, json_t *places)
{
    add_flag(out, "keeper", places != NULL);
    if (places != NULL)
        json_object_set_new(out, "places", places);
}

void respond_locate(json_t *out, const struct locate_response *locate)
{
    json_object_update_new(out, json_pack("{ss ss sb sb}", "responder", locate->responder,
                                          "address", locate->address, "responds", locate->responds,
                                          "connected", locate->is_connected));
}

void respond_sync(json_t *out, int64_t now, const json_t *registry)
{
    json_object_set_new(out, "now", json_integer(now));
    /* A trustd of 0.4.0 takes a peer without these for an older one. */
    add_flag(out, "links", true);
    add_flag(out, "seats", true);
    add_optional_registry(out, registry);
}

void respond_roll_call(json_t *out, const struct peer_map *peers, int64_t now_ms)
{
    json_t *quiet = json_object();

    FOR_EACH_PEER(peer, peers) {
        if (peer->refreshed_ms != 0)
            json_object_set_new(quiet, peer->id, json_integer(now_ms - peer->refreshed_ms));
    }
    json_object_set_new(out, "quiet_ms", quiet);
}

void respond_take_over(json_t *out, json_t *removed_names)
{
    json_object_set_new(out, "removed", removed_names);
}

void respond_token_create(json_t *out, const char *text, const struct token_record *token)
{
    json_object_update_new(out,
                           json_pack("{ss ss ss sI sI}", "token", text, "id", token->id, "role",
                                     trust_role_name(token->role), "expires",
                                     (json_int_t)token->expires, "uses", (json_int_t)token->uses));
}

json_t *describe_token(struct token_record token, const char *creator, json_t *hosts, size_t used)
{
    return json_pack("{ss ss ss sI sI so sI sI}", "id", token.id, "created_by", creator, "role",
                     token.role_name, "created", (json_int_t)token.created, "expires",
                     (json_int_t)token.expires, "hosts", hosts, "uses", (json_int_t)token.uses,
                     "used", (json_int_t)used);
}

void respond_token_list(json_t *out, json_t *tokens, bool has_majority)
{
    json_object_set_new(out, "tokens", tokens);
    add_flag(out, "has_majority", has_majority);
}

void respond_token_revoke(json_t *out, json_t *hosts)
{
    json_object_set_new(out, "hosts", hosts);
}

void respond_issue(json_t *out, const struct issue_response *issue)
{
    json_object_update_new(out, json_pack("{ss sb ss so si}", "ca", issue->cas, "with_earlier_ca",
                                          issue->with_earlier_ca, "certificate", issue->certificate,
                                          "members", issue->members, "client_port",
                                          (int)issue->client_port));
}

json_t *describe_host(const struct host_summary *summary)
{
    const struct host_record *host = &summary->host;
    const struct certificate_record *c = &summary->certificate;
    json_t *entry = json_pack("{ss ss ss sb sI sI sI sI}", "name", host->name, "role",
                              host->present_role_name, "address", host->address, "keeper",
                              host->is_ca_host, "issued", (json_int_t)c->issued, "expires",
                              (json_int_t)c->expires, "seen", (json_int_t)MAX(c->seen, c->issued),
                              "generation", (json_int_t)summary->generation);

    add_optional_text(entry, "copy_at", summary->copy_at);
    add_optional_text(entry, "displaced_at", summary->displaced_at);
    add_optional_text(entry, "shared_at", summary->shared_at);
    if (host->is_moving)
        add_flag(entry, "moving", true);
    add_optional_text(entry, "listed_at", summary->listed_at);
    return entry;
}

json_t *describe_split_host(const char *name, const char *address, bool took_over)
{
    return json_pack("{ss ss sb}", "name", name, "address", address, "took_over", took_over);
}

json_t *describe_incomplete_removal(const struct incomplete_removal *removal)
{
    return json_pack("{so so so so sb}", "members", removal->members, "unrevoked",
                     removal->unrevoked, "hosts", removal->hosts, "clients", removal->clients,
                     "ca_trusted", removal->is_ca_trusted);
}

static json_t *describe_signer(const struct overview_response *o)
{
    json_t *behind = json_array();

    for (size_t i = 0; i < o->behind.count; i++)
        json_array_append_new(behind, json_pack("{ss ss}", "name", o->behind.items[i].name, "role",
                                                o->behind.items[i].present_role_name));
    return json_pack("{sI sI sb so}", "generation", (json_int_t)o->signer.generation, "expires",
                     (json_int_t)o->signer.expires, "rotating", o->is_rotating, "behind", behind);
}

void respond_overview(json_t *out, const struct overview_response *overview)
{
    json_object_set_new(out, "hosts", overview->hosts);
    json_object_set_new(out, "clients", overview->clients);
    json_object_set_new(out, "authority", describe_signer(overview));
    add_flag(out, "secured", overview->settings.is_secured);
    json_object_set_new(out, "lifetime_s", json_integer(overview->settings.lifetime_s));
    json_object_set_new(out, "lapsed_clients", overview->lapsed_clients);
    json_object_set_new(out, "responder", json_string(overview->responder));
    respond_unreached(out, overview->unreached);
    add_flag(out, "has_majority", overview->has_majority);
    json_object_set_new(out, "majority_at", json_integer(overview->majority_at));
    json_object_set_new(out, "split", overview->split);
    json_object_set_new(out, "silent", overview->silent);
    json_object_set_new(out, "incomplete_removal", overview->incomplete_removal);
}
