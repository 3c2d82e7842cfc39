/* See key_range.h. */
#include "ctl/requests/key_range.h"

#include "lib/cli/ctl_text.h"
#include "lib/etcd/fields.h"
#include "lib/wire/pb.h"

static struct bytes bytes_of_data(ProtobufCBinaryData data)
{
    return bytes_of(data.data, data.len);
}

static bool is_below_end(const struct key_range *range, struct bytes key)
{
    struct bytes end = bytes_of_data(range->end);

    return bytes_eq(end, BYTES_LIT("\0")) || bytes_cmp(key, end) < 0;
}

struct key_range key_range_of_args(const struct ctl_args *a)
{
    static struct key_range range; /* keeps the end of a prefix */
    bool prefix = ctl_args_bool(a, "prefix"), from_key = ctl_args_bool(a, "from-key");

    if (prefix && from_key)
        ctl_die(CTL_EXIT_BAD_ARGS, "--prefix and --from-key exclude each other");
    if (a->argc == 0 || a->argc > (prefix || from_key ? 1u : 2u))
        ctl_die(CTL_EXIT_BAD_ARGS, "give KEY, KEY RANGE_END, --prefix PREFIX or --from-key KEY; "
                                   "--prefix \"\" means all keys");
    range = (struct key_range){.key = ctl_data(a->argv[0])};
    if (prefix)
        range.end = ctl_prefix_end(range.key);
    else if (from_key)
        range.end = ctl_zero_byte();
    else if (a->argc == 2)
        range.end = ctl_data(a->argv[1]);
    if (range.key.len == 0 && range.end.len == 0)
        ctl_die(CTL_EXIT_BAD_ARGS, "the key is empty; --prefix \"\" means all keys");
    if (range.key.len == 0)
        range.key = ctl_zero_byte();
    if (a->argc == 2 && !is_below_end(&range, bytes_of_data(range.key)))
        ctl_die(CTL_EXIT_BAD_ARGS, "the range is empty: its end must sort after its first key");
    return range;
}

bool key_range_has(const struct key_range *range, struct bytes key)
{
    int order = bytes_cmp(key, bytes_of_data(range->key));

    return range->end.len == 0 ? order == 0 : order >= 0 && is_below_end(range, key);
}

bool key_range_strip(const struct key_range *range, struct bytes namespace, struct bytes *key)
{
    if (key->len == 0 || !bytes_has_prefix(*key, namespace))
        return false;
    *key = bytes_of(key->data + namespace.len, key->len - namespace.len);
    return key_range_has(range, *key);
}

bool key_value_decode(struct bytes message, struct key_value *ret)
{
    struct pb_reader r = pb_reader(message);
    struct pb_field f;

    *ret = (struct key_value){0};
    while (pb_next(&r, &f)) {
        bool is_bytes = f.type == PB_LENGTH;

        if (f.number == PB_KEY_VALUE__KEY && is_bytes)
            ret->key = f.bytes;
        else if (f.number == PB_KEY_VALUE__VALUE && is_bytes)
            ret->value = f.bytes;
        else if (f.number == PB_KEY_VALUE__CREATE_REVISION && !is_bytes)
            ret->create_revision = (int64_t)f.value;
        else if (f.number == PB_KEY_VALUE__MOD_REVISION && !is_bytes)
            ret->mod_revision = (int64_t)f.value;
        else if (f.number == PB_KEY_VALUE__VERSION && !is_bytes)
            ret->version = (int64_t)f.value;
        else if (f.number == PB_KEY_VALUE__LEASE && !is_bytes)
            ret->lease = (int64_t)f.value;
    }
    return !r.bad;
}

void key_print(const struct ctl *c, struct bytes bytes)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    if (c->hex) {
        ctl_text_hex(stdout, bytes.data, bytes.len);
        return;
    }
    ctl_text_quote(&text, bytes.data, bytes.len);
    fwrite(text.data, 1, text.len, stdout);
}
