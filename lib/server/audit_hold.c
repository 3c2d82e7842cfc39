/* See audit_hold.h. */
#include "lib/server/audit_hold.h"

#include "lib/audit/audit.h"
#include "lib/http/http_hold.h"
#include "lib/server/server_private.h"

struct audit_hold {
    struct audit_waiter waiter;
    struct server_request *request;
};

/* The change has been made, so the client must not get an error that denies it. */
static void on_waited(struct audit_waiter *waiter, bool is_written)
{
    struct server_request *r = CONTAINER_OF(waiter, struct audit_hold, waiter)->request;

    r->audit_hold = NULL;
    if (is_written)
        http_req_resume(r->http);
    else
        http_req_reset(r->http, HTTP_RESET_INTERNAL_ERROR);
}

void audit_hold_begin(struct server_request *r)
{
    r->audit_hold = http_req_memory(r->http, sizeof(*r->audit_hold));
    r->audit_hold->request = r;
    audit_wait(r->server->audit, &r->audit_hold->waiter, on_waited);
    http_req_hold(r->http);
}

void audit_hold_cancel(struct server_request *r)
{
    audit_wait_cancel(&r->audit_hold->waiter);
    r->audit_hold = NULL;
}
