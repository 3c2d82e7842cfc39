/* See key_source.h. */
#include "ctl/backup/key_source.h"

#include "ctl/requests/ctl_moment.h"
#include "ctl/requests/range_reader.h"

enum { PASS_KEYS = 1 << 19 };

static void open_backup(struct key_source *s, const struct ctl_args *a, struct key_range range)
{
    struct snapshot_keys_args args = {.file = &s->file,
                                      .range = range,
                                      .namespace = bytes_str(ctl_args_string(a, "namespace")),
                                      .pass_keys = PASS_KEYS};
    char *why;

    args.revision = backup_source_open(a, &s->file);
    s->snapshot = snapshot_keys_new(&args, &why);
    if (s->snapshot == NULL)
        ctl_die(CTL_EXIT_ERROR, "%s", why);
    s->revision = snapshot_keys_revision(s->snapshot);
}

static void open_cluster(struct key_source *s, struct ctl *c, struct key_range range)
{
    const struct ctl_flag_value *rev = ctl_args_find(c->args, "rev");
    int64_t revision = rev != NULL ? rev->i : 0;

    if (ctl_args_given(c->args, "to"))
        revision = ctl_moment_resolve(c, ctl_args_string(c->args, "to"), KEY_SOURCE_REMEDY);
    s->cluster = range_reader_new(c, range, revision,
                                  revision != 0 ? KEY_SOURCE_REMEDY : "run the command again");
    s->revision = range_reader_revision(s->cluster);
}

void key_source_init(struct key_source *s, struct ctl *c, struct key_range range)
{
    *s = (struct key_source){0};
    if (ctl_args_given(c->args, "from"))
        open_backup(s, c->args, range);
    else
        open_cluster(s, c, range);
}

bool key_source_next(struct key_source *s, struct key_value *ret)
{
    return s->cluster != NULL ? range_reader_next(s->cluster, ret)
                              : snapshot_keys_next(s->snapshot, ret);
}

void key_source_fini(struct key_source *s)
{
    range_reader_free(s->cluster);
    snapshot_keys_free(s->snapshot);
    snapshot_file_close(&s->file);
}
