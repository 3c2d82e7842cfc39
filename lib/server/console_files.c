/* Serves the page's files: from the program itself, or from CONCLAVE_CONSOLE_DIR. */
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <strings.h>
#include <unistd.h>

#include "lib/console/embedded.h"
#include "lib/server/console_fronts.h"
#include "lib/grpc/grpc_compression.h"
#include "lib/http/http_path.h"
#include "lib/util/xmalloc.h"

enum { FILE_BYTES_MAX = 16 << 20, READ_BYTES = 64 << 10 };

/* ---- names ---- */

static const char *type_of(const char *name)
{
    static const struct {
        const char *extension, *type;
    } types[] = {
        {".html", "text/html; charset=utf-8"},
        {".js", "text/javascript; charset=utf-8"},
        {".css", "text/css; charset=utf-8"},
        {".svg", "image/svg+xml"},
    };
    const char *extension = strrchr(name, '.');

    for (size_t i = 0; extension != NULL && i < ARRAY_LEN(types); i++)
        if (strcmp(extension, types[i].extension) == 0)
            return types[i].type;
    return NULL;
}

/* embed.sh applies the same rule. `path` begins with a slash. */
static bool is_served(const char *path)
{
    return type_of(path) != NULL && strstr(path, "/.") == NULL &&
           strstr(path, "/node_modules/") == NULL && strstr(path, ".config.") == NULL;
}

static void respond_not_found(struct server_request *r)
{
    server_respond_text(r->http, 404, BYTES_LIT("404 page not found\n"));
}

/* ---- embedded files ---- */

static char *header_text(const struct server_request *r, const char *name)
{
    struct bytes value = http_req_header(r->http, name);

    return value.len != 0 ? xstrndup((const char *)value.data, value.len) : xstrdup("");
}

static bool accepts_gzip(const struct server_request *r)
{
    CLEANUP(freep) char *list = header_text(r, "accept-encoding");

    for (char *rest = list, *item; (item = strsep(&rest, ",")) != NULL;) {
        const char *weight = strchr(item, '=');

        item += strspn(item, " \t");
        if (strcspn(item, "; \t") == strlen("gzip") && strncasecmp(item, "gzip", 4) == 0)
            return weight == NULL || strtod(weight + 1, NULL) > 0;
    }
    return false;
}

static bool is_cached(const struct server_request *r, const struct console_file *file)
{
    CLEANUP(freep) char *tags = header_text(r, "if-none-match");

    return strstr(tags, file->etag + strlen("W/")) != NULL;
}

static void respond_with_file(struct server_request *r, const struct console_file *file)
{
    const struct http_header fields[] = {
        HTTP_HEADER("cache-control", "no-cache"),
        {BYTES_LIT("etag"), bytes_str(file->etag)},
        HTTP_HEADER("vary", "accept-encoding"),
        HTTP_HEADER("content-encoding", "gzip"),
    };
    CLEANUP(buf_fini) struct buf plain = BUF_INIT;
    const char *type = type_of(file->name);
    enum grpc_code code;

    if (is_cached(r, file))
        server_respond_with(r->http, 304, NULL, fields, ARRAY_LEN(fields) - 1, BYTES_EMPTY);
    else if (accepts_gzip(r))
        server_respond_with(r->http, 200, type, fields, ARRAY_LEN(fields), file->gzip);
    else if (grpc_uncompress(BYTES_LIT("gzip"), file->gzip, FILE_BYTES_MAX, &plain, &code) == NULL)
        server_respond_with(r->http, 200, type, fields, ARRAY_LEN(fields) - 1, buf_bytes(&plain));
    else
        PANIC("the embedded file %s is not valid gzip", file->name);
}

static void serve_embedded(struct server_request *r, const char *path)
{
    const struct console_file *file = console_embedded;

    while (file->name != NULL && strcmp(file->name, path + 1) != 0)
        file++;
    if (file->name != NULL)
        respond_with_file(r, file);
    else
        respond_not_found(r);
}

/* ---- files on disk ---- */

const char *console_files_dir(void)
{
    const char *dir = getenv("CONCLAVE_CONSOLE_DIR");

    return dir != NULL && *dir != '\0' ? dir : NULL;
}

static int read_file(const char *path, struct buf *out)
{
    CLEANUP(closep) int fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    ssize_t len;

    if (fd < 0)
        return -errno;
    while ((len = read(fd, buf_reserve(out, READ_BYTES), READ_BYTES)) > 0) {
        out->len += (size_t)len;
        if (out->len > FILE_BYTES_MAX)
            return -EFBIG;
    }
    return len < 0 ? -errno : 0;
}

/* This blocks the loop, which is acceptable on a developer's machine only. */
static void serve_from_disk(struct server_request *r, const char *path)
{
    CLEANUP(freep) char *file = xasprintf("%s%s", console_files_dir(), path);
    CLEANUP(buf_fini) struct buf body = BUF_INIT;
    int result = read_file(file, &body);

    if (result == 0) {
        server_respond(r->http, 200, type_of(path), buf_bytes(&body));
        return;
    }
    buf_clear(&body);
    buf_appendf(&body, "cannot read %s (CONCLAVE_CONSOLE_DIR): %s\n", file, strerror(-result));
    server_respond_text(r->http, result == -ENOENT ? 404 : 500, buf_bytes(&body));
}

/* ---- the front ---- */

/* Escapes are not decoded, because no file name needs one. */
static void on_request(void *backend, struct server_request *r)
{
    struct bytes wanted = http_path_only(http_req_path(r->http));
    CLEANUP(freep)
    char *path =
        wanted.len == 1 ? xstrdup("/index.html") : xstrndup((const char *)wanted.data, wanted.len);

    if (!is_served(path))
        respond_not_found(r);
    else if (!server_request_verb_reads(r))
        server_respond_text(r->http, 405, BYTES_LIT("Method Not Allowed\n"));
    else if (console_files_dir() != NULL)
        serve_from_disk(r, path);
    else
        serve_embedded(r, path);
}

const struct server_front console_files_front = {.protocol = SERVER_HTTP, .on_request = on_request};
