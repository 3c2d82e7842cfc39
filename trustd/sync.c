/*
 * Keeps the registry on disk and exchanges it with the other keepers, whose keys are pinned.
 *
 * A revocation is acknowledged once a majority has it, and a join is decided only after a majority
 * was heard. Two majorities overlap, so a revoked token admits nobody.
 */
#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include "lib/log/log.h"
#include "lib/loop/loop.h"
#include "lib/trust/call.h"
#include "lib/trust/files.h"
#include "lib/util/xmalloc.h"
#include "trustd/trustd.h"

enum { PULL_MS = 2000, PUSH_MS = 4000, FRESH_MS = 15000, CLOCK_TOLERANCE_S = 60 };

struct visit {
    pthread_t thread;
    bool is_started, counts;
    char id[PKI_ID_BYTES], name[TRUST_NAME_BYTES], address[TRUST_ADDRESS_BYTES];
    struct trust_peer peer;
    long timeout_ms;
    json_t *request, *response;
    struct trust_error error;
};

static int write_registry(struct trustd *t, struct trust_error *e)
{
    CLEANUP(closep) int lock = trust_dir_lock(t->dir, e);
    CLEANUP(freep) char *key = trust_file_read(t->dir, TRUST_KEY_FILE, NULL);
    json_auto_t *received = NULL;

    if (lock < 0)
        return -1;
    if (key == NULL || strcmp(key, t->key) != 0 || !trust_file_exists(t->dir, TRUST_REGISTRY_FILE))
        return trust_fail(e, TRUST_UNREACHABLE, "%s no longer has the CA", t->self.name);
    received = trust_file_read_json(t->dir, TRUST_RECEIVED_FILE, NULL);
    registry_merge(t->registry, received);
    registry_prune(t->registry, time(NULL));
    if (trust_file_write_json(t->dir, TRUST_REGISTRY_FILE, t->registry, e) < 0)
        return -1;
    return trust_file_remove(t->dir, TRUST_RECEIVED_FILE, e);
}

/* An authority is durable before a certificate of it is. */
int sync_save(struct trustd *t, struct trust_error *e)
{
    return write_registry(t, e) < 0 ? -1 : certificates_renew_own(t, e);
}

bool sync_is_fresh(const struct trustd *t)
{
    return t->majority_at_ms != 0 && loop_clock_ns() / 1000000 < t->majority_at_ms + FRESH_MS;
}

static void merge(struct trustd *t, const json_t *message)
{
    registry_merge(t->registry, json_object_get(message, "registry"));
    registry_prune(t->registry, time(NULL));
}

int op_sync(struct trustd *t, struct request *r)
{
    char digest[PKI_ID_BYTES];

    if (json_object_get(r->in, "registry") != NULL) {
        merge(t, r->in);
        if (sync_save(t, &r->error) < 0)
            return -1;
    }
    json_object_set_new(r->out, "now", json_integer(time(NULL)));
    registry_digest(t->registry, digest);
    if (!field_is(r->in, "digest", digest) &&
        registry_is_keeper(registry_get(t->registry, "hosts", r->caller)))
        json_object_set_new(r->out, "registry", json_deep_copy(t->registry));
    return 0;
}

static void *visit_run(void *arg)
{
    struct visit *v = arg;

    trust_call(&v->peer, "sync", v->request, v->timeout_ms, &v->response, &v->error);
    return NULL;
}

static size_t plan_visits(const struct trustd *t, bool push, struct visit *visits)
{
    char digest[PKI_ID_BYTES];
    size_t count = 0;
    const char *id;
    json_t *host;

    registry_digest(t->registry, digest);
    json_object_foreach(registry_table(t->registry, "hosts"), id, host) {
        struct visit *v = &visits[count];

        if (!registry_is_keeper(host) || strcmp(id, t->self.key_id) == 0)
            continue;
        count++;
        v->counts = cluster_counts(t, host);
        snprintf(v->id, sizeof(v->id), "%s", id);
        snprintf(v->name, sizeof(v->name), "%s", field_text(host, "name"));
        snprintf(v->address, sizeof(v->address), "%s", field_text(host, "address"));
        v->peer = (struct trust_peer){
            .address = v->address, .port = t->self.trust_port, .own_key = t->key, .key_id = v->id};
        v->timeout_ms = push ? PUSH_MS : PULL_MS;
        v->request = json_pack("{ss so*}", "digest", digest, "registry",
                               push ? json_deep_copy(t->registry) : NULL);
    }
    return count;
}

