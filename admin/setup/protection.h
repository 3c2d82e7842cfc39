/* Whether a configuration of `conclave setup` keeps strangers out, and the files of --certs. */
#ifndef CONCLAVE_ADMIN_SETUP_PROTECTION_H
#define CONCLAVE_ADMIN_SETUP_PROTECTION_H

#include <stdbool.h>

struct settings;

enum protection {
    PROTECTION_NONE,         /* Some port on the network admits anybody. */
    PROTECTION_LOOPBACK,     /* Those that would are not on the network. */
    PROTECTION_CERTIFICATES, /* Clients and peers need a certificate. */
};

/* It is the same for every host that has this file, because any of them may get a listed address. */
enum protection protection_of(const struct settings *s);

struct certs_file {
    const char *setting, *name;
};
enum { CERTS_FILE_COUNT = 6 }; /* The first half is for clients, and the second for peers. */
extern const struct certs_file certs_files[CERTS_FILE_COUNT];

/* These report a failure with admin_fail. `is_for_unit`: conclave.service will read the files. */
int protection_check_files(const char *dir, bool is_for_unit);
int protection_check_certificates(const struct settings *s);

#endif
