/* The status file of conclave-archive. */
#include "lib/offsite/status.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include "lib/util/fs/atomic_file.h"
#include "lib/util/text/json_fields.h"
#include "lib/util/fs/small_file.h"
#include "lib/util/xmalloc.h"

#define NAMED_FIELD(key, field)                                                                    \
    {                                                                                              \
        .name = key, .offset = offsetof(struct offsite_status, field),                             \
        .size = sizeof(((struct offsite_status *)0)->field)                                        \
    }
#define FIELD(field) NAMED_FIELD(#field, field)

struct field {
    const char *name;
    size_t offset, size;
};

static const struct field numbers[] = {
    FIELD(updated_ms),
    FIELD(interval_s),
    FIELD(backup_ms),
    FIELD(backup_revision),
    FIELD(archive_ms),
    FIELD(archive_revision),
    FIELD(gap_ms),
    FIELD(gap_first),
    FIELD(gap_last),
    FIELD(rehearsed_ms),
    FIELD(restorable_first_ms),
    FIELD(restorable_first_revision),
    FIELD(restorable_last_ms),
    FIELD(restorable_last_revision),
    FIELD(damage_ms),
    FIELD(trial_ms),
    FIELD(trial_revision),
    FIELD(failing_since_ms),
};
static const struct field flags[] = {FIELD(archive), FIELD(is_uploader), FIELD(has_authority),
                                     FIELD(is_broken)};
static const struct field texts[] = {FIELD(location), FIELD(timeline), FIELD(damage),
                                     NAMED_FIELD("rival", competitor), FIELD(error)};

/* A message may quote a server, or be cut in the middle of a character. */
static json_t *text_to_json(const char *text)
{
    CLEANUP(freep) char *ascii = xstrdup(text);
    json_t *value = json_string(text);

    for (char *c = ascii; *c != '\0'; c++)
        if ((unsigned char)*c > 0x7f)
            *c = '?';
    return value != NULL ? value : json_string(ascii);
}

json_t *offsite_status_to_json(const struct offsite_status *s)
{
    json_t *object = json_pack("{so}", "cluster_id", json_sprintf("%" PRIx64, s->cluster_id));
    const char *base = (const char *)s;

    for (size_t i = 0; i < ARRAY_LEN(texts); i++)
        json_object_set_new(object, texts[i].name, text_to_json(base + texts[i].offset));
    for (size_t i = 0; i < ARRAY_LEN(numbers); i++)
        json_object_set_new(
            object, numbers[i].name,
            json_integer(*(const int64_t *)(const void *)(base + numbers[i].offset)));
    for (size_t i = 0; i < ARRAY_LEN(flags); i++)
        json_object_set_new(object, flags[i].name,
                            json_boolean(*(const bool *)(base + flags[i].offset)));
    return object;
}

void offsite_status_from_json(const json_t *object, struct offsite_status *ret)
{
    char *base = (char *)ret;

    ret->cluster_id = strtoull(field_text(object, "cluster_id"), NULL, 16);
    for (size_t i = 0; i < ARRAY_LEN(texts); i++)
        snprintf(base + texts[i].offset, texts[i].size, "%s", field_text(object, texts[i].name));
    for (size_t i = 0; i < ARRAY_LEN(numbers); i++)
        *(int64_t *)(void *)(base + numbers[i].offset) = field_number(object, numbers[i].name);
    for (size_t i = 0; i < ARRAY_LEN(flags); i++)
        *(bool *)(base + flags[i].offset) = field_flag(object, flags[i].name);
}

int offsite_status_load(const char *path, struct offsite_status *ret)
{
    struct buf text = BUF_INIT;
    int r = small_file_read(path, &text);
    json_auto_t *object = r == 0 ? json_loadb((const char *)text.data, text.len, 0, NULL) : NULL;

    buf_fini(&text);
    if (!json_is_object(object))
        return r < 0 ? r : -EINVAL;
    offsite_status_from_json(object, ret);
    return 0;
}

int offsite_status_save(const char *path, const struct offsite_status *s)
{
    json_auto_t *object = offsite_status_to_json(s);
    CLEANUP(freep) char *text = json_dumps(object, JSON_COMPACT | JSON_SORT_KEYS);

    return atomic_file_write(path, bytes_str(text), 0644, false);
}
