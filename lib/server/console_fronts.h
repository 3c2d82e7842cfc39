/* The fronts that the console adds to the server. console.c chooses among them. */
#ifndef CONCLAVE_CONSOLE_FRONTS_H
#define CONCLAVE_CONSOLE_FRONTS_H

#include "lib/server/request.h"

extern const struct server_front console_files_front;    /* files.c */
extern const struct server_front console_snapshot_front; /* snapshot.c */

/* The directory that replaces the embedded files during development; NULL: none. */
const char *console_files_dir(void);
/* The login token of a snapshot form whose body is complete. data is NULL if it has none. */
struct bytes console_snapshot_token(const struct server_request *r);

#endif
