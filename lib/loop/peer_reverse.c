/*
 * All names of an address, as Go's resolver tells them to etcd: those of every line in the file of
 * hosts, and every PTR record. The C library gives the names of the first line, and of several PTR
 * records one, which may be another one each time.
 */
#include "lib/loop/peer_names.h"

#include <arpa/inet.h>
#include <arpa/nameser.h>
#include <netdb.h>
#include <resolv.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

enum {
    ANSWER_BYTES = 64 << 10, /* as long as one can be */
    QUESTION_FIXED_BYTES = 4,
    RECORD_FIXED_BYTES = 10, /* type, class, time to live, length */
};

const char *peer_hosts_file = _PATH_HOSTS;

/* ---- the file of hosts ---- */

/* A line: an address and its names. */
static bool line_has(char *line, const char *address, peer_name_test is_it, const void *user)
{
    static const char blanks[] = " \t\r\n";
    char text[INET6_ADDRSTRLEN];
    struct sockaddr_storage a;
    char *at, *word;

    line[strcspn(line, "#")] = '\0';
    word = strtok_r(line, blanks, &at);
    if (word == NULL || !peer_address_parse(word, &a))
        return false;
    peer_address_format(&a, text, sizeof(text));
    if (strcmp(text, address) != 0)
        return false;
    while ((word = strtok_r(NULL, blanks, &at)) != NULL)
        if (is_it(user, word))
            return true;
    return false;
}

bool peer_reverse_by_file(const char *address, peer_name_test is_it, const void *user)
{
    FILE *f = fopen(peer_hosts_file, "re");
    char *line = NULL;
    size_t size = 0;
    bool found = false;

    if (f == NULL)
        return false;
    while (!found && getline(&line, &size, f) >= 0)
        found = line_has(line, address, is_it, user);
    free(line);
    fclose(f);
    return found;
}

/* ---- PTR records ---- */

/* "4.3.2.1.in-addr.arpa", or the nibbles of an IPv6 address below ip6.arpa (RFC 3596). */
static void put_question(struct buf *name, const struct sockaddr_storage *a)
{
    const struct sockaddr_in6 *v6 = (const struct sockaddr_in6 *)(const void *)a;
    const struct sockaddr_in *v4 = (const struct sockaddr_in *)(const void *)a;
    const uint8_t *b =
        a->ss_family == AF_INET ? (const uint8_t *)&v4->sin_addr : v6->sin6_addr.s6_addr;

    if (a->ss_family == AF_INET) {
        buf_appendf(name, "%u.%u.%u.%u.in-addr.arpa", b[3], b[2], b[1], b[0]);
    } else {
        for (int i = 15; i >= 0; i--)
            buf_appendf(name, "%x.%x.", b[i] & 15, b[i] >> 4);
        buf_appendf(name, "ip6.arpa");
    }
    buf_append_u8(name, '\0');
}

static size_t number_at(const uint8_t *at)
{
    return (size_t)at[0] << 8 | at[1];
}

/* Past a name and what follows it; NULL: the answer is cut off there. */
static const uint8_t *skip(const uint8_t *at, const uint8_t *end, size_t fixed)
{
    int len = dn_skipname(at, end);

    return len >= 0 && (size_t)(end - at) - (size_t)len >= fixed ? at + len + fixed : NULL;
}

bool peer_reverse_in_answer(const uint8_t *answer, size_t len, peer_name_test is_it,
                            const void *user)
{
    const uint8_t *at, *end;
    char name[NS_MAXDNAME];
    size_t questions, records;

    if (len < NS_HFIXEDSZ)
        return false;
    at = answer + NS_HFIXEDSZ;
    end = answer + len;
    questions = number_at(answer + 4);
    records = number_at(answer + 6);
    for (size_t i = 0; i < questions && at != NULL; i++)
        at = skip(at, end, QUESTION_FIXED_BYTES);
    for (size_t i = 0; i < records && at != NULL; i++) {
        const uint8_t *data = skip(at, end, RECORD_FIXED_BYTES);

        if (data == NULL || (size_t)(end - data) < number_at(data - 2))
            return false;
        if (number_at(data - RECORD_FIXED_BYTES) == ns_t_ptr &&
            dn_expand(answer, end, data, name, sizeof(name)) >= 0 && is_it(user, name))
            return true;
        at = data + number_at(data - 2);
    }
    return false;
}

static bool ask_name_servers(const struct sockaddr_storage *a, peer_name_test is_it,
                             const void *user)
{
    CLEANUP(freep) uint8_t *answer = xmalloc(ANSWER_BYTES);
    CLEANUP(buf_fini) struct buf question = BUF_INIT;
    struct __res_state state = {0};
    int len;

    if (res_ninit(&state) != 0)
        return false;
    put_question(&question, a);
    len = res_nquery(&state, (const char *)question.data, ns_c_in, ns_t_ptr, answer, ANSWER_BYTES);
    res_nclose(&state);
    return len > 0 &&
           peer_reverse_in_answer(answer, MIN((size_t)len, (size_t)ANSWER_BYTES), is_it, user);
}

/* ---- whatever else the C library is told to ask (nsswitch.conf) ---- */

static bool ask_library(const struct sockaddr_storage *a, peer_name_test is_it, const void *user)
{
    char host[NI_MAXHOST];

    return getnameinfo((const struct sockaddr *)a, peer_address_len(a), host, sizeof(host), NULL, 0,
                       NI_NAMEREQD) == 0 &&
           is_it(user, host);
}

bool peer_reverse_by_network(const char *address, peer_name_test is_it, const void *user)
{
    struct sockaddr_storage a;

    return peer_address_parse(address, &a) &&
           (ask_name_servers(&a, is_it, user) || ask_library(&a, is_it, user));
}
