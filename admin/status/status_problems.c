/* See status_problems.h. */
#include "admin/status/status_problems.h"

#include "admin/adopt/record.h"
#include "admin/adopt/return.h"
#include "lib/trust/fields.h"
#include "lib/util/buf.h"
#include "lib/util/url.h"
#include "lib/util/xmalloc.h"

enum { NAMES_SHOWN = 4 };

static const json_t *find_url(const json_t *list, const char *url)
{
    for (size_t i = 0; i < json_array_size(list) && url != NULL; i++)
        if (field_is(json_array_get(list, i), "url", url))
            return json_array_get(list, i);
    return NULL;
}

char *status_proxy_problem(const struct host_survey *s)
{
    const json_t *failure = find_url(json_object_get(s->result, "other_failures"), s->proxy_url);
    const json_t *proxy = find_url(json_object_get(s->result, "proxies"), s->proxy_url);

    if (field_flag(failure, "unreachable"))
        return xasprintf("this host's proxy does not respond: %s", field_text(failure, "error"));
    if (proxy != NULL && field_number(proxy, "members_available") == 0 &&
        field_flag(s->result, "quorum"))
        return xstrdup("this host's proxy can use no member");
    return NULL;
}

char *status_host_of(const char *url_text)
{
    CLEANUP(url_fini) struct url url = {0};
    CLEANUP(freep) char *why = NULL;

    if (url_text == NULL || url_parse(bytes_str(url_text), &url, &why) < 0)
        return xstrdup(url_text != NULL ? url_text : "-");
    return xstrdup(url.host);
}

static bool has_host(const json_t *urls, const char *address)
{
    for (size_t i = 0; i < json_array_size(urls); i++) {
        CLEANUP(freep) char *host = status_host_of(json_string_value(json_array_get(urls, i)));

        if (strcasecmp(host, address) == 0)
            return true;
    }
    return false;
}

bool status_is_member(const json_t *result, const json_t *host)
{
    const json_t *members = json_object_get(result, "members");

    for (size_t i = 0; i < json_array_size(members); i++) {
        const json_t *m = json_array_get(members, i);

        if (field_is(m, "name", field_text(host, "name")) ||
            has_host(json_object_get(m, "peer_urls"), field_text(host, "address")))
            return true;
    }
    return false;
}

bool status_is_absent_standby(const json_t *result, const json_t *host)
{
    return field_is(host, "role", "standby") && !status_is_member(result, host) &&
           !has_host(json_object_get(result, "standbys"), field_text(host, "address"));
}

char *status_rotation(const json_t *result)
{
    const json_t *authority = json_object_get(result, "authority");
    const json_t *behind = json_object_get(authority, "behind");
    struct buf text = BUF_INIT;

    if (!field_flag(authority, "rotating"))
        return NULL;
    buf_appendf(&text, "the CA is being rotated, and the old one is still trusted");
    for (size_t i = 0; i < MIN(json_array_size(behind), (size_t)NAMES_SHOWN); i++)
        buf_appendf(&text, "%s%s %s", i == 0 ? "; it waits for " : ", ",
                    field_text(json_array_get(behind, i), "role"),
                    field_text(json_array_get(behind, i), "name"));
    buf_appendf(&text, "%s", json_array_size(behind) > NAMES_SHOWN ? " and others" : "");
    buf_append_u8(&text, '\0');
    return (char *)text.data;
}

static void judge_survey(struct problems *p, const struct host_survey *s)
{
    char *proxy = status_proxy_problem(s);
    char *outage = return_describe_outage(host_socket_path(&s->settings));
    CLEANUP(adoption_fini) struct adoption adoption = {0};

    if (outage != NULL)
        problems_add(p, STATUS_FAILED, outage);
    else if (adoption_peek(&adoption) && adoption.keeping != NULL)
        problems_add(p, STATUS_DEGRADED, xstrdup(adoption_next_command(&adoption)));
    problems_of_cluster(p, s->result, "its client URL cannot be reached");
    if (proxy != NULL)
        problems_add(p, STATUS_DEGRADED, proxy);
    if (*field_text(s->result, "trust_error") != '\0')
        problems_add(p, STATUS_DEGRADED,
                     xasprintf("the other hosts' certificates are unknown: %s",
                               field_text(s->result, "trust_error")));
    problems_of_certificates(p, s->result);
}

enum status_verdict status_judge(const struct host_survey *s)
{
    const json_t *failure = json_object_get(s->result, "host_failure");
    struct problems p = {.texts = json_array()};

    /* A host that cannot talk to the cluster would blame the members. */
    if (failure != NULL)
        problems_add(
            &p, STATUS_FAILED,
            xasprintf("%s. %s", field_text(failure, "text"), field_text(failure, "advice")));
    else
        judge_survey(&p, s);
    problems_conclude(&p, s->result);
    return p.verdict;
}
