/* See quorum.h. */
#include "admin/membership/quorum.h"

#include <stdlib.h>
#include "admin/cli/output.h"
#include "admin/cluster/cluster.h"
#include "admin/status/status_survey.h"
#include "lib/util/json_fields.h"
#include "lib/util/buf.h"
#include "lib/util/xmalloc.h"

enum { SURVEY_MS = 3000 };

static bool has_quorum(const json_t *view, const char *without_id)
{
    struct cluster_voters voters = cluster_count_voters(view, without_id);

    return 2 * voters.connected > voters.count;
}

static void correct_view(const struct managed *m, json_t *view)
{
    CLEANUP(host_survey_fini) struct host_survey s = {0};
    json_t *member;
    size_t i;

    host_survey_members(&s, &m->settings, m->is_enrolled ? m->trust_dir : "", SURVEY_MS);
    if (!s.cluster.has_quorum)
        return;
    json_array_foreach(json_object_get(view, "members"), i, member) {
        FOR_EACH(seen, s.cluster.members, s.cluster.member_count)
            if (seen->id == strtoull(field_text(member, "id"), NULL, 16))
                json_object_set_new(member, "connected", json_boolean(seen->is_available));
    }
}

static char *list_missing(const json_t *view)
{
    const json_t *members = json_object_get(view, "members");
    struct buf missing = BUF_INIT;

    for (size_t i = 0; i < json_array_size(members); i++) {
        const json_t *m = json_array_get(members, i);

        if (!field_flag(m, "connected") && !field_flag(m, "learner"))
            buf_appendf(&missing, "%s%s", missing.len > 0 ? ", " : "", cluster_name_of(m));
    }
    buf_append_u8(&missing, '\0');
    return (char *)missing.data;
}

int quorum_check_removal(const struct managed *m, json_t *view, const json_t *member)
{
    const char *id = field_text(member, "id");
    CLEANUP(freep) char *missing = NULL;

    if (cluster_count_voters(view, id).count == 0)
        return admin_fail("%s is the only voting member, so the cluster cannot continue without it",
                          cluster_name_of(member));
    if (!has_quorum(view, "") || !has_quorum(view, id))
        correct_view(m, view);
    missing = list_missing(view);
    if (!has_quorum(view, ""))
        return admin_fail(
            "the cluster has no quorum (unreachable: %s). For the cause, run `conclave doctor`",
            missing);
    if (!has_quorum(view, id))
        return admin_fail(
            "without %s the cluster would lose its quorum (unreachable: %s); start or "
            "remove those members first",
            cluster_name_of(member), missing);
    return 0;
}

bool quorum_excludes_self(const json_t *view)
{
    return !field_flag(cluster_find(view, "id", field_text(view, "id")), "connected");
}
