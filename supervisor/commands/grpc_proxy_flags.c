/* The flags of `conclave grpc-proxy start`. Their names, types and defaults are etcd's. */
#include <stddef.h>
#include "supervisor/commands/grpc_proxy_flags.h"

#define FLAG(name_, type_, initial_, usage_)                                                       \
    {                                                                                              \
        .name = (name_), .type = CTL_FLAG_##type_, .initial = (initial_), .usage = (usage_)        \
    }
#define NO_EFFECT "no effect; accepted for etcd compatibility"

static const struct ctl_flag start_flags[] = {
    FLAG("advertise-client-url", STRING, "127.0.0.1:23790",
         "address to register and to return as the member list; if not given, --listen-addr"),
    FLAG("auto-tls", BOOL, "false", "serve clients with a self-signed certificate"),
    FLAG("cacert", STRING, "", "CA file for verifying the members"),
    FLAG("cert", STRING, "", "client certificate file for the members; its CN must be empty"),
    FLAG("cert-file", STRING, "", "certificate file for serving clients"),
    FLAG("client-crl-file", STRING, "", "revocation list (CRL) for client certificates"),
    FLAG("data-dir", STRING, "default.proxy",
         "if given, the proxy remembers its cluster here; also holds the --auto-tls certificate"),
    FLAG("debug", BOOL, "false", "log at debug level"),
    FLAG("dial-keepalive-time", DURATION, "0s", NO_EFFECT),
    FLAG("dial-keepalive-timeout", DURATION, "20s", NO_EFFECT),
    FLAG("discovery-srv", STRING, "", "find the endpoints in the DNS SRV records of this domain"),
    FLAG("discovery-srv-name", STRING, "", "suffix for the SRV service name"),
    FLAG("enable-pprof", BOOL, "false", NO_EFFECT),
    FLAG("endpoints", LIST, "127.0.0.1:2379", "members to forward to, separated by commas"),
    FLAG("endpoints-auto-sync-interval", DURATION, "0s",
         "interval at which the endpoints are refreshed from the member list; 0 disables this"),
    FLAG("experimental-enable-grpc-logging", BOOL, "false", NO_EFFECT),
    FLAG("experimental-leasing-prefix", STRING, "", "not supported; setting it is an error"),
    FLAG("experimental-serializable-ordering", BOOL, "false",
         "never return a serializable read that is older than an earlier response"),
    FLAG("grpc-keepalive-interval", DURATION, "2h0m0s",
         "idle time after which a client connection is pinged; 0 disables pings"),
    FLAG("grpc-keepalive-min-time", DURATION, "5s", "minimum interval between a client's pings"),
    FLAG("grpc-keepalive-timeout", DURATION, "20s", "timeout for the response to a ping"),
    FLAG("insecure-discovery", BOOL, "false",
         "also use endpoints without TLS from the SRV records"),
    FLAG("insecure-skip-tls-verify", BOOL, "false",
         "do not verify the members' certificates; insecure, for tests only"),
    FLAG("key", STRING, "", "private key file of --cert"),
    FLAG("key-file", STRING, "", "private key file of --cert-file"),
    FLAG("listen-addr", STRING, "127.0.0.1:23790", "host:port on which to accept clients"),
    FLAG("listen-cipher-suites", LIST, "",
         "TLS 1.2 cipher suites allowed for clients, by IANA name"),
    FLAG("max-concurrent-streams", UINT, "4294967295",
         "maximum number of gRPC streams on a client connection"),
    FLAG("max-connections", UINT, "20000", "maximum number of client connections"),
    FLAG("max-recv-bytes", INT, "2147483647", NO_EFFECT),
    FLAG("max-send-bytes", INT, "1572864", NO_EFFECT),
    FLAG("metrics-addr", STRING, "", "additional URL that serves /metrics and /health"),
    FLAG("namespace", STRING, "", "prefix that is added to every key and hidden from clients"),
    FLAG("permit-without-stream", BOOL, "false", NO_EFFECT),
    FLAG("response-budget-bytes", UINT, "134217728",
         "memory for responses that clients have not read yet"),
    FLAG("resolver-prefix", STRING, "",
         "key prefix under which this proxy registers itself; the same for all proxies"),
    FLAG("resolver-ttl", INT, "0", "TTL in seconds of the registration under --resolver-prefix"),
    FLAG("self-signed-cert-validity", UINT, "1", "lifetime of the --auto-tls certificate in years"),
    FLAG("tls-max-version", STRING, "", "maximum TLS version: TLS1.2 or TLS1.3"),
    FLAG("tls-min-version", STRING, "", "minimum TLS version: TLS1.2 or TLS1.3"),
    FLAG("trusted-ca-file", STRING, "",
         "CA file for verifying client certificates, which become mandatory"),
    {.name = NULL},
};
static const struct ctl_command start_command = {
    .use = "start", .summary = "Run the proxy in the foreground", .flags = start_flags};
const struct ctl_command grpc_proxy_command = {
    .use = "grpc-proxy",
    .summary = "Run a proxy with the flags of etcd's grpc-proxy",
    .children = (const struct ctl_command *const[]){&start_command, NULL}};
