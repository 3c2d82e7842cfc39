#include "admin/adopt/record.h"

#include <assert.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "admin/adopt/return_vote.h"
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "lib/util/text/json_fields.h"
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

void adoption_fini(struct adoption *a)
{
    for (size_t i = 0; i < ARRAY_LEN(texts); i++)
        free(*text_at(a, i));
    json_decref(a->copies);
    json_decref(a->members);
    json_decref(a->keeping);
    *a = (struct adoption){0};
}

static bool has_only_texts(json_t *object)
{
    const char *name;
    json_t *value;

    json_object_foreach(object, name, value) {
        if (!json_is_string(value))
            return false;
    }
    return json_is_object(object);
}

static bool decode(json_t *json, struct adoption *a)
{
    int was_running, is_converted;
    json_t *copies, *members;
    const char *step, *version = "";

    if (json_unpack(json, "{s:s, s:b, s:b, s:o, s:o, s?s}", "step", &step, "was_running",
                    &was_running, "is_converted", &is_converted, "copies", &copies, "members",
                    &members, "etcd_version", &version) < 0 ||
        !has_only_texts(copies))
        return false;
    snprintf(a->etcd_version, sizeof(a->etcd_version), "%s", version);
    a->was_running = was_running;
    a->is_converted = is_converted;
    a->is_live = field_flag(json, "is_live");
    a->copies = json_incref(copies);
    a->members = json_incref(members);
    a->keeping = json_incref(json_object_get(json, "keeping"));
    for (size_t i = 0; i < ARRAY_LEN(texts); i++) {
        const char *text = json_string_value(json_object_get(json, texts[i].name));

        if (text == NULL)
            return false;
        *text_at(a, i) = xstrdup(text);
    }
    for (a->step = 0; a->step < ARRAY_LEN(step_names); a->step++)
        if (strcmp(step, step_names[a->step]) == 0)
            return true;
    return false;
}

bool adoption_return_is_decided(const struct adoption *a)
{
    return *field_text(a->keeping, "aside") != '\0';
}

/* Whether a->keeping is possible at this step. */
static bool is_consistent(const struct adoption *a, enum adopt_step step)
{
    bool needs_export = adoption_return_is_decided(a) || vote_field(a->keeping, "receipt") != 0;

    if (a->keeping == NULL)
        return true;
    if (!json_is_object(a->keeping) || (needs_export && vote_field(a->keeping, "cluster_id") == 0))
        return false;
    return step == ADOPT_DONE || (step == ADOPT_RETURN && adoption_return_is_decided(a));
}

int adoption_load(struct adoption *ret)
{
    const char *path = admin_path(ADOPT_RECORD);
    json_error_t error;
    json_t *json;
    bool is_complete;

    adoption_fini(ret);
    if (access(path, F_OK) < 0 && errno == ENOENT)
        return 0;
    json = json_load_file(path, 0, &error);
    if (json == NULL)
        return admin_fail("cannot read %s: %s", path, error.text);
    is_complete = decode(json, ret);
    json_decref(json);
    if (!is_complete)
        return admin_fail("%s is not a complete record of an adoption", path);
    if (!is_consistent(ret, ret->step))
        return admin_fail(
            "%s is inconsistent: its field \"keeping\" is not valid at the step \"%s\"", path,
            step_names[ret->step]);
    return 1;
}

int adoption_save(struct adoption *a, enum adopt_step step)
{
    json_t *json = json_pack("{s:s, s:b, s:b, s:O, s:O}", "step", step_names[step], "was_running",
                             a->was_running, "is_converted", a->is_converted, "copies", a->copies,
                             "members", a->members);
    CLEANUP(freep) char *text = NULL;
    int r = 0;

    assert((moves[a->step] & (1U << step)) != 0);
    assert(is_consistent(a, step)); /* Otherwise the record could not be loaded again. */
    for (size_t i = 0; i < ARRAY_LEN(texts); i++)
        r |= json_object_set_new(json, texts[i].name, json_string(*text_at(a, i)));
    r |= json_object_set_new(json, "is_live", json_boolean(a->is_live));
    r |= json_object_set_new(json, "etcd_version", json_string(a->etcd_version));
    if (a->keeping != NULL)
        json_object_set(json, "keeping", a->keeping);
    text = json_dumps(json, JSON_INDENT(2));
    json_decref(json);
    if (r != 0 || text == NULL)
        return admin_fail("a path or setting of %s is not valid UTF-8", a->unit);
    a->step = step;
    return admin_write_file(admin_path(ADOPT_RECORD), bytes_str(text), 0600);
}

bool adoption_peek(struct adoption *ret)
{
    json_auto_t *json = json_load_file(admin_path(ADOPT_RECORD), 0, NULL);

    return json != NULL && decode(json, ret);
}

const char *adoption_next_command(const struct adoption *a)
{
    if (field_flag(a->keeping, "gives_up"))
        return "the move back to etcd has failed on this host, which cancels it as soon as its member serves: see `journalctl -u conclave-adopt`";
    if (a->keeping != NULL)
        return "the move back to etcd is not finished. Run `conclave adopt --undo --keep-writes`" AGAIN;
    if (a->step > ADOPT_DONE)
        return "the move back to etcd is not finished. Run `conclave adopt --undo`" AGAIN;
    return a->step < ADOPT_DONE ? "the move from etcd is not finished. Run `conclave adopt`" AGAIN
                                : NULL;
}

const char *adoption_unfinished(void)
{
    CLEANUP(adoption_fini) struct adoption a = {0};

    return adoption_peek(&a) ? adoption_next_command(&a) : NULL;
}
