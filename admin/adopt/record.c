#include "admin/adopt/record.h"

#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "lib/util/xmalloc.h"

#define AGAIN                                                                                      \
    " again, unless `systemctl status conclave-adopt` shows that it waits for another host"

static const char *const step_names[] = {
    [ADOPT_COPY] = "copy",
    [ADOPT_INSTALL] = "install",
    [ADOPT_AWAIT_ETCD] = "await-etcd",
    [ADOPT_START] = "start",
    [ADOPT_DONE] = "done",
    [ADOPT_AWAIT_CONCLAVE] = "await-conclave",
    [ADOPT_RETURN] = "return",
};

#define TO(step) (1U << ADOPT_##step)
static const unsigned int moves[] = {
    [ADOPT_COPY] = TO(COPY) | TO(INSTALL),
    [ADOPT_INSTALL] = TO(AWAIT_ETCD) | TO(AWAIT_CONCLAVE),
    [ADOPT_AWAIT_ETCD] = TO(START) | TO(AWAIT_CONCLAVE),
    [ADOPT_START] = TO(DONE) | TO(AWAIT_CONCLAVE),
    [ADOPT_DONE] = TO(DONE) | TO(AWAIT_CONCLAVE) | TO(RETURN),
    [ADOPT_AWAIT_CONCLAVE] = TO(INSTALL) | TO(START) | TO(DONE) | TO(RETURN),
    [ADOPT_RETURN] = 0,
};

#define TEXT(field) #field, offsetof(struct adoption, field)
static const struct {
    const char *name;
    size_t offset;
} texts[] = {
    {TEXT(unit)},     {TEXT(old_data_dir)}, {TEXT(old_wal_dir)}, {TEXT(data_dir)},
    {TEXT(wal_dir)},  {TEXT(config)},       {TEXT(drop_in)},     {TEXT(election_ms)},
    {TEXT(peer_url)}, {TEXT(peer_cert)},    {TEXT(peer_key)},
};

static char **text_at(struct adoption *a, size_t i)
{
    return (char **)(void *)((char *)a + texts[i].offset);
}

void return_record_fini(struct return_record *r)
{
    free(r->tool);
    free(r->aside);
    *r = (struct return_record){0};
}

void adoption_fini(struct adoption *a)
{
    for (size_t i = 0; i < ARRAY_LEN(texts); i++)
        free(*text_at(a, i));
    arena_fini(&a->pool);
    adopt_members_fini(&a->members);
    return_record_fini(&a->way_back);
    *a = (struct adoption){0};
}

/* ---- the state of the way back ---- */

static enum return_state return_state_at(const struct return_record *r, enum adopt_step step)
{
    if (!r->has_begun)
        return RETURN_NONE;
    if (step == ADOPT_RETURN)
        return RETURN_INSTALLED;
    if (r->aside != NULL)
        return r->is_set_aside ? RETURN_SET_ASIDE : RETURN_DECIDED;
    if (r->is_canceling)
        return RETURN_CANCELING;
    return r->cluster_id != 0 ? RETURN_EXPORTED : RETURN_READY;
}

enum return_state adoption_return_state(const struct adoption *a)
{
    return return_state_at(&a->way_back, a->step);
}

/* Whether any release writes these fields together, and at this step. */
static bool is_consistent(const struct return_record *r, enum adopt_step step)
{
    if (!r->has_begun)
        return true;
    if ((r->aside != NULL || r->receipt != 0) && r->cluster_id == 0)
        return false;
    if (r->is_set_aside && r->aside == NULL)
        return false;
    return step == ADOPT_DONE || (step == ADOPT_RETURN && r->aside != NULL);
}

/* ---- the file ---- */

static struct return_record decode_return(const json_t *json)
{
    const char *aside = field_text(json, "aside");

    return (struct return_record){
        .has_begun = true,
        .tool = xstrdup(field_text(json, "tool")),
        .quota = (uint64_t)field_number(json, "quota"),
        .rehearsal_ms = decode_decimal(json, "rehearsal_ms"),
        .export_timeout_ms = decode_decimal(json, "export_timeout_ms"),
        .late_rounds = decode_decimal(json, "late_rounds"),
        .may_skip = field_flag(json, "skips"),
        .is_canceling = field_flag(json, "gives_up"),
        .receipt = decode_decimal(json, "receipt"),
        .cluster_id = decode_decimal(json, "cluster_id"),
        .aside = *aside != '\0' ? xstrdup(aside) : NULL,
        .is_set_aside = field_flag(json, "is_set_aside"),
    };
}

static json_t *decimal_unless_zero(uint64_t number)
{
    return number != 0 ? json_sprintf("%" PRIu64, number) : NULL;
}

static json_t *true_unless_false(bool flag)
{
    return flag ? json_true() : NULL;
}

/* The format "*" leaves out a key whose value is NULL. */
static json_t *encode_return(const struct return_record *r)
{
    return json_pack("{s:s, s:I, s:o*, s:o*, s:o*, s:b, s:o*, s:o*, s:o*, s:s*, s:o*}", "tool",
                     r->tool, "quota", (json_int_t)r->quota, "rehearsal_ms",
                     decimal_unless_zero(r->rehearsal_ms), "export_timeout_ms",
                     decimal_unless_zero(r->export_timeout_ms), "late_rounds",
                     decimal_unless_zero(r->late_rounds), "skips", r->may_skip, "gives_up",
                     true_unless_false(r->is_canceling), "receipt", decimal_unless_zero(r->receipt),
                     "cluster_id", decimal_unless_zero(r->cluster_id), "aside", r->aside,
                     "is_set_aside", true_unless_false(r->is_set_aside));
}

