/* Encodes the requests to etcd's API, and decodes its responses and member records. */
#include "admin/json/etcd_messages.h"

#include <inttypes.h>

/* Outside the v3 API, member IDs are numbers that exceed the library's integers. */
static json_t *parse(struct bytes text)
{
    return json_loadb((const char *)text.data, text.len, JSON_DECODE_INT_AS_REAL, NULL);
}

static struct etcd_member decode_member(struct arena *pool, const json_t *json)
{
    return (struct etcd_member){.id = decode_decimal(json, "ID"),
                                .name = decode_text(pool, json, "name"),
                                .peer_urls = decode_texts(pool, json, "peerURLs"),
                                .client_urls = decode_texts(pool, json, "clientURLs")};
}

static struct etcd_members decode_members(struct arena *pool, const json_t *array)
{
    struct etcd_members members = {0};

    DECODE_ARRAY(pool, array, members.items, members.count, decode_member);
    return members;
}

struct etcd_member etcd_member_parse(struct arena *pool, struct bytes text)
{
    json_auto_t *json = parse(text);

    return decode_member(pool, json);
}

bool etcd_peer_members_parse(struct arena *pool, struct bytes text, struct etcd_members *ret)
{
    json_auto_t *json = parse(text);

    *ret = decode_members(pool, json);
    return json != NULL;
}

const char *etcd_version_parse(struct arena *pool, struct bytes text)
{
    json_auto_t *json = parse(text);

    return decode_text(pool, json, "etcdserver");
}

json_t *etcd_member_list_encode(bool is_linearizable)
{
    return is_linearizable ? json_pack("{sb}", "linearizable", true) : json_object();
}

struct etcd_members etcd_member_list_decode(struct arena *pool, const json_t *response)
{
    struct etcd_members members = decode_members(pool, json_object_get(response, "members"));

    members.cluster_id = decode_decimal(json_object_get(response, "header"), "cluster_id");
    return members;
}

json_t *etcd_member_update_encode(uint64_t id, const char *peer_url)
{
    return json_pack("{so s[s]}", "ID", json_sprintf("%" PRIu64, id), "peerURLs", peer_url);
}

json_t *etcd_member_remove_encode(uint64_t id)
{
    return json_pack("{so}", "ID", json_sprintf("%" PRIu64, id));
}

struct etcd_status etcd_status_decode(const json_t *response)
{
    /* JSON leaves out a leader of 0. */
    return (struct etcd_status){.has_leader = json_object_get(response, "leader") != NULL,
                                .revision =
                                    decode_decimal(json_object_get(response, "header"), "revision"),
                                .db_bytes_in_use = decode_decimal(response, "dbSizeInUse")};
}

json_t *etcd_alarm_request_encode(enum etcd_alarm_action action, struct etcd_alarm alarm)
{
    return json_pack("{s:i, s:I, s:o}", "action", action, "alarm", (json_int_t)alarm.type,
                     "memberID", json_sprintf("%" PRIu64, alarm.number));
}

static struct etcd_alarm decode_alarm(struct arena *pool, const json_t *json)
{
    return (struct etcd_alarm){.type = field_number(json, "alarm"),
                               .number = decode_decimal(json, "memberID")};
}

struct etcd_alarms etcd_alarms_decode(struct arena *pool, const json_t *response)
{
    struct etcd_alarms alarms = {
        .member_id = decode_decimal(json_object_get(response, "header"), "member_id")};

    DECODE_ARRAY(pool, json_object_get(response, "alarms"), alarms.items, alarms.count,
                 decode_alarm);
    return alarms;
}

bool etcd_auth_is_enabled(const json_t *response)
{
    return field_flag(response, "enabled");
}

struct texts etcd_users_decode(struct arena *pool, const json_t *response)
{
    return decode_texts(pool, response, "users");
}

json_t *etcd_login_encode(const char *user, const char *password)
{
    return json_pack("{ss ss}", "name", user, "password", password);
}

json_t *etcd_role_add_encode(const char *role)
{
    return json_pack("{ss}", "name", role);
}

json_t *etcd_role_grant_encode(const char *user, const char *role)
{
    return json_pack("{ss ss}", "user", user, "role", role);
}

json_t *etcd_v2_user_encode(const char *user, const char *password)
{
    return json_pack("{ss ss}", "user", user, "password", password);
}

const char *etcd_error_message(const json_t *response)
{
    return field_text(response, "message");
}
