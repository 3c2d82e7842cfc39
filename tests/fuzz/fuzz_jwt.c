/*
 * Tokens that clients send. First byte even: header and claims as JSON texts with a newline between, which
 * are signed here. Odd: the token as it is.
 */
#include <assert.h>
#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "lib/auth/auth_jwt.h"
#include "lib/util/macros.h"
#include "tests/fuzz/fuzz.h"

#define SECRET "0123456789abcdef0123456789abcdef"

static struct auth_jwt *make_jwt(void)
{
    char path[] = "/tmp/fuzz_jwt.XXXXXX", options[100], *error = NULL;
    int fd = mkstemp(path);
    struct auth_jwt *jwt;

    if (fd < 0 || write(fd, SECRET, sizeof(SECRET) - 1) < 0)
        perror(path);
    close(fd);
    snprintf(options, sizeof(options), "sign-method=HS256,priv-key=%s,ttl=5m", path);
    jwt = auth_jwt_new(options, &error);
    assert(jwt != NULL);
    unlink(path);
    return jwt;
}

/* base64url, without padding */
static void put_encoded(struct buf *token, struct bytes v)
{
    unsigned char *out = buf_reserve(token, v.len / 3 * 4 + 5);
    int len = EVP_EncodeBlock(out, v.data, (int)v.len);

    while (len > 0 && out[len - 1] == '=')
        len--;
    for (int i = 0; i < len; i++)
        out[i] = out[i] == '+' ? '-' : out[i] == '/' ? '_' : out[i];
    token->len += (size_t)len;
}

static void sign(struct bytes texts, struct buf *token)
{
    const uint8_t *line_end = memchr(texts.data, '\n', texts.len);
    size_t header_len = line_end != NULL ? (size_t)(line_end - texts.data) : texts.len;
    size_t claims_at = MIN(header_len + 1, texts.len);
    unsigned char mac[EVP_MAX_MD_SIZE];
    unsigned int mac_len;

    put_encoded(token, bytes_of(texts.data, header_len));
    buf_append_u8(token, '.');
    put_encoded(token, bytes_of(texts.data + claims_at, texts.len - claims_at));
    HMAC(EVP_sha256(), SECRET, sizeof(SECRET) - 1, token->data, token->len, mac, &mac_len);
    buf_append_u8(token, '.');
    put_encoded(token, bytes_of(mac, mac_len));
}

static void run(struct bytes input)
{
    static struct auth_jwt *jwt; /* for the life of the process */
    CLEANUP(buf_fini) struct buf token = BUF_INIT;
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    struct auth_jwt_claims claims;
    struct bytes rest;

    if (jwt == NULL)
        jwt = make_jwt();
    if (input.len < 2)
        return;
    rest = bytes_of(input.data + 1, input.len - 1);
    if ((input.data[0] & 1) == 0)
        sign(rest, &token);
    else
        buf_append_bytes(&token, rest);
    if (auth_jwt_verify(jwt, buf_bytes(&token), 1000, &text, &claims))
        assert(claims.username.len > 0);
}

static void seed(struct fuzz_corpus *c)
{
    fuzz_add_kind(c, 0,
                  BYTES_LIT("{\"alg\":\"HS256\",\"typ\":\"JWT\"}\n"
                            "{\"exp\":2000,\"revision\":5,\"username\":\"root\"}"));
    fuzz_add_kind(
        c, 0, BYTES_LIT("{\"alg\":\"HS256\"}\n{\"nbf\":1,\"revision\":5.0,\"username\":\"u\"}"));
    fuzz_add_kind(c, 1, BYTES_LIT("eyJhbGciOiJIUzI1NiJ9.e30.AAAA"));
}

const struct fuzz_target fuzz_jwt = {
    .name = "jwt", .runs = 7000, .long_runs = 20000, .seed = seed, .run = run};
