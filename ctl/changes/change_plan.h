/*
 * The changes that take keys from their present state to a wanted one: found, shown, confirmed and
 * then written by guarded_writer.h. What is written is exactly what was counted. A large plan is
 * kept in a temporary file without a name.
 *
 * A compaction can come at any time. So before the first write, the values to be written and those to
 * be replaced are saved in files for `import`, which outlast a run that fails or is killed.
 *
 * A key with a lease, on either side, is left alone: a revived lock would have no holder, and a
 * present one would lose its own. Only a command with the flag "with-leased", which is `import`,
 * overwrites a present one, as the console does, and keeps its lease.
 */
#ifndef CONCLAVE_CTL_CHANGE_PLAN_H
#define CONCLAVE_CTL_CHANGE_PLAN_H

#include "ctl/cmd.h"
#include "ctl/requests/key_range.h"

/* The command must have these flags and "overwrite". It may also have "delete-newer". */
#define CHANGE_PLAN_FLAGS                                                                          \
    CTL_BOOL("dry-run", "show what would change, and change nothing"),                             \
        CTL_BOOL("list", "list all keys that differ, instead of a sample"),                        \
        CTL_STRING(                                                                                \
            "quota-bytes", "0",                                                                    \
            "the quota of members that do not report theirs, such as 8GiB; -1 means no limit"),    \
        {.name = "unchanged-since",                                                                \
         .type = CTL_FLAG_UINT,                                                                    \
         .initial = "0",                                                                           \
         .usage = "leave keys alone that were written after this revision; 0 means no limit"},     \
    {                                                                                              \
        .name = "yes", .type = CTL_FLAG_BOOL, .initial = "false", .shorthand = 'y',                \
        .usage = "do not ask for confirmation"                                                     \
    }

struct change_plan;

/* Call it before ctl_connect, because it lifts the client's default limit on a request's size. */
struct change_plan *change_plan_new(struct ctl *c);

/* Adds one key, in any order but only once. NULL means absent. Prints it if it is in the sample. */
void change_plan_add(struct change_plan *p, const struct key_value *wanted,
                     const struct key_value *present);

struct change_plan_origin {
    int64_t wanted_revision;  /* for the output; 0 if there is none */
    int64_t present_revision; /* at which the present keys were read */
    /* Contains all keys, and the user may read it. It is watched for keys that are created and
     * deleted after present_revision, or after --unchanged-since. NULL: such keys are written. */
    const struct key_range *range;
    const char *input; /* what has the wanted values; NULL: the cluster's history */
};

/* Prints the counts, asks, writes, prints the result and frees the plan. Returns the exit status. */
int change_plan_run(struct change_plan *p, const struct change_plan_origin *origin);

#endif
