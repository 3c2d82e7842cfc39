/* The data that commands and repairs have set aside on this host, and whether it may be deleted. */
#ifndef CONCLAVE_ADMIN_OLD_DATA_H
#define CONCLAVE_ADMIN_OLD_DATA_H

#include <sys/stat.h>
#include "admin/host/member_data.h"

struct old_item {
    const char *path, *description;
    const char *in_use; /* Why it must stay for now, or NULL. */
    bool may_be_only_copy;
    int64_t bytes;
    struct stat st;
};

struct old_data {
    struct old_item *items;
    size_t count;
};

/* Both report a failure, and write nothing, so they work on a full disk. */
int old_data_find(struct arena *pool, const struct member_dirs *dirs, struct old_data *ret);
int old_data_delete(const struct old_item *item);

#endif
