/* The text of a join token. */
#include "lib/trust/token.h"

#include <stdlib.h>
#include <string.h>
#include "lib/util/buf.h"
#include "lib/util/xmalloc.h"

#define PREFIX "conclave1"
#define BLANKS " \t\r\n"

static bool take_hex(char **rest, char *ret, size_t size)
{
    const char *field = strsep(rest, "_");

    if (field == NULL || strlen(field) != size - 1 || strspn(field, "0123456789abcdef") != size - 1)
        return false;
    memcpy(ret, field, size);
    return true;
}

static bool take_addresses(char **rest, struct trust_token *token)
{
    char *list = strsep(rest, "_");
    const char *address;

    while ((address = strsep(&list, ",")) != NULL) {
        if (token->address_count == TRUST_TOKEN_ADDRESSES_MAX || !trust_is_address(address))
            return false;
        memcpy(token->addresses[token->address_count++], address, strlen(address) + 1);
    }
    return token->address_count > 0;
}

static bool take_port(char **rest, unsigned int *ret)
{
    const char *field = strsep(rest, "_");

    if (field == NULL || strlen(field) > 5 || field[strspn(field, "0123456789")] != '\0')
        return false;
    *ret = (unsigned int)strtoul(field, NULL, 10);
    return *ret > 0 && *ret <= UINT16_MAX;
}

int trust_token_parse(const char *text, struct trust_token *ret, struct trust_error *e)
{
    CLEANUP(freep) char *copy = NULL;
    const char *role;
    char *rest;
    size_t len;

    text += strspn(text, BLANKS);
    for (len = strlen(text); len > 0 && strchr(BLANKS, text[len - 1]) != NULL;)
        len--;
    rest = copy = xstrndup(text, len);
    *ret = (struct trust_token){0};
    if (strcmp(strsep(&rest, "_"), PREFIX) != 0)
        return trust_fail(e, TRUST_INVALID,
                          "this is not a join token; a token is one word that begins with " PREFIX
                          "_");
    role = strsep(&rest, "_");
    if (role == NULL || !trust_role_parse(role, &ret->role) || ret->role == TRUST_CLIENT ||
        !take_addresses(&rest, ret) || !take_port(&rest, &ret->port) ||
        !take_hex(&rest, ret->authority, sizeof(ret->authority)) ||
        !take_hex(&rest, ret->id, sizeof(ret->id)) ||
        !take_hex(&rest, ret->secret, sizeof(ret->secret)) || rest != NULL)
        return trust_fail(e, TRUST_INVALID,
                          "the token is incomplete or was altered; copy it again, as one word");
    return 0;
}

char *trust_token_format(const struct trust_token *token)
{
    struct buf b = BUF_INIT;

    buf_appendf(&b, PREFIX "_%s_", trust_role_name(token->role));
    for (size_t i = 0; i < token->address_count; i++)
        buf_appendf(&b, "%s%s", i > 0 ? "," : "", token->addresses[i]);
    buf_appendf(&b, "_%u_%s_%s_%s", token->port, token->authority, token->id, token->secret);
    buf_append_u8(&b, '\0');
    return (char *)b.data;
}
