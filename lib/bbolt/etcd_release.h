/* What a database shows of the etcd that wrote it. */
#ifndef CONCLAVE_BBOLT_ETCD_RELEASE_H
#define CONCLAVE_BBOLT_ETCD_RELEASE_H

#include <stdbool.h>

struct bbolt;

bool etcd_db_is_3_5_or_later(const struct bbolt *db);
/* False until all members of its cluster have been upgraded. */
bool etcd_db_is_3_6_or_later(const struct bbolt *db);

#endif
