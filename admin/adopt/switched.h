/* Tells a host on etcd's old data whether the others have switched without it, and how to follow. */
#ifndef CONCLAVE_ADMIN_ADOPT_SWITCHED_H
#define CONCLAVE_ADMIN_ADOPT_SWITCHED_H

#include <stdbool.h>

struct adoption;

/* With `may_count_on_us`, it waits for members that may be switching, which can take some seconds. */
bool adopt_have_others_switched(const struct adoption *a, bool may_count_on_us);
/* Fails if the others have gone back with the writes. After a wait, that can take some seconds to show. */
int adopt_check_others_discard(const struct adoption *a, bool has_waited);
const char *adopt_describe_switch(const struct adoption *a);
/* The command with its flags, which are needed again when the record is gone; free(). */
char *adopt_command_to_follow(const struct adoption *a);

#endif
