#include "admin/adopt/return_vote.h"

#include <inttypes.h>
#include <stdlib.h>
#include "lib/trust/call.h"
#include "lib/util/text/json_fields.h"

enum { READ_TIMEOUT_MS = 2000, WRITE_TIMEOUT_MS = 10000 };

void vote_fini(struct vote *v)
{
    json_decref(v->rows);
    v->rows = NULL;
}

uint64_t vote_field(const json_t *object, const char *name)
{
    return strtoull(field_text(object, name), NULL, 10);
}

json_t *vote_call(struct vote *v, const char *path)
{
    json_auto_t *request = json_object();
    json_t *response = NULL;

    (void)trust_call_member(v->socket, path, request, READ_TIMEOUT_MS, &response, &v->error);
    return response;
}

bool vote_send(struct vote *v, enum vote_action action, enum freeze_row row, uint64_t number)
{
    json_auto_t *request = json_pack("{s:i, s:i, s:o}", "action", action, "alarm", row, "memberID",
                                     json_sprintf("%" PRIu64, number));
    json_auto_t *response = NULL;

    if (trust_call_member(v->socket, "/v3/maintenance/alarm", request,
                          action == VOTE_GET ? READ_TIMEOUT_MS : WRITE_TIMEOUT_MS, &response,
                          &v->error) < 0)
        return false;
    json_decref(v->rows);
    v->rows = json_incref(json_object_get(response, "alarms"));
    v->member_id = vote_field(json_object_get(response, "header"), "member_id");
    if (!vote_has_any(v, FREEZE_STATE))
        trust_fail(&v->error, TRUST_FAILED, "it runs an earlier release, so restart it first");
    return vote_has_any(v, FREEZE_STATE);
}

bool vote_read(struct vote *v)
{
    return vote_send(v, VOTE_GET, FREEZE_STATE, 0);
}

static const json_t *find(const struct vote *v, enum freeze_row type, const uint64_t *number)
{
    for (size_t i = 0; i < json_array_size(v->rows); i++) {
        const json_t *row = json_array_get(v->rows, i);

        if (field_number(row, "alarm") == type &&
            (number == NULL || vote_field(row, "memberID") == *number))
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

size_t vote_count(const struct vote *v, enum freeze_row row)
{
    size_t count = 0;

    for (size_t i = 0; i < json_array_size(v->rows); i++)
        count += field_number(json_array_get(v->rows, i), "alarm") == row;
    return count;
}

uint64_t vote_number(const struct vote *v, enum freeze_row row)
{
    return vote_field(find(v, row, NULL), "memberID");
}
