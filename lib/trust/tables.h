/* The registry as untyped JSON tables of records. records.h builds the typed views on these functions. */
#ifndef CONCLAVE_TRUST_TABLES_H
#define CONCLAVE_TRUST_TABLES_H

#include <jansson.h>
#include <stdint.h>
#include "lib/trust/pki.h"

#define TABLE_SETTINGS "settings"

/* All borrowed, and NULL if missing. */
json_t *registry_table(const json_t *registry, const char *table);
json_t *registry_get(const json_t *registry, const char *table, const char *id);
json_t *registry_setting(const json_t *registry, const char *name);

/* Takes `record`, and gives it a version above that of the one it replaces. */
void registry_put(json_t *registry, const char *table, const char *id, json_t *record, int64_t now);
void registry_set(json_t *registry, const char *name, json_t *value, int64_t now);

/* A new registry that has only a copy of one table, or of one record of it. */
json_t *registry_copy_table(const json_t *registry, const char *table);
json_t *registry_copy_record(const json_t *registry, const char *table, const char *id);

/* Of two records the one with the higher version stays, with the flags of both. */
void registry_merge(json_t *registry, json_t *other);
void registry_digest(const json_t *registry, char ret[PKI_ID_BYTES]);

#endif
