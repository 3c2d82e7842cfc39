/*
 * The data of an adoption. etcd's files are only read. They are copied to `adopting` in the new
 * directories, converted there, and then renamed into place. Nothing but `adopting` is ever deleted.
 */
#ifndef CONCLAVE_ADMIN_ADOPT_DATA_H
#define CONCLAVE_ADMIN_ADOPT_DATA_H

#include <stdbool.h>

struct adoption;

/* Checks the old and new directories and the free space, and sets a->is_converted. Unless
 * `is_dir_chosen`, the data may not move to another file system. */
int adopt_data_check(struct adoption *a, bool is_dir_chosen);
/* Checks the space that the switch needs besides a finished copy. */
int adopt_data_check_room(const struct adoption *a);
bool adopt_data_has_original(const struct adoption *a);

/* `adopting` in a directory; free(). */
char *adopt_data_staging(const char *dir);
/* Before and after a follower fills that. What an earlier one has left stays. */
int adopt_data_begin_live(const struct adoption *a);
int adopt_data_end_live(const struct adoption *a);
/* Makes the new owner of the installed files durable, which adopt_data_end_live has no time for. */
int adopt_data_sync(const struct adoption *a);

/* etcd has to be stopped. Each of these can be repeated after a crash. */
int adopt_data_copy(const struct adoption *a);
int adopt_data_install(const struct adoption *a);
void adopt_data_discard_copy(const struct adoption *a);

/* Whether Conclave has ever been started on the copy. */
bool adopt_data_was_used(const struct adoption *a);
/* Moves Conclave's files into a new subdirectory of their directory, and names it. */
int adopt_data_set_aside(const struct adoption *a);
/* The same for a copy that was not installed, and may be incomplete. */
int adopt_data_set_copy_aside(const struct adoption *a);

#endif
