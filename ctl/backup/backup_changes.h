/* The changes of a range in what --from names, between --since and --to, oldest first. */
#ifndef CONCLAVE_CTL_BACKUP_CHANGES_H
#define CONCLAVE_CTL_BACKUP_CHANGES_H

#include "ctl/requests/key_range.h"
#include "lib/offsite/change_stream.h"

/* False: stop. With CHANGE_BEGINS, `kv` is NULL. */
typedef bool (*change_visitor)(void *user, const struct change_frame *frame,
                               const struct key_value *kv);

/* After an error, which it prints, it returns false or ends the program. */
bool backup_changes_read(const struct ctl_args *a, struct key_range range, change_visitor visit,
                         void *user);

#endif
