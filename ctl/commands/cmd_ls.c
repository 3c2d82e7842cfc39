/* ls: one level of the keys, as if slashes separated directories. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "ctl/cmd.h"
#include "ctl/print/print.h"
#include "ctl/requests/key_range.h"
#include "lib/util/buf.h"
#include "lib/util/xmalloc.h"

enum { PAGE_KEYS = 1000 };

/* Prints the entries of a page that differ from `last`, and leaves the last one there. */
static void print_entries(const struct ctl *c, const Etcdserverpb__RangeResponse *r, size_t dir_len,
                          struct buf *last)
{
    for (size_t i = 0; i < r->n_kvs; i++) {
        struct bytes entry = bytes_of(r->kvs[i]->key.data, r->kvs[i]->key.len);
        const uint8_t *slash =
            entry.len > dir_len ? memchr(entry.data + dir_len, '/', entry.len - dir_len) : NULL;

        if (slash != NULL)
            entry.len = (size_t)(slash - entry.data) + 1;
        if (bytes_eq(entry, buf_bytes(last)))
            continue;
        buf_clear(last);
        buf_append_bytes(last, entry);
        print_bytes(c, key_data(entry));
        putchar('\n');
    }
}

/* Turns an entry into the first key after it, and after all keys below it. */
static void step_over(struct buf *entry, size_t dir_len)
{
    if (entry->len > dir_len && entry->data[entry->len - 1] == '/')
        entry->data[entry->len - 1]++;
    else
        buf_append_u8(entry, 0);
}

static int run_ls(struct ctl *c, struct ctl_args *a)
{
    const char *name = a->argc == 0 ? "" : ctl_only_arg(a, "ls takes at most one directory");
    CLEANUP(freep) char *dir =
        xasprintf("%s%s", name, *name == '\0' || name[strlen(name) - 1] == '/' ? "" : "/");
    CLEANUP(freep) uint8_t *end = NULL;
    CLEANUP(buf_fini) struct buf next = BUF_INIT;
    Etcdserverpb__RangeRequest request = ETCDSERVERPB__RANGE_REQUEST__INIT;

    ctl_globals(c);
    if (c->format != CTL_FORMAT_SIMPLE)
        ctl_die(CTL_EXIT_BAD_FEATURE, "ls has only the simple output format");
    request.key = request.range_end = ctl_zero_byte();
    if (*dir != '\0') {
        request.key = ctl_data(dir);
        request.range_end = ctl_prefix_end(request.key);
        end = request.range_end.data;
    }
    request.keys_only = true;
    request.limit = PAGE_KEYS;
    for (bool more = true; more;) {
        Etcdserverpb__RangeResponse *r = ctl_ask(c, &etcd_method_range, &request);

        buf_clear(&next);
        print_entries(c, r, strlen(dir), &next);
        step_over(&next, strlen(dir));
        request.key = key_data(buf_bytes(&next));
        if (request.revision == 0 && r->header != NULL)
            request.revision = r->header->revision;
        more = r->more && r->n_kvs > 0;
        ctl_answer_free(r);
    }
    return CTL_EXIT_SUCCESS;
}

const struct ctl_command cmd_ls = {
    .use = "ls [directory]",
    .summary = "List one level of keys, as if slashes separated directories",
    .description = "A line that ends with a slash stands for all keys that begin with it.",
    .run = run_ls,
    .needs_whole_name = true};
