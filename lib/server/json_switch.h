/* Lets a backend turn off the JSON gateway and the console, although their settings are on. */
#ifndef CONCLAVE_SERVER_JSON_SWITCH_H
#define CONCLAVE_SERVER_JSON_SWITCH_H

#include <stdbool.h>

/* The value of SERVER_CONSOLE_FIELD from a proxy whose `console` is set, and not just on by default. */
#define SERVER_CONSOLE_EXPLICIT "explicit"

struct server;
struct server_request;

void server_close_json(struct server *s);
void server_close_console(struct server *s);
/* The settings enable-grpc-gateway and console, as they are in force. */
bool server_serves_json(const struct server *s);
const char *server_console_mode(const struct server *s);
/* Whether this is a proxy, and another one asks it whether JSON is served (proxyd/upstream/json_check.h).
 * Only the members know, so the request becomes a call, which the backend must not run. */
bool server_relays_json_question(const struct server_request *r);

#endif
