/* Delays a response that a handler has already made. */
#ifndef CONCLAVE_HTTP_HTTP_HOLD_H
#define CONCLAVE_HTTP_HTTP_HOLD_H

struct http_req;

/* What has not been sent of the response stays here until http_req_resume or http_req_reset. A
 * response's end is never sent in the callback that made it, so that callback can still hold it.
 * Other streams of an HTTP/2 connection continue. */
void http_req_hold(struct http_req *req);
void http_req_resume(struct http_req *req);

#endif
