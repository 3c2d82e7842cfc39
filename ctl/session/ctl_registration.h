/*
 * A key that is kept present, on a lease, for as long as its owner wants it. Nothing here blocks:
 * failed requests are reported on standard error and retried.
 *
 * The first write replaces a key on any lease, but never a permanent one. From then on the key is
 * left to any other lease that takes it, and is written again only when it is absent, has no lease,
 * or has ours with another value. So the newest of several instances holds the key, and the others
 * are its standbys. The key is removed by revoking the lease, which cannot affect another
 * instance's key.
 */
#ifndef CONCLAVE_CTL_CTL_REGISTRATION_H
#define CONCLAVE_CTL_CTL_REGISTRATION_H

#include "ctl/ctl.h"

struct ctl_registration;

/* The key is not wanted yet, but it is checked that it may be written. The strings are borrowed. */
struct ctl_registration *ctl_registration_new(struct ctl *c, const char *key, const char *value,
                                              int64_t ttl_s);
void ctl_registration_free(struct ctl_registration *r);
void ctl_registration_want(struct ctl_registration *r, bool is_wanted);
/* False once the key is known to be gone, or to be another instance's. */
bool ctl_registration_has_lease(const struct ctl_registration *r);
/* Why the first registration has been refused for good, or NULL. Later
 * refusals are retried: a change of permissions must not stop a service that works. */
const char *ctl_registration_refusal(const struct ctl_registration *r);

#endif
