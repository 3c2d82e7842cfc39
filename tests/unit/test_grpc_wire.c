/* The wire forms of lib/grpc: frames, status codes and the escaping of grpc-message. */
#include <criterion/criterion.h>

#include "lib/api/grpc_code.h"
#include "lib/grpc/grpc_frame.h"

Test(grpc_wire, frames_are_written_as_specified)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    uint8_t prefix[GRPC_PREFIX_BYTES];

    grpc_frame_put(&b, BYTES_LIT("xy"));
    grpc_frame_put(&b, BYTES_LIT(""));
    cr_assert(bytes_eq(buf_bytes(&b), BYTES_LIT("\0\0\0\0\2xy\0\0\0\0\0")));
    grpc_put_prefix(prefix, 0xf1020304);
    cr_assert_arr_eq(prefix, "\0\xf1\2\3\4", sizeof(prefix));
    cr_assert_eq(grpc_frame_len(prefix), 0xf1020304);
}

Test(grpc_wire, an_incomplete_frame_stays)
{
    struct bytes data = BYTES_LIT("\1\xff\xff\xff\xffx"), message;

    cr_assert_not(grpc_frame_next(&data, &message));
    cr_assert_eq(data.len, 6);
    cr_assert(grpc_frame_is_compressed(data.data));
}

static void collect(void *user, struct bytes message)
{
    buf_append_bytes(user, message);
    buf_append_u8(user, '|');
}

Test(grpc_wire, a_stream_may_be_cut_anywhere)
{
    const struct bytes all = BYTES_LIT("\0\0\0\0\2xy\0\0\0\0\0\0\0\0\0\1z");

    for (size_t step = 1; step <= all.len; step++) {
        CLEANUP(buf_fini) struct buf rest = BUF_INIT;
        CLEANUP(buf_fini) struct buf got = BUF_INIT;

        for (size_t at = 0; at < all.len; at += step)
            grpc_frames_feed(&rest, bytes_of(all.data + at, MIN(step, all.len - at)), collect,
                             &got);
        cr_assert(bytes_eq(buf_bytes(&got), BYTES_LIT("xy||z|")), "step %zu", step);
        cr_assert_eq(rest.len, 0);
    }
}

Test(grpc_wire, codes)
{
    static const char *const wrong[] = {"", "-1", "1x", " 1", "100"};

    for (int code = 0; code < GRPC_CODE_COUNT; code++)
        cr_assert_eq(grpc_code_parse(grpc_code_digits(code)), code);
    for (size_t i = 0; i < ARRAY_LEN(wrong); i++)
        cr_assert_eq(grpc_code_parse(bytes_str(wrong[i])), -1, "%s", wrong[i]);
    cr_assert_str_eq(grpc_code_name(GRPC_UNAUTHENTICATED), "Unauthenticated");
    cr_assert_str_eq(grpc_code_name(-1), "Unknown");
    cr_assert_str_eq(grpc_code_name(GRPC_CODE_COUNT), "Unknown");
}

Test(grpc_wire, message_is_percent_encoded)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    grpc_message_encode(&b, BYTES_LIT("a b%\n\xc3\xa9~"));
    cr_assert(bytes_eq(buf_bytes(&b), BYTES_LIT("a b%25%0A%C3%A9~")));
}

Test(grpc_wire, decoding_keeps_broken_escapes)
{
    static const char *const rows[][2] = {
        {"", ""},
        {"a%25%0A%c3%A9", "a%\n\xc3\xa9"},
        {"%", "%"},
        {"%4", "%4"},
        {"%4z%%41", "%4z%A"},
        {"5% a", "5% a"},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        char *text = grpc_message_decode(bytes_str(rows[i][0]));

        cr_assert_str_eq(text, rows[i][1]);
        free(text);
    }
}