static bool decode_copies(json_t *json, struct adoption *a)
{
    const char *original;
    json_t *copy;

    json_object_foreach(json, original, copy) {
        if (!json_is_string(copy))
            return false;
        pairs_put(&a->pool, &a->copies, original, json_string_value(copy));
    }
    return json_is_object(json);
}

json_t *adoption_encode_copies(const struct adoption *a)
{
    json_auto_t *json = pairs_encode(&a->copies);

    return json_object_size(json) == a->copies.count ? json_incref(json) : NULL;
}

enum decoded { INCOMPLETE, INCONSISTENT, VALID };

static enum decoded decode(json_t *json, struct adoption *a)
{
    int was_running, is_converted;
    json_t *copies, *members, *name, *way_back = NULL;
    const char *step, *url, *version = "";

    if (json_unpack(json, "{s:s, s:b, s:b, s:o, s:o, s?s, s?o}", "step", &step, "was_running",
                    &was_running, "is_converted", &is_converted, "copies", &copies, "members",
                    &members, "etcd_version", &version, "keeping", &way_back) < 0 ||
        !decode_copies(copies, a))
        return INCOMPLETE;
    snprintf(a->etcd_version, sizeof(a->etcd_version), "%s", version);
    a->was_running = was_running;
    a->is_converted = is_converted;
    a->is_live = field_flag(json, "is_live");
    json_object_foreach(members, url, name) {
        adopt_members_put(&a->members, json_is_string(name) ? json_string_value(name) : "", url);
    }
    for (size_t i = 0; i < ARRAY_LEN(texts); i++) {
        const char *text = json_string_value(json_object_get(json, texts[i].name));

        if (text == NULL)
            return INCOMPLETE;
        *text_at(a, i) = xstrdup(text);
    }
    for (a->step = 0; strcmp(step, step_names[a->step]) != 0; a->step++)
        if (a->step + 1 == ARRAY_LEN(step_names))
            return INCOMPLETE;
    if (way_back != NULL)
        a->way_back = decode_return(way_back);
    a->saved_return = adoption_return_state(a);
    return (way_back == NULL || json_is_object(way_back)) && is_consistent(&a->way_back, a->step)
               ? VALID
               : INCONSISTENT;
}

/* Returns NULL if a text is not valid UTF-8; free(). */
static char *encode(struct adoption *a, enum adopt_step step)
{
    json_auto_t *json =
        json_pack("{s:s, s:b, s:b, s:o, s:o}", "step", step_names[step], "was_running",
                  a->was_running, "is_converted", a->is_converted, "copies",
                  adoption_encode_copies(a), "members", adopt_members_encode_names(&a->members));
    int r = 0;

    for (size_t i = 0; i < ARRAY_LEN(texts); i++)
        r |= json_object_set_new(json, texts[i].name, json_string(*text_at(a, i)));
    r |= json_object_set_new(json, "is_live", json_boolean(a->is_live));
    r |= json_object_set_new(json, "etcd_version", json_string(a->etcd_version));
    if (a->way_back.has_begun)
        r |= json_object_set_new(json, "keeping", encode_return(&a->way_back));
    return r == 0 ? json_dumps(json, JSON_INDENT(2)) : NULL;
}

int adoption_load(struct adoption *ret)
{
    const char *path = admin_path(ADOPT_RECORD);
    json_auto_t *json = NULL;
    json_error_t error;
    enum decoded decoded;

    adoption_fini(ret);
    if (access(path, F_OK) < 0 && errno == ENOENT)
        return 0;
    json = json_load_file(path, 0, &error);
    if (json == NULL)
        return admin_fail("cannot read %s: %s", path, error.text);
    decoded = decode(json, ret);
    if (decoded == INCOMPLETE)
        return admin_fail("%s is not a complete record of an adoption", path);
    if (decoded == INCONSISTENT)
        return admin_fail(
            "%s is inconsistent: its field \"keeping\" is not valid at the step \"%s\"", path,
            step_names[ret->step]);
    return 1;
}

int adoption_save(struct adoption *a, enum adopt_step step)
{
    enum return_state state = return_state_at(&a->way_back, step);
    CLEANUP(freep) char *text = encode(a, step);

    assert((moves[a->step] & (1U << step)) != 0);
    assert(return_may_move(a->saved_return, state));
    assert(is_consistent(&a->way_back, step)); /* Otherwise the record could not be loaded again. */
    /* A write that fails may still have replaced the file, so the next move begins here too. */
    a->saved_return = state;
    if (text == NULL)
        return admin_fail("a path or setting of %s is not valid UTF-8", a->unit);
    a->step = step;
    return admin_write_file(admin_path(ADOPT_RECORD), bytes_str(text), 0600);
}

bool adoption_peek(struct adoption *ret)
{
    json_auto_t *json = json_load_file(admin_path(ADOPT_RECORD), 0, NULL);

    return json != NULL && decode(json, ret) != INCOMPLETE;
}

const char *adoption_next_command(const struct adoption *a)
{
    if (a->way_back.is_canceling)
        return "the move back to etcd has failed on this host, which cancels it as soon as its member serves: see `journalctl -u conclave-adopt`";
    if (a->way_back.has_begun)
        return "the move back to etcd is not finished. Run `conclave adopt --undo`" AGAIN;
    if (a->step > ADOPT_DONE)
        return "the move back to etcd is not finished. Run `conclave adopt --undo --discard-writes`" AGAIN;
    return a->step < ADOPT_DONE ? "the move from etcd is not finished. Run `conclave adopt`" AGAIN
                                : NULL;
}

const char *adoption_unfinished(void)
{
    CLEANUP(adoption_fini) struct adoption a = {0};

    return adoption_peek(&a) ? adoption_next_command(&a) : NULL;
}
