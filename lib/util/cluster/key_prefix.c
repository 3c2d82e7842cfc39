/* See key_prefix.h. */
#include "lib/util/cluster/key_prefix.h"

#include "lib/util/text/go_text.h"
#include "lib/util/text/utf8.h"

/* A segment with so many digits is taken for an ID, which would make a prefix for each object. */
enum { ID_DIGITS_MIN = 4, DEPTH = 2 };

static bool is_digit(uint8_t c)
{
    return c >= '0' && c <= '9';
}

/* Kubernetes keeps custom resources below their API group, which is a domain name. */
static bool is_api_group(struct bytes prefix)
{
    static const struct bytes registry = BYTES_LIT("/registry/");

    return prefix.len > registry.len && memcmp(prefix.data, registry.data, registry.len) == 0 &&
           memchr(prefix.data, '.', prefix.len) != NULL;
}

/* Returns 0 if the key has no leading directory. */
static size_t directories_len(struct bytes key)
{
    size_t len = 0, depth = 0, digits = 0;

    for (size_t i = 1; i < key.len && digits < ID_DIGITS_MIN; i++) {
        digits += is_digit(key.data[i]);
        if (key.data[i] != '/')
            continue;
        len = i + 1;
        digits = 0;
        if (++depth > DEPTH || (depth == DEPTH && !is_api_group(bytes_of(key.data, len))))
            break;
    }
    return len;
}

static size_t first_word_len(struct bytes key)
{
    size_t len = MIN(key.len, (size_t)1);

    while (len < key.len && key.data[len] >= ' ' && !is_digit(key.data[len])) {
        len++;
        if (key.data[len - 1] == ':' || key.data[len - 1] == '.')
            break;
    }
    return len;
}

struct bytes key_prefix(struct bytes key)
{
    size_t len;

    key.len = MIN(key.len, (size_t)KEY_PREFIX_BYTES_MAX);
    len = directories_len(key);
    return bytes_of(key.data, len != 0 ? len : first_word_len(key));
}

struct bytes key_prefix_below(struct bytes name, struct key_prefix_room *room)
{
    size_t len = MIN(name.len, (size_t)KEY_PREFIX_BYTES_MAX);

    if (len != 0)
        memcpy(room->data, name.data, len);
    if (len == 0 || name.data[len - 1] != '/')
        room->data[len++] = '/';
    return key_prefix(bytes_of(room->data, len));
}

struct bytes key_prefix_of_v2(struct bytes path, bool is_directory, struct key_prefix_room *room)
{
    struct bytes prefix =
        is_directory || path.len == 0 ? key_prefix_below(path, room) : key_prefix(path);

    memmove(room->data, prefix.data, prefix.len);
    memcpy(room->data + prefix.len, KEY_PREFIX_V2_MARK, sizeof(KEY_PREFIX_V2_MARK));
    return bytes_of(room->data, prefix.len + strlen(KEY_PREFIX_V2_MARK));
}

size_t key_printable_len(struct bytes text)
{
    /* Controls, and characters that are invisible or reorder the text around them. */
    static const uint32_t hidden[][2] = {
        {0, 0x1f},        {0x7f, 0x9f},     {0x61c, 0x61c},   {0x200b, 0x200f},
        {0x2028, 0x202e}, {0x2060, 0x206f}, {0xfeff, 0xfeff},
    };
    size_t len = utf8_len(text);
    uint32_t c = len > 1 ? text.data[0] & (0x7fU >> len) : text.data[0];

    for (size_t i = 1; i < len; i++)
        c = c << 6 | (text.data[i] & 0x3f);
    for (size_t i = 0; i < ARRAY_LEN(hidden); i++)
        if (c >= hidden[i][0] && c <= hidden[i][1])
            return 0;
    return len;
}

void key_put_json(struct buf *out, struct bytes name)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    for (size_t at = 0; at < name.len;) {
        size_t len = key_printable_len(bytes_of(name.data + at, name.len - at));

        if (name.data[at] == '\\')
            buf_append_u8(&text, '\\');
        if (len == 0)
            buf_appendf(&text, "\\x%02x", name.data[at++]);
        buf_append(&text, name.data + at, len);
        at += len;
    }
    go_text_json(out, buf_bytes(&text));
}
