/* A private directory on a real disk, for decrypted data. It is removed however the command ends. */
#ifndef CONCLAVE_UTIL_SCRATCH_DIR_H
#define CONCLAVE_UTIL_SCRATCH_DIR_H

#include <sys/types.h>

/* Begin with zeros. */
struct scratch_dir {
    char *dir;
    pid_t janitor;
    int lifeline_fd;
};

/* Below $TMPDIR, /var/tmp or /var/lib. Returns NULL, or an error text (free()). */
char *scratch_dir_open(struct scratch_dir *s);
void scratch_dir_close(struct scratch_dir *s);

#endif
