/* Matches the URLs in this host's file with the members. `texts` are URLs, each perhaps behind "NAME=". */
#ifndef CONCLAVE_ADMIN_STATUS_LISTED_H
#define CONCLAVE_ADMIN_STATUS_LISTED_H

#include "admin/status/status_survey.h"
#include "lib/util/net/url.h"

bool status_shares_url(const struct url_list *texts, const struct texts *urls);
/* NULL if no member has one of these peer URLs. */
const struct survey_member *status_member_at(const struct survey *s, const struct url_list *texts);
/* With auto-membership and a quorum, the names in initial-cluster that have yet to become members. */
struct texts status_find_unjoined(struct arena *pool, const struct host_survey *s);

#endif
