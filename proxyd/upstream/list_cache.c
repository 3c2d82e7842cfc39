/* See list_cache.h. */
#include "proxyd/upstream/list_cache.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "lib/datadir/names.h"
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "proxyd/proxyd.h"
#include "proxyd/upstream/pin.h"

/* It outlives the cache if need be. The worker owns data_dir, text and result. */
struct list_writer {
    struct list_cache *cache; /* NULL: it has ended */
    struct loop *loop;
    char *data_dir, *text;
    char *next_text; /* NULL: nothing follows */
    int result;
};

static bool has_endpoints(const struct list_cache *c)
{
    return *c->conf->endpoints != '\0';
}

static bool remembers(const struct list_cache *c, const char *what)
{
    return c->conf->remember != NULL && strcmp(c->conf->remember, what) == 0;
}

/* initial-cluster is empty when discovery is skipped. When only the data directory makes this a proxy,
 * it has its default, which names this host alone. */
static bool names_no_cluster(const struct list_cache *c, const struct cluster_origin *saved)
{
    const char *token = c->conf->initial_cluster_token;
    CLEANUP(url_list_fini) struct url_list own = {0};

    url_list_split(bytes_str(c->conf->peer_urls), &own);
    url_list_add(&own, BYTES_LIT("http://localhost:2380"));
    return !has_endpoints(c) && cluster_list_overlap(&c->configured, &own) == c->configured.count &&
           (c->configured.count == 0 || saved->token == NULL || strcmp(token, saved->token) == 0 ||
            strcmp(token, "etcd-cluster") == 0);
}

static bool is_unchanged(const struct list_cache *c, const struct cluster_origin *saved)
{
    return saved->urls != NULL && saved->token != NULL &&
           strcmp(saved->urls, c->origin.urls) == 0 && strcmp(saved->token, c->origin.token) == 0;
}

static void forget_list(struct list_cache *c)
{
    cluster_list_fini(&c->list);
    c->list = (struct cluster_list){0};
}

static void choose(struct list_cache *c, const struct cluster_origin *saved)
{
    const char *dir = c->conf->data_dir;

    if (is_unchanged(c, saved) || (names_no_cluster(c, saved) && c->list.peers.count != 0)) {
        log_info("using the cached member list in %s/" DATA_PROXY_CLUSTER, dir);
        if (saved->urls != NULL && saved->token != NULL) {
            cluster_origin_fini(&c->origin);
            c->origin = (struct cluster_origin){xstrdup(saved->urls), xstrdup(saved->token)};
        }
    } else if (!has_endpoints(c) && (saved->urls == NULL || c->conf->standby)) {
        /* Whether the operator changed the list is not known: the supervisor also sets a standby's. */
        log_info("asking the members of initial-cluster and of %s/" DATA_PROXY_CLUSTER "; those of "
                 "initial-cluster are preferred",
                 dir);
        c->list.cluster_id = 0;
        c->list.incarnation = (struct incarnation){0};
        cluster_list_add_all(&c->list.peers, &c->configured);
    } else {
        log_info(
            "the configured cluster has changed since the last start; ignoring %s/" DATA_PROXY_CLUSTER,
            dir);
        forget_list(c);
    }
}

