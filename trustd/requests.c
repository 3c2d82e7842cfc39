/* Decodes the requests that trustd serves. Their keys are the wire format, which release 0.4.0 shares. */
#include "trustd/requests.h"

#include "trustd/trustd.h"

/* NULL only if the field is missing. */
static const char *optional_text(const json_t *body, const char *name)
{
    return json_object_get(body, name) != NULL ? field_text(body, name) : NULL;
}

static bool is_host_role(enum trust_role role)
{
    return trust_role_serves(role) || role == TRUST_PROXY;
}

static bool is_lifetime(int64_t lifetime_s)
{
    return lifetime_s >= TRUST_LIFETIME_S_MIN && lifetime_s <= TRUST_LIFETIME_S_MAX;
}

void requests_decode_options(json_t *body, struct request_options *ret)
{
    *ret = (struct request_options){
        .bundle = {.certificate = field_text(body, "certificate"),
                   .proxy_certificate = field_text(body, "proxy_certificate"),
                   .proxy_key = field_text(body, "proxy_key"),
                   .renew = field_flag(body, "renew"),
                   .has_registry = field_flag(body, "has_registry")},
        .at = optional_text(body, "at"),
        .checks_absent = field_flag(body, "check_absent"),
        .ignores_absent = json_is_false(json_object_get(body, "check_absent")),
        .took_over = field_flag(body, "took_over"),
    };
}

void requests_decode_ca(json_t *body, union request_fields *ret)
{
    struct ca_request *in = &ret->ca;

    in->authority = field_text(body, "authority");
    in->token = optional_text(body, "id");
}

void requests_decode_join(json_t *body, union request_fields *ret)
{
    struct join_request *in = &ret->join;

    in->token = field_text(body, "id");
    in->secret = field_text(body, "secret");
    in->name = field_text(body, "name");
    in->address = field_text(body, "address");
    in->replace = field_text(body, "replace");
    in->former_key = field_text(body, "former_key");
    in->is_too_old = json_object_get(body, "former_key") == NULL;
    in->role_name = field_text(body, "role");
    in->role = trust_role_of(in->role_name);
    in->needs_secured = field_flag(body, "needs_secured");
    in->is_valid =
        is_host_role(in->role) && trust_is_name(in->name) &&
        (*in->replace == '\0' || trust_is_name(in->replace)) &&
        (trust_role_serves(in->role) ? trust_is_address(in->address) : *in->address == '\0');
}

void requests_decode_refresh(json_t *body, union request_fields *ret)
{
    struct refresh_request *in = &ret->refresh;
    const char *machine = field_text(body, "machine");

    in->machine = strlen(machine) == PKI_ID_BYTES - 1 ? machine : NULL;
    in->confirm = field_flag(body, "confirm");
}

void requests_decode_members(json_t *body, union request_fields *ret)
{
    ret->members.confirm = field_flag(body, "confirm");
}

void requests_decode_add(json_t *body, union request_fields *ret)
{
    struct add_request *in = &ret->add;
    const json_t *replace = json_object_get(body, "replace");

    in->replace = json_is_true(replace) || json_is_string(replace);
}

void requests_decode_leave(json_t *body, union request_fields *ret)
{
    ret->leave.keep_proxy = field_flag(body, "keep_proxy");
}

void requests_decode_become_proxy(json_t *body, union request_fields *ret)
{
    ret->become_proxy.public_key = field_text(body, "public_key");
}

void requests_decode_announce(json_t *body, union request_fields *ret)
{
    struct announce_request *in = &ret->announce;
    const char *placement = field_text(body, "standing"), *address = field_text(body, "address");

    in->placement = strcmp(placement, "settled") == 0     ? ANNOUNCES_SETTLED
                    : strcmp(placement, "copy") == 0      ? ANNOUNCES_COPY
                    : strcmp(placement, "displaced") == 0 ? ANNOUNCES_DISPLACED
                                                          : ANNOUNCES_NOTHING;
    in->address = trust_is_address(address) ? address : NULL;
}

void requests_decode_renumber(json_t *body, union request_fields *ret)
{
    struct renumber_request *in = &ret->renumber;

    in->address = field_text(body, "address");
    in->plan = json_object_get(body, "plan");
    in->is_valid = trust_is_address(in->address);
}

void requests_decode_sync(json_t *body, union request_fields *ret)
{
    struct sync_request *in = &ret->sync;

    in->digest = field_text(body, "digest");
    in->registry = json_object_get(body, "registry");
    in->roll_call = field_text(body, "roll_call");
}

void requests_decode_introduction(json_t *body, union request_fields *ret)
{
    struct introduction *in = &ret->introduction;

    in->json = body;
    in->name = field_text(body, "name");
    in->address = field_text(body, "address");
    in->chain = field_text(body, "chain");
    in->signature = field_text(body, "signature");
    in->version = field_number(body, "version");
    in->is_valid = trust_is_name(in->name) && trust_is_address(in->address);
}

void requests_decode_remove(json_t *body, union request_fields *ret)
{
    struct remove_request *in = &ret->remove;

    in->name = field_text(body, "name");
    in->kept_token = field_text(body, "id");
    in->is_client = field_flag(body, "client");
}

void requests_decode_take_over(json_t *body, union request_fields *ret)
{
    ret->take_over.expel = json_object_get(body, "expel");
}

void requests_decode_token_create(json_t *body, union request_fields *ret)
{
    struct token_create_request *in = &ret->token_create;

    in->role = trust_role_of(field_text(body, "role"));
    in->ttl_s = field_number(body, "ttl_s");
    in->uses = field_number(body, "uses");
    in->has_valid_role = is_host_role(in->role);
    in->has_valid_ttl = in->ttl_s >= 1 && in->ttl_s <= TOKEN_TTL_S_MAX;
    in->has_valid_uses =
        json_object_get(body, "uses") == NULL || (in->uses >= 1 && in->uses <= TOKEN_USES_MAX);
}

void requests_decode_token_revoke(json_t *body, union request_fields *ret)
{
    ret->token_revoke.id = field_text(body, "id");
}

void requests_decode_issue(json_t *body, union request_fields *ret)
{
    struct issue_request *in = &ret->issue;

    in->name = field_text(body, "name");
    in->public_key = field_text(body, "public_key");
    in->lifetime_s = field_number(body, "lifetime_s");
    in->has_valid_name = trust_is_name(in->name);
    in->has_valid_lifetime = is_lifetime(in->lifetime_s);
}

void requests_decode_rotate(json_t *body, union request_fields *ret)
{
    ret->rotate.finish = field_flag(body, "finish");
}

void requests_decode_lifetime(json_t *body, union request_fields *ret)
{
    struct lifetime_request *in = &ret->lifetime;

    in->lifetime_s = field_number(body, "lifetime_s");
    in->is_valid = is_lifetime(in->lifetime_s);
}

void requests_decode_offsite(json_t *body, union request_fields *ret)
{
    struct offsite_request *in = &ret->offsite;

    in->settings = json_object_get(body, "settings");
    in->previous = json_object_get(body, "previous");
}

bool requests_same_offsite_destination(const json_t *a, const json_t *b)
{
    static const char *const fields[] = {"location", "endpoint", "recipients"};

    for (size_t i = 0; i < ARRAY_LEN(fields); i++) {
        const json_t *first = json_object_get(a, fields[i]),
                     *second = json_object_get(b, fields[i]);

        if (first != second && !json_equal(first, second))
            return false;
    }
    return true;
}
