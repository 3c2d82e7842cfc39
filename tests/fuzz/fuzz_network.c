/* See fuzz_network.h. The linker redirects the calls to this file (--wrap in subdir.am). */
#include "tests/fuzz/fuzz_network.h"

#include <curl/curl.h>
#include <errno.h>
#include <netdb.h>
#include <resolv.h>
#include <stdarg.h>
#include <stdlib.h>

#include "tests/fuzz/fuzz_wrap.h"

FUZZ_WRAP(curl_easy_init);
FUZZ_WRAP(curl_easy_cleanup);
FUZZ_WRAP(curl_easy_setopt);
FUZZ_WRAP(curl_easy_perform);
FUZZ_WRAP(curl_easy_getinfo);
FUZZ_WRAP(curl_easy_header);
FUZZ_WRAP(getaddrinfo);
FUZZ_WRAP(res_query);
FUZZ_WRAP(socket);

struct fuzz_network fuzz_network;

struct transfer {
    curl_write_callback write;
    void *user;
    struct bytes upload, headers;
    long status;
    struct curl_header header;
};

CURL *__wrap_curl_easy_init(void)
{
    return xcalloc(1, sizeof(struct transfer));
}

void __wrap_curl_easy_cleanup(CURL *curl)
{
    free(((struct transfer *)curl)->header.value);
    free(curl);
}

CURLcode __wrap_curl_easy_setopt(CURL *curl, CURLoption option, ...)
{
    struct transfer *t = curl;
    va_list args;

    va_start(args, option);
    if (option == CURLOPT_WRITEFUNCTION)
        t->write = va_arg(args, curl_write_callback);
    else if (option == CURLOPT_WRITEDATA)
        t->user = va_arg(args, void *);
    else if (option == CURLOPT_POSTFIELDS)
        t->upload.data = va_arg(args, void *);
    else if (option == CURLOPT_POSTFIELDSIZE_LARGE)
        t->upload.len = (size_t)va_arg(args, curl_off_t);
    va_end(args);
    return CURLE_OK;
}

CURLcode __wrap_curl_easy_perform(CURL *curl)
{
    struct transfer *t = curl;
    struct bytes body;

    t->status = 200;
    t->headers = BYTES_LIT("Date: Fri, 15 Jan 2027 08:00:00 GMT");
    if (fuzz_network.on_upload != NULL)
        fuzz_network.on_upload(t->upload);
    else if (fuzz_network.responses.len == 0)
        return CURLE_WRITE_ERROR;
    body = fuzz_take_until(&fuzz_network.responses, FUZZ_NEXT);
    if (bytes_has_prefix(body, BYTES_LIT("HTTP "))) {
        CLEANUP(freep) char *text = fuzz_text(body);

        t->status = (long)(strtoul(text + strlen("HTTP "), NULL, 10) % 1000);
        t->headers = fuzz_take_until(&body, "\n\n");
    }
    if (body.len > 0)
        t->write((char *)(uintptr_t)body.data, 1, body.len, t->user);
    return t->status < 100 ? (CURLcode)t->status : CURLE_OK;
}

CURLcode __wrap_curl_easy_getinfo(CURL *curl, CURLINFO info, ...)
{
    va_list args;

    va_start(args, info);
    if (info == CURLINFO_RESPONSE_CODE)
        *va_arg(args, long *) = ((struct transfer *)curl)->status;
    va_end(args);
    return CURLE_OK;
}

CURLHcode __wrap_curl_easy_header(CURL *curl, const char *name, size_t index, unsigned int origin,
                                  int request, struct curl_header **ret)
{
    struct transfer *t = curl;

    fuzz_network.is_backing_off = strcmp(name, "Retry-After") == 0;
    free(TAKE(t->header.value));
    for (struct bytes rest = t->headers; rest.len > 0;) {
        struct bytes line = fuzz_take_until(&rest, "\n");

        if (bytes_eq(fuzz_take_until(&line, ": "), bytes_str(name))) {
            t->header.value = fuzz_text(line);
            *ret = &t->header;
            return CURLHE_OK;
        }
    }
    return CURLHE_MISSING;
}

int __wrap_getaddrinfo(const char *name, const char *service, const struct addrinfo *hints,
                       struct addrinfo **ret)
{
    return EAI_NONAME;
}

int __wrap_res_query(const char *name, int class, int type, unsigned char *answer, int size)
{
    struct bytes response = fuzz_take_until(&fuzz_network.responses, FUZZ_NEXT);

    h_errno = HOST_NOT_FOUND;
    if (response.len == 0)
        return -1;
    memcpy(answer, response.data, MIN(response.len, (size_t)size));
    return (int)response.len;
}

/* A datagram socket serves to find a route, on which no run may depend. */
int __wrap_socket(int domain, int type, int protocol)
{
    if (domain == AF_UNIX || (type & ~(SOCK_CLOEXEC | SOCK_NONBLOCK)) != SOCK_DGRAM)
        return __real_socket(domain, type, protocol);
    errno = EAFNOSUPPORT;
    return -1;
}