void list_cache_init(struct list_cache *c, struct loop *loop, const struct proxyd_conf *conf)
{
    CLEANUP(cluster_origin_fini) struct cluster_origin saved = {0};
    int r;

    *c = (struct list_cache){.conf = conf, .loop = loop};
    if (has_endpoints(c))
        url_list_split(bytes_str(conf->endpoints), &c->configured);
    else
        cluster_list_from_setting(conf->initial_cluster, &c->configured);
    c->origin = (struct cluster_origin){url_list_join(&c->configured),
                                        xstrdup(conf->initial_cluster_token)};
    r = remembers(c, "nothing") ? -ENOENT : cluster_list_load(conf->data_dir, &c->list, &saved);
    if (r == 0)
        choose(c, &saved);
    else if (r != -ENOENT)
        log_warn("%s/" DATA_PROXY_CLUSTER " cannot be read; using the configured members",
                 conf->data_dir);
    if (remembers(c, "members")) {
        c->list.cluster_id = c->list.left_incarnation = 0;
        marks_add(&c->list.left_marks, &c->list.incarnation.marks);
        c->list.incarnation = (struct incarnation){0};
    }
    if (conf->sync_ns == 0)
        url_list_fini(&c->list.clients);
    if (has_endpoints(c))
        cluster_list_add_all(&c->list.clients, &c->configured);
    else if (c->list.peers.count == 0)
        cluster_list_add_all(&c->list.peers, &c->configured);
}

void list_cache_fini(struct list_cache *c)
{
    if (c->writer != NULL)
        c->writer->cache = NULL;
    url_list_fini(&c->configured);
    cluster_origin_fini(&c->origin);
    cluster_list_fini(&c->list);
}

static void log_failure(const char *data_dir, int r)
{
    if (r < 0)
        log_error("cannot save the member list in %s/" DATA_PROXY ": %s", data_dir, strerror(-r));
}

static void write_text(void *arg)
{
    struct list_writer *w = arg;

    w->result = cluster_list_save(w->data_dir, w->text);
}

static void write_next(void *arg)
{
    struct list_writer *w = arg;

    log_failure(w->data_dir, w->result);
    free(w->text);
    w->text = TAKE(w->next_text);
    if (w->text != NULL) {
        loop_submit(w->loop, &(struct loop_job){.run = write_text, .done = write_next, .arg = w});
        return;
    }
    if (w->cache != NULL)
        w->cache->writer = NULL;
    free(w->data_dir);
    free(w);
}

/* Clients do not wait for the disk when the members change. A new pin is written before that cluster
 * is served, unless an earlier write is under way: the disk may then hang. */
static void save(struct list_cache *c, bool has_new_pin)
{
    CLEANUP(freep) char *text = NULL;

    if (remembers(c, "nothing"))
        return;
    text = cluster_list_format(&c->list, &c->origin);
    if (text == NULL) {
        log_failure(c->conf->data_dir, -ENOMEM);
    } else if (c->writer != NULL) {
        free(c->writer->next_text);
        c->writer->next_text = TAKE(text);
    } else if (has_new_pin) {
        log_failure(c->conf->data_dir, cluster_list_save(c->conf->data_dir, text));
    } else {
        c->writer = xmalloc(sizeof(*c->writer));
        *c->writer = (struct list_writer){.cache = c,
                                          .loop = c->loop,
                                          .data_dir = xstrdup(c->conf->data_dir),
                                          .next_text = TAKE(text)};
        write_next(c->writer);
    }
}

static bool replace(struct url_list *urls, const struct url_list *by)
{
    if (by == NULL || url_list_eq(urls, by))
        return false;
    url_list_fini(urls);
    cluster_list_add_all(urls, by);
    return true;
}

void list_cache_update(struct list_cache *c, uint64_t cluster_id, const struct url_list *peers,
                       const struct url_list *clients)
{
    bool has_new_pin = cluster_id != c->list.cluster_id;
    bool differs = replace(&c->list.peers, peers);

    differs = replace(&c->list.clients, clients) || differs;
    if (!differs && !has_new_pin && c->is_saved)
        return;
    if (has_new_pin)
        c->list.incarnation = (struct incarnation){0};
    c->list.cluster_id = cluster_id;
    save(c, has_new_pin);
    c->is_saved = true; /* after a failure too, or every poll would log it */
}

void list_cache_set_incarnation(struct list_cache *c, const struct pin *pin)
{
    c->list.incarnation = pin->incarnation;
    c->list.left_incarnation = pin->left;
    c->list.left_marks = pin->left_marks;
    save(c, true);
    c->is_saved = true;
}
