/* See etcd_release.h. */
#include "lib/bbolt/etcd_release.h"

#include "lib/bbolt/snapshot_file.h"

static bool find_cluster_version(const struct bbolt *db, struct bytes *ret)
{
    struct bbolt_bucket root = bbolt_root(db), bucket;

    return bbolt_bucket_find(&root, BYTES_LIT("cluster"), &bucket) == 0 &&
           bbolt_get(&bucket, BYTES_LIT("clusterVersion"), ret) == 0;
}

/* The cluster's version tells, unless that is still the initial 3.0. Only 3.5 and later store a term. */
bool etcd_db_is_3_5_or_later(const struct bbolt *db)
{
    struct bbolt_bucket root = bbolt_root(db), bucket;
    struct bytes value;

    if (find_cluster_version(db, &value) && !bytes_eq(value, BYTES_LIT("3.0.0")))
        return bytes_cmp(value, BYTES_LIT("3.5")) >= 0;
    return bbolt_bucket_find(&root, BYTES_LIT("meta"), &bucket) == 0 &&
           bbolt_get(&bucket, BYTES_LIT("term"), &value) == 0;
}

bool etcd_db_is_3_6_or_later(const struct bbolt *db)
{
    struct bytes value;

    return find_cluster_version(db, &value) && bytes_cmp(value, BYTES_LIT("3.6")) >= 0;
}
