/* Detects that an open file or directory is no longer the one that its path names. */
#ifndef CONCLAVE_UTIL_SAME_FILE_H
#define CONCLAVE_UTIL_SAME_FILE_H

#include <stdbool.h>

/* Whether `path` leads to nothing, or to another file than `fd`: it was removed, renamed, replaced
 * or mounted over. An error that proves neither, such as EACCES or ENOMEM, gives false. */
bool file_is_displaced(int fd, const char *path);
/* Whether both paths exist and lead to one file or directory. */
bool paths_are_same_file(const char *a, const char *b);

#endif
