#include "lib/http/websocket_server.h"

#include <string.h>
#include <strings.h>

#include "lib/http/http_server.h"
#include "lib/http/websocket.h"
#include "lib/util/macros.h"
#include "lib/util/text/text.h"

static const struct bytes bearer = BYTES_LIT("Bearer");

/* The next element of a list, blanks around it removed. False: there is none. */
static bool next_item(struct bytes *list, char separator, struct bytes *ret)
{
    const uint8_t *end;

    if (list->len == 0)
        return false;
    end = memchr(list->data, separator, list->len);
    if (end == NULL) {
        *ret = text_trim(*list);
        list->len = 0;
        return true;
    }
    *ret = text_trim(bytes_of(list->data, (size_t)(end - list->data)));
    list->len -= (size_t)(end + 1 - list->data);
    list->data = end + 1;
    return true;
}

static bool equal_but_case(struct bytes text, const char *word)
{
    return text.len == strlen(word) && strncasecmp((const char *)text.data, word, text.len) == 0;
}

/* In any of the headers of that name. */
static bool header_has(const struct http_req *req, const char *name, const char *word)
{
    for (size_t i = 0; i < http_req_header_count(req); i++) {
        struct http_header h = http_req_header_at(req, i);
        struct bytes list = h.value, item;

        if (!bytes_eq(h.name, bytes_str(name)))
            continue;
        while (next_item(&list, ',', &item))
            if (equal_but_case(item, word))
                return true;
    }
    return false;
}

bool websocket_wanted(const struct http_req *req)
{
    return http_req_version(req) == HTTP_VERSION_1_1 && header_has(req, "connection", "upgrade") &&
           header_has(req, "upgrade", "websocket");
}

/* 0, or the status that says what is wrong with the handshake (RFC 6455 section 4.2.1; as etcd's
 * proxy says it). */
static int check(const struct http_req *req)
{
    if (!bytes_eq(http_req_method(req), BYTES_LIT("GET")))
        return 405;
    if (!bytes_eq(http_req_header(req, "sec-websocket-version"), BYTES_LIT("13")))
        return 400;
    return websocket_key_valid(http_req_header(req, "sec-websocket-key")) ? 0 : 400;
}

void websocket_refuse(struct http_req *req)
{
    static const struct http_header version = HTTP_HEADER("sec-websocket-version", "13");
    bool method = check(req) == 405;
    struct bytes text = method ? BYTES_LIT("Method Not Allowed\n") : BYTES_LIT("Bad Request\n");
    struct http_header headers[2] = {version,
                                     HTTP_HEADER("content-type", "text/plain; charset=utf-8")};

    http_respond(req, &(struct http_response){.status = method ? 405 : 400,
                                              .headers = headers,
                                              .header_count = ARRAY_LEN(headers),
                                              .body = &text,
                                              .body_count = 1});
}

bool websocket_open(struct http_req *req)
{
    struct bytes protocols = http_req_header(req, "sec-websocket-protocol");
    char accept[WEBSOCKET_ACCEPT_BYTES];
    struct http_header headers[2] = {
        {BYTES_LIT("sec-websocket-accept"), bytes_of(accept, sizeof(accept))},
        {BYTES_LIT("sec-websocket-protocol"), bearer},
    };
    bool agreed =
        protocols.len >= bearer.len && memcmp(protocols.data, bearer.data, bearer.len) == 0;

    if (check(req) != 0)
        return false;
    websocket_accept(http_req_header(req, "sec-websocket-key"), accept);
    http_respond_upgrade(req, BYTES_LIT("websocket"), headers, agreed ? 2 : 1);
    return true;
}

/* ---- who asks ---- */

static struct bytes cookie_token(const struct http_req *req)
{
    static const struct bytes name = BYTES_LIT("token=");
    struct bytes list = http_req_header(req, "cookie"), item;

    while (next_item(&list, ';', &item))
        if (item.len > name.len && memcmp(item.data, name.data, name.len) == 0)
            return bytes_of(item.data + name.len, item.len - name.len);
    return BYTES_EMPTY;
}

struct bytes websocket_protocol_token(const struct http_req *req)
{
    struct bytes list = http_req_header(req, "sec-websocket-protocol"), item;

    if (next_item(&list, ',', &item) && bytes_eq(item, bearer))
        return text_trim(list);
    return BYTES_EMPTY;
}

struct bytes websocket_token(const struct http_req *req)
{
    struct bytes token = cookie_token(req);

    return token.len != 0 ? token : websocket_protocol_token(req);
}

/* ---- answers ---- */

void websocket_send(struct http_req *req, enum websocket_opcode opcode, struct bytes payload)
{
    websocket_send_fragment(req, opcode, payload, true);
}

void websocket_send_fragment(struct http_req *req, enum websocket_opcode opcode,
                             struct bytes payload, bool is_last)
{
    uint8_t header[WEBSOCKET_HEADER_BYTES];
    struct bytes pieces[2] = {{header, 0}, payload};

    pieces[0].len = websocket_put_header(header, opcode, payload.len);
    if (!is_last)
        header[0] = (uint8_t)opcode; /* without FIN */
    http_respond_data(req, pieces, ARRAY_LEN(pieces));
}

void websocket_end(struct http_req *req, unsigned int code)
{
    CLEANUP(buf_fini) struct buf frame = BUF_INIT;
    struct bytes piece;

    websocket_put_close(&frame, code, BYTES_EMPTY);
    piece = buf_bytes(&frame);
    http_respond_data(req, &piece, 1);
    http_respond_end(req, NULL, 0);
}
