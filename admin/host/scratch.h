/* A private directory on a real disk, for decrypted data. It is removed however the command ends. */
#ifndef CONCLAVE_ADMIN_SCRATCH_H
#define CONCLAVE_ADMIN_SCRATCH_H

#include <sys/types.h>

/* Begin with zeros. */
struct scratch {
    char *dir;
    pid_t janitor;
    int lifeline_fd;
};

/* Below $TMPDIR, /var/tmp or /var/lib. Reports a failure. */
int scratch_open(struct scratch *s);
void scratch_close(struct scratch *s);

#endif
