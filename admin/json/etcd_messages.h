/* The JSON forms of etcd's API and member records that the commands read or send. */
#ifndef CONCLAVE_ADMIN_JSON_ETCD_MESSAGES_H
#define CONCLAVE_ADMIN_JSON_ETCD_MESSAGES_H

#include "admin/json/decode.h"
#include "lib/util/bytes.h"

struct etcd_member {
    uint64_t id; /* Only a MemberListResponse gives it. */
    const char *name;
    struct texts peer_urls, client_urls;
};

struct etcd_members {
    uint64_t cluster_id; /* Only a MemberListResponse gives it. */
    struct etcd_member *items;
    size_t count;
};

struct etcd_status {
    bool has_leader;
    uint64_t revision, db_bytes_in_use;
};

enum etcd_alarm_action { ALARM_GET, ALARM_ACTIVATE, ALARM_DEACTIVATE };

/* Conclave's own alarm types give the field memberID other meanings (lib/proto/freeze.h). */
struct etcd_alarm {
    int64_t type;
    uint64_t number;
};

struct etcd_alarms {
    uint64_t member_id; /* of the member that responded */
    struct etcd_alarm *items;
    size_t count;
};

/* One record of the bucket "members" in etcd's database. */
struct etcd_member etcd_member_parse(struct arena *pool, struct bytes text);
/* The response to GET /members on a peer port. Returns false if it is not JSON. */
bool etcd_peer_members_parse(struct arena *pool, struct bytes text, struct etcd_members *ret);
/* The release in the response to GET /version, or "". */
const char *etcd_version_parse(struct arena *pool, struct bytes text);

json_t *etcd_member_list_encode(bool is_linearizable);
struct etcd_members etcd_member_list_decode(struct arena *pool, const json_t *response);
json_t *etcd_member_update_encode(uint64_t id, const char *peer_url);
json_t *etcd_member_remove_encode(uint64_t id);
struct etcd_status etcd_status_decode(const json_t *response);
json_t *etcd_alarm_request_encode(enum etcd_alarm_action action, struct etcd_alarm alarm);
struct etcd_alarms etcd_alarms_decode(struct arena *pool, const json_t *response);

bool etcd_auth_is_enabled(const json_t *response);
struct texts etcd_users_decode(struct arena *pool, const json_t *response);
/* The request to log in, and those to add a user and to change a password. */
json_t *etcd_login_encode(const char *user, const char *password);
json_t *etcd_role_add_encode(const char *role);
json_t *etcd_role_grant_encode(const char *user, const char *role);
json_t *etcd_v2_user_encode(const char *user, const char *password);
/* The message of an error response of either API, or "". It belongs to `response`. */
const char *etcd_error_message(const json_t *response);

#endif
