/* See survey_run.h. */
#include "lib/survey/survey_run.h"

#include <jansson.h>
#include <math.h>
#include <openssl/crypto.h>
#include <stdlib.h>
#include <string.h>
#include "lib/survey/fetches.h"
#include "lib/util/cluster/hosts.h"
#include "lib/util/net/url.h"
#include "lib/util/xmalloc.h"

/* A refused certificate is blamed on the clocks if they differ by more. */
enum { CLOCK_OFFSET_S_MAX = 60 };
enum { NS_PER_MS = 1000000 };

enum page { PAGE_FIRST, PAGE_VIEW, PAGE_UNVERIFIED, PAGE_WITHOUT_FILES, PAGE_COUNT };

struct gathering {
    struct survey *survey;
    const struct survey_args *args;
    struct fetches fetches;
};

static void fetch(struct gathering *g, size_t index, enum page page)
{
    /* Any response of a trustd will do, so it is not asked for an operation. */
    static const char *const paths[] = {
        [PORT_CLIENT] = FACTS_PATH, [PORT_PEER] = "/members", [PORT_TRUST] = "/"};
    const struct source *s = g->survey->sources[index];
    struct request_args args = g->args->access[s->port];

    args.url = s->url;
    args.path = page == PAGE_VIEW ? "/conclave/view" : paths[s->port];
    if (page == PAGE_WITHOUT_FILES)
        args.tls = (struct tls_files){"", "", "", true};
    args.tls.skip_verify = args.tls.skip_verify || page == PAGE_UNVERIFIED;
    fetches_start(&g->fetches, index * PAGE_COUNT + page, &args);
}

static struct source *add(struct gathering *g, const char *url, enum member_port port)
{
    struct source *s =
        g->args->access[port].tls.cert != NULL ? survey_add_source(g->survey, url, port) : NULL;

    if (s != NULL)
        fetch(g, g->survey->source_count - 1, PAGE_FIRST);
    if (s != NULL && port == PORT_CLIENT)
        fetch(g, g->survey->source_count - 1, PAGE_VIEW);
    return s;
}

static void add_all(struct gathering *g, const struct texts *urls, enum member_port port)
{
    FOR_EACH(url, urls->items, urls->count)
        add(g, *url, port);
}

static void guess_client_url(struct gathering *g, struct listed *m)
{
    const char *text = g->args->client_url_model;
    CLEANUP(url_fini) struct url peer = {0}, model = {0};
    CLEANUP(freep) char *why = NULL, *url = NULL;

    if (text == NULL || m->client_urls.count > 0 || m->peer_urls.count == 0 ||
        url_parse(bytes_str(m->peer_urls.items[0]), &peer, &why) < 0 ||
        url_parse(bytes_of(text, strcspn(text, ",")), &model, &why) < 0)
        return;
    url = host_url(model.scheme, peer.host, strtoull(model.port, NULL, 10));
    texts_add(&g->survey->pool, &m->client_urls, url);
}

static void follow(struct gathering *g, const struct view *v)
{
    FOR_EACH(m, v->members, v->count) {
        guess_client_url(g, m);
        add_all(g, &m->client_urls, PORT_CLIENT);
        add_all(g, &m->peer_urls, PORT_PEER);
    }
}

static void take_first(struct gathering *g, size_t index, const struct reply *r,
                       const struct facts *page)
{
    struct source *s = g->survey->sources[index];

    s->contact = r->contact;
    if (r->contact.reach == REACH_UNTRIED) {
        fetch(g, index, PAGE_WITHOUT_FILES);
    } else if (s->port == PORT_CLIENT && r->contact.reach == REACH_REFUSES) {
        fetch(g, index, PAGE_UNVERIFIED);
    } else if (s->port == PORT_CLIENT && r->text != NULL) {
        source_read_metrics(&g->survey->pool, s, page);
    } else if (s->port == PORT_PEER && r->text != NULL) {
        s->peer = r->peer;
        s->history = (struct history){r->peer.cluster_id, r->peer.incarnation,
                                      r->peer.is_conclave && r->peer.cluster_id != 0};
        view_read_etcd_list(&g->survey->pool, &s->view, r->text);
        follow(g, &s->view);
    }
}

/* Anybody may have sent the page, so it only explains the refusal. */
static void take_unverified(struct gathering *g, struct source *s, const struct facts *page)
{
    struct source scratch = {0};

    source_read_metrics(&g->survey->pool, &scratch, page);
    s->unverified = scratch.page;
    if (s->contact.refusal == REFUSAL_EXPIRED &&
        fabs(facts_clock_offset_s(page)) > CLOCK_OFFSET_S_MAX &&
        (double)facts_certificate_expiry(page) > fact(page, M_TIME))
        s->contact.refusal = REFUSAL_CLOCK;
}

/* A slow lookup or a late start may leave the connection too little of the time. */
static bool has_asked(const struct gathering *g, const struct reply *r)
{
    return r->contact.reach > REACH_NONE ||
           (!r->contact.is_unsent && r->resolved_ns != 0 &&
            r->resolved_ns / NS_PER_MS + g->args->timeout_ms / 3 <= g->fetches.deadline_ms);
}

static void take(struct gathering *g, size_t index, enum page kind, const struct reply *r)
{
    const struct facts page = {r->text, r->asked_s, r->answered_s};
    struct source *s = g->survey->sources[index];

    if (kind == PAGE_FIRST || kind == PAGE_WITHOUT_FILES)
        s->is_asked = has_asked(g, r);
    if (kind == PAGE_FIRST) {
        take_first(g, index, r, &page);
    } else if (kind ==
               PAGE_WITHOUT_FILES) { /* This host's files are unusable, but is anybody there? */
        s->contact.is_unsent = r->contact.is_unsent;
        s->contact.reach = MIN(r->contact.reach, REACH_REFUSES);
        s->contact.refusal = s->contact.reach == REACH_REFUSES ? REFUSAL_CERTIFICATE : REFUSAL_NONE;
    } else if (r->text != NULL && kind == PAGE_UNVERIFIED) {
        take_unverified(g, s, &page);
    } else if (r->text != NULL) {
        source_read_view(&g->survey->pool, s, bytes_str(r->text));
        follow(g, &s->view);
    }
}

void survey_prepare_process(void)
{
    OPENSSL_init_crypto(OPENSSL_INIT_NO_ATEXIT, NULL);
    json_object_seed(0); /* before there are threads */
}

void survey_run(struct survey *s, const struct survey_args *args)
{
    struct gathering g = {.survey = s, .args = args};
    struct reply reply;
    size_t tag;

    fetches_init(&g.fetches, args->timeout_ms);
    g.fetches.grace_ms += args->grace_ms;
    add_all(&g, &args->client_urls, PORT_CLIENT);
    FOR_EACH(source, s->sources, s->source_count)
        (*source)->is_given = true;
    add_all(&g, &args->peer_urls, PORT_PEER);
    for (size_t i = 0; i < args->trust_urls.count; i++) {
        struct source *source = add(&g, args->trust_urls.items[i], PORT_TRUST);

        if (source != NULL)
            source->host = args->trust_hosts.items[i];
    }
    follow(&g, &args->members);
    while (fetches_next(&g.fetches, &tag, &reply)) {
        take(&g, tag / PAGE_COUNT, (enum page)(tag % PAGE_COUNT), &reply);
        reply_fini(&reply);
    }
    fetches_fini(&g.fetches);
    survey_conclude(s, &args->members);
}
