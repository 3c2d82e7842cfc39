/* See fuzz_socket.h. */
#include "tests/fuzz/fuzz_socket.h"

#include <sys/socket.h>

#include "lib/http/h2_encoder.h"
#include "lib/http/h2_frame.h"

enum { PIECES_MAX = 16, READ_BYTES = 4096, LAST_ITERATIONS = 3 };

struct loop *fuzz_loop(void)
{
    static struct loop *loop;

    if (loop == NULL)
        loop = loop_new();
    return loop;
}

static void receive(int fd, struct buf *output)
{
    ssize_t n;

    loop_run_once(fuzz_loop(), 0);
    while ((n = recv(fd, buf_reserve(output, READ_BYTES), READ_BYTES, MSG_DONTWAIT)) > 0)
        output->len += (size_t)n;
}

void fuzz_converse(int fd, struct bytes input, size_t step, struct buf *output)
{
    step = MAX(step, input.len / PIECES_MAX + 1);
    while (input.len > 0) {
        ssize_t n;

        receive(fd, output);
        n = send(fd, input.data, MIN(step, input.len), MSG_DONTWAIT | MSG_NOSIGNAL);
        if (n <= 0)
            break;
        input = bytes_after(input, (size_t)n);
    }
    for (int i = 0; i < LAST_ITERATIONS; i++)
        receive(fd, output);
}

void fuzz_put_headers(struct buf *out, struct h2_encoder *e, uint32_t id, uint8_t flags,
                      struct bytes lines)
{
    size_t at = h2_begin_headers(out);

    h2_encoder_begin(e, false, out);
    while (lines.len > 0) {
        struct bytes value = fuzz_take_until(&lines, "\n"), name = fuzz_take_until(&value, ": ");

        h2_encoder_put(e, &(struct http_header){name, value}, 1, out);
    }
    h2_end_headers(out, at, id, flags);
}
