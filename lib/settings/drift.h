/*
 * Changes that would cut a member off from its cluster or its data: edits of a cluster block, and a
 * data directory that is empty although the host has had a member.
 */
#ifndef CONCLAVE_SETTINGS_DRIFT_H
#define CONCLAVE_SETTINGS_DRIFT_H

#include <stdbool.h>

struct settings;
struct settings_error;

/* Fails if the scheme or port of the peer URL is not the one at which the other members dial.
 * Sets s->bootstrap_refusal if a bootstrap would replace this host's cluster by an empty one. That
 * fails only a dry run, because a start may still join. The evidence for it is in the unit's state
 * directories, so without systemd there is none. */
int drift_check(struct settings *s, bool is_dry_run, struct settings_error *ret_error);
/* Leaves that evidence, once the member serves. */
void drift_note_data_dir(const struct settings *s);
/* Removes it, for a command that ends this host's membership on purpose. */
void drift_forget_data_dir(const char *state_dir);
/* Whether that evidence outlasts the loss of any data directory. */
bool drift_records_bootstrap(const struct settings *s);

#endif
