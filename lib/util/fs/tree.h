/* Directories as a whole: made, synced and removed. */
#ifndef CONCLAVE_UTIL_TREE_H
#define CONCLAVE_UTIL_TREE_H

#include <sys/types.h>

void tree_remove(const char *path); /* with all that is in it; fine when there is none */
/* Returns `path`, or if that exists the first of `path`.2, `path`.3 and so on that does not. free() it. */
char *tree_unused_path(const char *path);
/* The names in a directory are durable then. 0 or negative errno. */
int tree_sync(const char *path);
/* Everything above the last slash. 0 or negative errno. */
int tree_make_parents(char *path, mode_t mode);

#endif
