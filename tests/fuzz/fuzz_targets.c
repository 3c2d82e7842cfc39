/* The list of targets, and what little they share. */
#include <signal.h>
#include <stdlib.h>
#include <string.h>

#include "lib/log/log.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "tests/fuzz/fuzz.h"

extern const struct fuzz_target fuzz_adoption, fuzz_archive, fuzz_arguments, fuzz_bucket,
    fuzz_calls, fuzz_certificates, fuzz_claims, fuzz_database, fuzz_discovery, fuzz_documents,
    fuzz_entries, fuzz_form, fuzz_grpc, fuzz_h1, fuzz_h2, fuzz_host, fuzz_json, fuzz_jwt, fuzz_keys,
    fuzz_leveldb, fuzz_membership, fuzz_messages, fuzz_peer, fuzz_pem, fuzz_records, fuzz_reports,
    fuzz_requests, fuzz_settings, fuzz_state, fuzz_takeover, fuzz_times, fuzz_trust, fuzz_urls,
    fuzz_wal, fuzz_websocket;

const struct fuzz_target *const fuzz_targets[] = {
    &fuzz_adoption,     &fuzz_archive,  &fuzz_arguments, &fuzz_bucket,    &fuzz_calls,
    &fuzz_certificates, &fuzz_claims,   &fuzz_database,  &fuzz_discovery, &fuzz_documents,
    &fuzz_entries,      &fuzz_form,     &fuzz_grpc,      &fuzz_h1,        &fuzz_h2,
    &fuzz_host,         &fuzz_json,     &fuzz_jwt,       &fuzz_keys,      &fuzz_leveldb,
    &fuzz_membership,   &fuzz_messages, &fuzz_peer,      &fuzz_pem,       &fuzz_records,
    &fuzz_reports,      &fuzz_requests, &fuzz_settings,  &fuzz_state,     &fuzz_takeover,
    &fuzz_times,        &fuzz_trust,    &fuzz_urls,      &fuzz_wal,       &fuzz_websocket};
const size_t fuzz_target_count = ARRAY_LEN(fuzz_targets);

const struct fuzz_target *fuzz_find(const char *name)
{
    for (size_t i = 0; i < fuzz_target_count; i++)
        if (strcmp(fuzz_targets[i]->name, name) == 0)
            return fuzz_targets[i];
    return NULL;
}

void fuzz_prepare(void)
{
    log_set_level(LOG_LEVEL_PANIC);
    signal(SIGPIPE, SIG_IGN);
}

void fuzz_add(struct fuzz_corpus *c, struct bytes input)
{
    c->inputs = xreallocarray(c->inputs, c->count + 1, sizeof(*c->inputs));
    c->inputs[c->count] = BUF_INIT;
    buf_append_bytes(&c->inputs[c->count++], input);
}

void fuzz_add_kind(struct fuzz_corpus *c, uint8_t kind, struct bytes rest)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;

    buf_append_u8(&b, kind);
    buf_append_bytes(&b, rest);
    fuzz_add(c, buf_bytes(&b));
}

void fuzz_corpus_fini(struct fuzz_corpus *c)
{
    for (size_t i = 0; i < c->count; i++)
        buf_fini(&c->inputs[i]);
    free(c->inputs);
    *c = (struct fuzz_corpus){0};
}

static volatile uint8_t sink;

void fuzz_touch(struct bytes v)
{
    for (size_t i = 0; i < v.len; i++)
        sink ^= v.data[i];
}
