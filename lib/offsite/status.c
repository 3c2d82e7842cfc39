/* The status file of conclave-archive. */
#include "lib/offsite/status.h"

#include <errno.h>
#include <stdio.h>
#include "lib/util/atomic_file.h"
#include "lib/util/json_fields.h"
#include "lib/util/small_file.h"
#include "lib/util/xmalloc.h"

#define NUMBERS(X)                                                                                 \
    X(updated_ms)                                                                                  \
    X(interval_s)                                                                                  \
    X(backup_ms)                                                                                   \
    X(backup_revision)                                                                             \
    X(archive_ms) X(archive_revision) X(gap_ms) X(gap_first) X(gap_last) X(failing_since_ms)
#define FLAGS(X) X(archive) X(is_uploader) X(has_authority)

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
    json_t *object = json_pack("{so so}", "location", text_to_json(s->location), "error",
                               text_to_json(s->error));

#define PUT_NUMBER(name) json_object_set_new(object, #name, json_integer(s->name));
#define PUT_FLAG(name) json_object_set_new(object, #name, json_boolean(s->name));
    NUMBERS(PUT_NUMBER)
    FLAGS(PUT_FLAG)
    return object;
}

void offsite_status_from_json(const json_t *object, struct offsite_status *ret)
{
    snprintf(ret->location, sizeof(ret->location), "%s", field_text(object, "location"));
    snprintf(ret->error, sizeof(ret->error), "%s", field_text(object, "error"));
#define GET_NUMBER(name) ret->name = field_number(object, #name);
#define GET_FLAG(name) ret->name = field_flag(object, #name);
    NUMBERS(GET_NUMBER)
    FLAGS(GET_FLAG)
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