static void visit_all(struct trustd *t, struct visit *visits, size_t count)
{
    pthread_mutex_unlock(&t->lock);
    for (size_t i = 0; i < count; i++)
        visits[i].is_started = pthread_create(&visits[i].thread, NULL, visit_run, &visits[i]) == 0;
    for (size_t i = 0; i < count; i++) {
        if (visits[i].is_started)
            pthread_join(visits[i].thread, NULL);
        else
            visit_run(&visits[i]);
    }
    pthread_mutex_lock(&t->lock);
}

/* Just after a promotion, another keeper may still have this host as dismissed. */
static bool votes(struct trustd *t)
{
    return t->has_member &&
           cluster_member_of(t, registry_get(t->registry, "hosts", t->self.key_id)) != NULL;
}

static void give_up_authority(struct trustd *t, const char *informant)
{
    struct trust_error e;
    int lock = trust_dir_lock(t->dir, &e);

    log_info("%s says that this host is no longer a member; deleting the CA key", informant);
    if (lock < 0 || trust_file_remove(t->dir, TRUST_REGISTRY_FILE, &e) < 0)
        log_error("%s", e.text);
    closep(&lock);
    upkeep_follow_identity(t);
}

/* A keeper that was removed while the request was under way is no longer believed. */
static void take_response(struct trustd *t, const struct visit *v)
{
    if (!registry_is_keeper(registry_get(t->registry, "hosts", v->id)))
        return;
    if (v->error.code == TRUST_OK)
        merge(t, v->response);
    if (v->error.code == TRUST_DENIED && field_flag(v->response, "dismissed") && !votes(t))
        give_up_authority(t, v->name);
    if (v->error.code == TRUST_REMOVED) {
        log_error("%s says: %s; deleting the CA key", v->name, v->error.text);
        trust_note_outcome(t->dir, t->key, &v->error, v->response);
        upkeep_follow_identity(t);
    }
}

void sync_exchange(struct trustd *t, bool push, struct sync_result *ret)
{
    CLEANUP(freep)
    struct visit *visits =
        xcalloc(json_object_size(registry_table(t->registry, "hosts")), sizeof(*visits));
    size_t count = plan_visits(t, push, visits);
    size_t voters = cluster_counts(t, registry_get(t->registry, "hosts", t->self.key_id));
    size_t heard = voters;

    *ret = (struct sync_result){.clocks_agree = true, .is_first = voters > 0};
    visit_all(t, visits, count);
    for (size_t i = 0; i < count; i++) {
        struct visit *v = &visits[i];
        size_t used = strlen(ret->unreached);

        take_response(t, v);
        voters += v->counts;
        if (v->error.code == TRUST_OK) {
            heard += v->counts;
            ret->is_first &= !v->counts || strcmp(t->self.key_id, v->id) < 0;
            ret->clocks_agree &=
                field_number(v->response, "now") > time(NULL) - CLOCK_TOLERANCE_S &&
                field_number(v->response, "now") < time(NULL) + CLOCK_TOLERANCE_S;
        } else if (v->counts) {
            snprintf(ret->unreached + used, sizeof(ret->unreached) - used, "%s%s",
                     used > 0 ? ", " : "", v->name);
        }
        json_decref(v->request);
        json_decref(v->response);
    }
    ret->has_majority = 2 * heard > voters;
    t->has_synced = true;
    t->majority_at_ms = ret->has_majority ? loop_clock_ns() / 1000000 : 0;
}

int sync_before(struct trustd *t, struct trust_error *e)
{
    struct sync_result result;

    sync_exchange(t, false, &result);
    if (result.has_majority)
        return 0;
    return trust_fail(e, TRUST_BUSY,
                      "this needs a majority of the members, and %s cannot reach port %u of %s",
                      t->self.name, t->self.trust_port, result.unreached);
}

int sync_after(struct trustd *t, struct request *r)
{
    struct sync_result result;
    json_t *unreached = json_array();
    char *rest = result.unreached;

    json_object_set_new(r->out, "unreached", unreached);
    if (sync_save(t, &r->error) < 0)
        return -1;
    sync_exchange(t, true, &result);
    if (!result.has_majority)
        return trust_fail(
            &r->error, TRUST_BUSY,
            "%s has recorded the change, but it is not in force until a majority of the members has it; port %u of %s does not respond",
            t->self.name, t->self.trust_port, result.unreached);
    for (const char *name; (name = strsep(&rest, ", ")) != NULL;)
        if (*name != '\0')
            json_array_append_new(unreached, json_string(name));
    return 0;
}
