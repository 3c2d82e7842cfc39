/* The JSON that trustd exchanges with the local member through its admin socket, as structs. */
#ifndef CONCLAVE_TRUSTD_MEMBER_API_H
#define CONCLAVE_TRUSTD_MEMBER_API_H

#include <jansson.h>
#include <stdbool.h>

enum { RAFT_ID_BYTES = 17 }; /* in hexadecimal */

struct raft_member {
    char id[RAFT_ID_BYTES];
    char *name;               /* "" until it has started */
    char *address, *peer_url; /* of its first peer URL; "" if it has none */
    bool is_learner, has_started;
};

/* Empty if zeroed. */
struct member_list {
    char cluster_id[RAFT_ID_BYTES];
    struct raft_member *members;
    size_t count;
};

void member_list_decode(const json_t *response, struct member_list *ret);
void member_list_fini(struct member_list *list);

struct view_member {
    const char *id, *name;
    bool is_connected;
};

/* The response of /conclave/view. Empty if zeroed. */
struct member_view {
    json_t *json; /* owns the strings */
    struct view_member *members;
    size_t count;
};

enum view_removal {
    VIEW_NOT_REMOVED, /* also a removed learner, which the view does not list */
    VIEW_REMOVED_ON_REQUEST,
    VIEW_REPLACED, /* by a standby */
    VIEW_REMOVED_OTHERWISE,
};

/* Takes `response`, which may be NULL. */
void member_view_decode(json_t *response, struct member_view *ret);
void member_view_fini(struct member_view *view);
enum view_removal member_view_removal(const struct member_view *view, const char *member_id);

/* New requests. */
json_t *member_api_list(bool linearizable);
json_t *member_api_add_learner(const char *peer_url);
json_t *member_api_select(const struct raft_member *member); /* to remove or promote it */
json_t *member_api_update(const struct raft_member *member, const char *peer_url);

#endif
