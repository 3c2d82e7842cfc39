/*
 * Why a connection failed, in the words of somebody who runs the servers: what the other side did
 * ("it"), and which setting has to do with it. OpenSSL's own words are for what is not listed here;
 * tls_verify.c says what is wrong with a certificate.
 * A client that speaks HTTP/1.1 without TLS gets an answer, as from Go's server. One of gRPC gets
 * none: it takes any for a server that works, and comes again at once, thousands of times a second.
 */
#include "lib/tls/tls_internal.h"

#include <openssl/err.h>
#include <string.h>
#include <sys/socket.h>
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

#define DISTRUSTS_US "it does not trust our certificate"

static const struct {
    int reason;
    const char *text;
    const char *setting; /* of the server's; NULL: none */
} reasons[] = {
    {SSL_R_WRONG_VERSION_NUMBER, "it speaks no TLS", NULL},
    {SSL_R_HTTP_REQUEST, "it speaks plain HTTP to a TLS port", NULL},
    {SSL_R_PEER_DID_NOT_RETURN_A_CERTIFICATE, "it shows no certificate, and has to",
     "client-cert-auth, trusted-ca-file"},
    {SSL_R_UNSUPPORTED_PROTOCOL, "no version of TLS in common", "tls-min-version, tls-max-version"},
    {SSL_R_TLSV1_ALERT_PROTOCOL_VERSION, "no version of TLS in common",
     "tls-min-version, tls-max-version"},
    {SSL_R_NO_SHARED_CIPHER, "no cipher suite in common", "cipher-suites"},
    {SSL_R_NO_APPLICATION_PROTOCOL, "it wants neither HTTP/2 nor HTTP/1.1 (ALPN)", NULL},
    {SSL_R_TLSV1_ALERT_UNKNOWN_CA, DISTRUSTS_US ": it does not know the authority", NULL},
    {SSL_R_SSLV3_ALERT_CERTIFICATE_EXPIRED, DISTRUSTS_US ": it has expired", NULL},
    {SSL_R_SSLV3_ALERT_CERTIFICATE_REVOKED, DISTRUSTS_US ": it is revoked", NULL},
    {SSL_R_SSLV3_ALERT_CERTIFICATE_UNKNOWN, DISTRUSTS_US, NULL},
    {SSL_R_SSLV3_ALERT_BAD_CERTIFICATE, DISTRUSTS_US ", or it is for another name", NULL},
    {SSL_R_SSLV3_ALERT_UNSUPPORTED_CERTIFICATE, DISTRUSTS_US " in this role (extendedKeyUsage)",
     NULL},
    {SSL_R_TLSV13_ALERT_CERTIFICATE_REQUIRED, "it wants a certificate from us", NULL},
};

/* What the peer's alert says of our certificate. No alert stands for "not yet valid". */
static enum tls_defect defect_of(int reason)
{
    switch (reason) {
    case SSL_R_TLSV1_ALERT_UNKNOWN_CA:
        return TLS_DEFECT_UNKNOWN_CA;
    case SSL_R_SSLV3_ALERT_CERTIFICATE_EXPIRED:
        return TLS_DEFECT_EXPIRED;
    case SSL_R_SSLV3_ALERT_CERTIFICATE_REVOKED:
        return TLS_DEFECT_REVOKED;
    case SSL_R_SSLV3_ALERT_CERTIFICATE_UNKNOWN:
    case SSL_R_SSLV3_ALERT_BAD_CERTIFICATE:
    case SSL_R_SSLV3_ALERT_UNSUPPORTED_CERTIFICATE:
    case SSL_R_TLSV13_ALERT_CERTIFICATE_REQUIRED:
        return TLS_DEFECT_OTHER;
    default:
        return TLS_DEFECT_NONE;
    }
}

struct tls_refusal tls_stream_refusal(const struct tls_stream *s)
{
    return s->refusal;
}

char *tls_explain(struct tls_stream *s)
{
    unsigned long code = ERR_peek_last_error();
    const char *reason = code != 0 ? ERR_reason_error_string(code) : NULL;

    s->refusal = (struct tls_refusal){.defect = defect_of(ERR_GET_REASON(code)), .is_ours = true};
    for (size_t i = 0; i < ARRAY_LEN(reasons) && code != 0; i++) {
        if (reasons[i].reason != ERR_GET_REASON(code))
            continue;
        if (reasons[i].setting == NULL || s->ctx->role != TLS_SERVER)
            return xstrdup(reasons[i].text);
        return xasprintf("%s (%s)", reasons[i].text, reasons[i].setting);
    }
    if (reason != NULL)
        return xstrdup(reason);
    return xstrdup(s->eof ? "it closed the connection during the TLS handshake"
                          : "TLS protocol error");
}

/* ---- who speaks no TLS at all ---- */

static const char h1_answer[] =
    "HTTP/1.0 400 Bad Request\r\nContent-Type: text/plain; charset=utf-8\r\n\r\n"
    "Client sent an HTTP request to an HTTPS server: use https://\n";

static bool begins_with(const uint8_t *data, size_t len, const char *text)
{
    return len >= strlen(text) && memcmp(data, text, strlen(text)) == 0;
}

char *tls_explain_plain(struct tls_stream *s, const uint8_t *data, size_t len)
{
    static const char *const methods[] = {"GET ",    "HEAD ",    "POST ",  "PUT ",
                                          "DELETE ", "OPTIONS ", "PATCH ", "CONNECT "};

    if (begins_with(data, len, "HTTP/1."))
        return xstrdup("it speaks plain HTTP, not TLS: use http://");
    if (begins_with(data, len, "PRI * HTTP/2.0"))
        return xstrdup("it speaks HTTP/2 (gRPC) without TLS to a TLS port");
    for (size_t i = 0; i < ARRAY_LEN(methods); i++) {
        if (!begins_with(data, len, methods[i]))
            continue;
        (void)!send(s->fd, h1_answer, sizeof(h1_answer) - 1, MSG_NOSIGNAL); /* there is room */
        return xstrdup("it speaks plain HTTP to a TLS port");
    }
    return NULL;
}
