/* See json_switch.h. */
#include "lib/server/json_switch.h"

#include "lib/server/server_private.h"

void server_close_json(struct server *s)
{
    s->is_json_closed = true;
}

void server_close_console(struct server *s)
{
    s->is_console_closed = true;
}

bool server_serves_json(const struct server *s)
{
    return s->conf->enable_grpc_gateway && !s->is_json_closed;
}

const char *server_console_mode(const struct server *s)
{
    return s->is_console_closed ? "off" : s->conf->console;
}

bool server_relays_json_question(const struct server_request *r)
{
    return r->protocol == SERVER_JSON && r->method == &etcd_method_range &&
           server_request_verb_is(r, "GET") && server_request_is_from_proxy(r) &&
           r->server->ops->describe(r->server->backend).is_proxy;
}
