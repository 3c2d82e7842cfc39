/* The text that `conclave setup` writes: a new file, or the present one with the command's changes. */
#ifndef CONCLAVE_ADMIN_SETUP_FILE_H
#define CONCLAVE_ADMIN_SETUP_FILE_H

#include <stdbool.h>
#include "lib/util/buf.h"
#include "lib/util/cluster/hosts.h"

struct setup {
    struct hosts hosts;
    const char *name, *data_dir, *certs; /* NULL: not given */
    const char *output;
    const char *state_dir; /* of the unit that reads `output`; NULL: unknown */
    bool encrypt, encrypt_given, insecure, join, force;
};

struct setup_file {
    char *text;
    bool exists, is_changed; /* the file at `output` */
    bool starts_over;        /* It is for a new cluster, whatever the old file was for. */
    struct buf notes;        /* lines for the operator */
};

/* Returns 0, or -EINVAL with *ret_why (free()). The caller releases `file` in either case. */
int setup_file_make(const struct setup *s, struct setup_file *file, char **ret_why);
void setup_file_fini(struct setup_file *file);

#endif
