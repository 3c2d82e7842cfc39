/*
 * What a proxy answers itself: its metrics, its endpoints, what a read-only one refuses, requests that come
 * back to it, and errors.
 */
#ifndef CONCLAVE_PROXYD_OWN_H
#define CONCLAVE_PROXYD_OWN_H

#include <stdbool.h>
#include <stdint.h>
#include "proxyd/methods.h"

struct http_req;
struct proxyd;

/* Served also where only metrics are; a member answers. */
bool own_is_probe(const struct http_req *req);
struct bytes own_path_at_member(const struct http_req *req);
bool own_serves(const struct proxyd *p, const struct http_req *req);
void own_serve(struct proxyd *p, struct http_req *req);

/* The proxy is read-only, and this request may write. */
bool own_must_refuse(const struct proxyd *p, const struct http_req *req,
                     const struct request_kind *kind);
extern const char own_read_only_text[];
void own_refuse_read_only(struct http_req *req, bool grpc);

/* Keys would be told or reached that are not in the proxy's namespace, or have other names there. */
bool own_is_outside(const struct proxyd *p, const struct http_req *req, bool has_method);
extern const char own_outside_text[];
void own_refuse_outside(struct http_req *req, bool grpc);

void own_respond_grpc(struct http_req *req, int code, const char *text);
/* A MemberListResponse with this proxy alone. */
void own_tell_members(const struct proxyd *p, struct http_req *req);
/* grpc: as UNAVAILABLE. */
void own_refuse(struct http_req *req, bool grpc, int status, const char *text);

/* etcd's etcd_proxy_... */
struct proxy_metrics *proxy_metrics_new(void);
void proxy_metrics_free(struct proxy_metrics *m); /* NULL is fine */
void own_count(struct proxyd *p, const struct http_req *req);
void own_count_handled(struct proxyd *p, const struct http_req *req, uint64_t took_ns);
void own_count_dropped(struct proxyd *p, const struct http_req *req, int status);

#endif
