#include "admin/adopt/return_vote.h"

#include "lib/trust/call.h"

enum { READ_TIMEOUT_MS = 2000, WRITE_TIMEOUT_MS = 10000 };

void vote_fini(struct vote *v)
{
    arena_fini(&v->pool);
    v->rows = (struct etcd_alarms){0};
}

/* The response to a request without fields, or NULL. */
static json_t *call(struct vote *v, const char *path)
{
    json_auto_t *request = json_object();
    json_t *response = NULL;

    (void)trust_call_member(v->socket, path, request, READ_TIMEOUT_MS, &response, &v->error);
    return response;
}

struct etcd_members vote_list_members(struct vote *v, struct arena *pool)
{
    json_auto_t *response = call(v, "/v3/cluster/member/list");

    return etcd_member_list_decode(pool, response);
}

bool vote_get_status(struct vote *v, struct etcd_status *ret)
{
    json_auto_t *response = call(v, "/v3/maintenance/status");

    *ret = etcd_status_decode(response);
    return response != NULL;
}

bool vote_send(struct vote *v, enum etcd_alarm_action action, enum freeze_row row, uint64_t number)
{
    json_auto_t *request = etcd_alarm_request_encode(action, (struct etcd_alarm){row, number});
    json_auto_t *response = NULL;

    if (trust_call_member(v->socket, "/v3/maintenance/alarm", request,
                          action == ALARM_GET ? READ_TIMEOUT_MS : WRITE_TIMEOUT_MS, &response,
                          &v->error) < 0)
        return false;
    arena_reset(&v->pool);
    v->rows = etcd_alarms_decode(&v->pool, response);
    if (!vote_has_any(v, FREEZE_STATE))
        trust_fail(&v->error, TRUST_FAILED, "its response lacks the state of the return");
    return vote_has_any(v, FREEZE_STATE);
}

bool vote_read(struct vote *v)
{
    return vote_send(v, ALARM_GET, FREEZE_STATE, 0);
}

static const struct etcd_alarm *find(const struct vote *v, enum freeze_row type,
                                     const uint64_t *number)
{
    for (size_t i = 0; i < v->rows.count; i++) {
        const struct etcd_alarm *row = &v->rows.items[i];

        if (row->type == type && (number == NULL || row->number == *number))
            return row;
    }
    return NULL;
}

bool vote_has_any(const struct vote *v, enum freeze_row row)
{
    return find(v, row, NULL) != NULL;
}

bool vote_has(const struct vote *v, enum freeze_row row, uint64_t number)
{
    return find(v, row, &number) != NULL;
}

bool vote_has_own(const struct vote *v, enum freeze_row row)
{
    return vote_has(v, row, v->rows.member_id);
}

size_t vote_count(const struct vote *v, enum freeze_row row)
{
    size_t count = 0;

    for (size_t i = 0; i < v->rows.count; i++)
        count += v->rows.items[i].type == row;
    return count;
}

uint64_t vote_number(const struct vote *v, enum freeze_row row)
{
    const struct etcd_alarm *found = find(v, row, NULL);

    return found != NULL ? found->number : 0;
}
