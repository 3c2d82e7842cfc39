#include "gatewayd/backend/member_change.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <time.h>
#include "gatewayd/backend/backend.h"
#include "lib/proto/entry.h"
#include "lib/proto/outcome.h"
#include "lib/server/request.h"
#include "lib/server/server.h"
#include "lib/util/cluster/member_id.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"

static int add_url(struct url_list *urls, struct bytes text, char **ret_error)
{
    struct url u;

    if (urls->count >= URL_LIST_MAX) {
        *ret_error = xstrdup("too many URLs");
        return -EINVAL;
    }
    if (text.len != 0 && memchr(text.data, ',', text.len) != NULL) { /* it separates them */
        *ret_error = xasprintf("URL must not contain a comma: %.*s", (int)text.len, text.data);
        return -EINVAL;
    }
    if (url_parse(text, &u, ret_error) != 0)
        return -EINVAL;
    url_list_add(urls, bytes_str(u.text));
    url_fini(&u);
    return 0;
}

int member_urls_read(struct bytes message, uint32_t number, struct url_list *ret, char **ret_error)
{
    struct pb_reader r = pb_reader(message);
    struct url_list urls = {0};
    struct pb_field f;
    int e = 0;

    while (e == 0 && pb_next(&r, &f))
        if (f.number == number && f.type == PB_LENGTH)
            e = add_url(&urls, f.bytes, ret_error);
    if (r.bad) {
        e = -EBADMSG;
    } else if (e == 0 && urls.count == 0) {
        *ret_error = xstrdup("no valid URLs given");
        e = -EINVAL;
    }
    if (e == 0)
        *ret = urls;
    else
        url_list_fini(&urls);
    return e;
}

uint64_t member_addition_encode(struct buf *b, const struct url_list *urls, bool is_learner)
{
    CLEANUP(freep) char *joined = url_list_join(urls);
    struct timespec now;
    char moment[48];
    uint64_t id;

    /* To the nanosecond: an id is used up when its member is removed, and whoever adds one with the
     * same URLs at once gets another. */
    clock_gettime(CLOCK_REALTIME, &now);
    snprintf(moment, sizeof(moment), "%" PRId64 ".%09ld", (int64_t)now.tv_sec, now.tv_nsec);
    id = member_id_derive((const char *const *)urls->items, urls->count, "", moment);
    proto_conf_change_encode(
        b, &(struct proto_conf_change){
               .op = is_learner ? PROTO_CONF_ADD_LEARNER : PROTO_CONF_ADD_VOTER,
               .member = {.id = id, .is_learner = is_learner, .peer_urls = bytes_str(joined)}});
    return id;
}

bool member_change_needs_read_index(const struct backend *b)
{
    const struct proto_raft_status *raft = backend_status(b);

    return raft->leader_id == 0 || raft->leader_id != raft->member_id;
}

int member_change_check(const struct server_conf *conf, const struct server_request *request,
                        bool auth_enabled)
{
    if (server_conf_is_managed(conf) && !auth_enabled && !server_request_is_admin(request))
        return OUT_MEMBERS_MANAGED;
    return OUT_OK;
}
