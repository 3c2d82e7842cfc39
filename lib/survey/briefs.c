/* See briefs.h. Each member becomes a source at its peer URL, which no other member shares. */
#include "lib/survey/briefs.h"

#include <stdio.h>
#include "lib/survey/report.h"
#include "lib/survey/survey_json.h"
#include "lib/survey/verdict.h"

/* The member list of the member that has asked, if possible. */
static struct view list_members(struct arena *pool, const struct briefs *briefs)
{
    struct source s = {0};

    for (int pass = 0; pass < 2; pass++)
        FOR_EACH(b, briefs->list, briefs->count)
            if (s.view.count == 0 && (b->id == briefs->own_id) == (pass == 0))
                source_read_view(pool, &s, b->view);
    return (struct view){.members = s.view.members, .count = s.view.count};
}

static void add_source(struct survey *survey, const struct briefs *briefs, const struct brief *b,
                       const struct listed *listed)
{
    struct source *s = listed->peer_urls.count > 0
                           ? survey_add_source(survey, listed->peer_urls.items[0], PORT_CLIENT)
                           : NULL;
    const char *page = b->metrics.len > 0 ? pool_printf(&survey->pool, "%.*s", (int)b->metrics.len,
                                                        (const char *)b->metrics.data)
                                          : "";

    if (s == NULL)
        return;
    s->is_relayed = true;
    source_read_view(&survey->pool, s, b->view);
    if (b->absence == NULL)
        source_read_metrics(&survey->pool, s,
                            &(struct facts){page, briefs->asked_s, briefs->answered_s});
    s->contact = (struct contact){.reach = s->id != 0 ? REACH_RESPONDS : REACH_NONE};
    if (s->id == 0)
        snprintf(s->contact.why, sizeof(s->contact.why), "%s",
                 b->absence != NULL ? b->absence : "its raftd does not respond");
}

json_t *briefs_conclude(const struct briefs *briefs)
{
    CLEANUP(survey_fini) struct survey s = {0};
    const struct view list = list_members(&s.pool, briefs);
    struct checkup d = {.survey = &s,
                        .sync_s_max = CHECKUP_SYNC_MS_MAX / 1e3,
                        .backup_age_s_max = CHECKUP_BACKUP_AGE_H_MAX * 3600.0};
    json_t *result;

    if (list.count == 0)
        return NULL;
    for (int pass = 0; pass < 2; pass++) /* The first source decides which cluster is meant. */
        FOR_EACH(listed, list.members, list.count)
            FOR_EACH(b, briefs->list, briefs->count)
                if (b->id == listed->id && (b->id == briefs->own_id) == (pass == 0))
                    add_source(&s, briefs, b, listed);
    survey_conclude(&s, &list);
    problems_of_cluster(&s, "it sends no report");
    problems_of_certificates(&s);
    d.members = s.members;
    d.member_count = s.member_count;
    checkup_run(&d, checks_of_cluster);
    checkup_run(&d, checks_of_members);
    result = survey_json(&s);
    json_object_set_new(result, "findings", report_list_findings(&d));
    return result;
}
