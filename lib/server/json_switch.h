/* Lets a backend turn off the JSON gateway and the console, although their settings are on. */
#ifndef CONCLAVE_SERVER_JSON_SWITCH_H
#define CONCLAVE_SERVER_JSON_SWITCH_H

#include <stdbool.h>

/* The value of SERVER_CONSOLE_FIELD from a proxy whose `console` is set, and not just on by default. */
#define SERVER_CONSOLE_EXPLICIT "explicit"

struct server;

void server_close_json(struct server *s);
void server_close_console(struct server *s);
/* The settings enable-grpc-gateway and console, as they are in force. */
bool server_serves_json(const struct server *s);
const char *server_console_mode(const struct server *s);

#endif
