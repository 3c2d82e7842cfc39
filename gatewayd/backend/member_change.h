/*
 * What the Cluster service and /v2/members have in common: the URLs of a request, and the entry that
 * adds a member.
 */
#ifndef CONCLAVE_GATEWAYD_MEMBER_CHANGE_H
#define CONCLAVE_GATEWAYD_MEMBER_CHANGE_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/buf.h"
#include "lib/util/net/url.h"

struct backend;
struct server_conf;
struct server_request;

/* The strings of this field of a protobuf message, checked and sorted as etcd keeps them. -EINVAL
 * with *ret_error (free()): one that is no URL of a member, or none at all. -EBADMSG. */
int member_urls_read(struct bytes message, uint32_t number, struct url_list *ret, char **ret_error);

/* Appends the proto_conf_change. Returns the new member's id, which comes from the URLs and the
 * time, so that an address can be used again. */
uint64_t member_addition_encode(struct buf *b, const struct url_list *urls, bool is_learner);

/* Whether the caller's permission has to be checked behind a read index. Nothing checks it when the
 * change is applied, and a member that lags or has no leader may not know yet that auth is
 * enabled. The leader does not wait, so that raftd can say at once what a lost quorum forbids. */
bool member_change_needs_read_index(const struct backend *b);

/* In a managed cluster, a change needs the admin socket or a root user. The usual checks make sure of
 * the user, but pass everybody while the auth of the request's API is off. Returns OUT_OK, or the outcome
 * that refuses the change. */
int member_change_check(const struct server_conf *conf, const struct server_request *request,
                        bool auth_enabled);

#endif
