#include "discover/registry.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "lib/datadir/names.h"
#include "lib/util/buf.h"
#include "lib/util/cluster/member_id.h"
#include "lib/util/xmalloc.h"

enum { SIZE_MAX_MEMBERS = 100, PAUSE_SHIFT_MAX = 4 };

void registry_list_add(struct registry_list *list, struct bytes id, struct bytes value,
                       uint64_t created)
{
    list->items = xreallocarray(list->items, list->count + 1, sizeof(*list->items));
    list->items[list->count++] =
        (struct registry_entry){.id = xstrndup((const char *)id.data, id.len),
                                .value = xstrndup((const char *)value.data, value.len),
                                .created = created};
}

void registry_list_fini(struct registry_list *list)
{
    for (size_t i = 0; i < list->count; i++) {
        free(list->items[i].id);
        free(list->items[i].value);
    }
    free(list->items);
    *list = (struct registry_list){0};
}

static int compare_entries(const void *a, const void *b)
{
    const struct registry_entry *x = a, *y = b;

    return (x->created > y->created) - (x->created < y->created);
}

void registry_list_sort(struct registry_list *list)
{
    if (list->count > 1)
        qsort(list->items, list->count, sizeof(*list->items), compare_entries);
}

size_t registry_list_place(const struct registry_list *list, const char *id)
{
    size_t place = 0;

    while (place < list->count && strcmp(list->items[place].id, id) != 0)
        place++;
    return place;
}

/* "name=url,name=url" */
static bool is_value(const char *value)
{
    CLEANUP(freep) char *copy = xstrdup(value);
    char *rest = copy, *pair;

    /* The supervisor would take a second line for another result. */
    if (strchr(value, '\n') != NULL)
        return false;
    while ((pair = strsep(&rest, ",")) != NULL) {
        CLEANUP(freep) char *why = NULL;
        char *eq = strchr(pair, '=');
        struct url url;

        if (eq == NULL || url_parse(bytes_str(eq + 1), &url, &why) != 0)
            return false;
        url_fini(&url);
    }
    return true;
}

char *registry_cluster(const struct registry_list *list, size_t size, const char **ret_error)
{
    CLEANUP(buf_fini) struct buf out = BUF_INIT;
    struct bytes names[SIZE_MAX_MEMBERS];

    for (size_t i = 0; i < size && i < list->count; i++) {
        const char *value = list->items[i].value;

        if (!is_value(value)) {
            *ret_error = "invalid URL";
            return NULL;
        }
        buf_appendf(&out, "%s%s", i != 0 ? "," : "", value);
        names[i] = bytes_of(value, strcspn(value, "="));
        for (size_t k = 0; k < i; k++) {
            if (bytes_eq(names[i], names[k])) {
                *ret_error = "found duplicate name";
                return NULL;
            }
        }
    }
    return xstrndup((const char *)out.data, out.len);
}

void registry_pause(unsigned int *attempt, const char *why)
{
    unsigned int seconds = 1U << MIN(*attempt, (unsigned int)PAUSE_SHIFT_MAX);

    discover_warn("discovery: %s; trying again in %u s", why, seconds);
    ++*attempt;
    sleep(seconds);
}

/* ---- one's own entry ---- */

/* Noted before it is made: whoever was interrupted afterwards knows it as its own. Another data
 * directory that finds it there belongs to a member that lost its disk, or to a clone. The first of
 * these would vote against what it has forgotten. So nothing but a note makes an entry one's own
 * that was there from the start: of a second attempt, after an answer that was lost, a registry says
 * that it exists either way. */
static char *note_path(const struct discover_conf *conf)
{
    return xasprintf("%s/" DATA_DISCOVERY, conf->data_dir);
}

static bool is_noted(const struct discover_conf *conf, const char *note)
{
    CLEANUP(freep) char *path = note_path(conf);
    char text[URL_BYTES_MAX + 64] = "";
    FILE *f = fopen(path, "re");
    size_t len;

    if (f == NULL)
        return false;
    len = fread(text, 1, sizeof(text) - 1, f);
    text[len] = '\0';
    fclose(f);
    return strcmp(text, note) == 0;
}

static void write_note(const struct discover_conf *conf, const char *note)
{
    CLEANUP(freep) char *path = note_path(conf);
    FILE *f = fopen(path, "we");

    if (f == NULL || fputs(note, f) < 0 || fflush(f) != 0 || fsync(fileno(f)) != 0)
        discover_fail("cannot write %s: %s", path, strerror(errno));
    fclose(f);
}

static void remove_note(const struct discover_conf *conf)
{
    CLEANUP(freep) char *path = note_path(conf);

    (void)unlink(path);
}

static char *own_value(const struct discover_conf *conf, const struct url_list *urls)
{
    struct buf b = BUF_INIT;

    url_list_put_member(&b, conf->name, urls);
    buf_append_u8(&b, 0);
    return (char *)b.data;
}

static size_t read_size(const struct registry_ops *ops, void *user)
{
    CLEANUP(freep) char *text = ops->size(user);
    unsigned long size;
    char *end;

    if (text == NULL)
        discover_fail("discovery: size key not found");
    size = strtoul(text, &end, 10);
    if (*text < '0' || *text > '9' || *end != '\0' || size == 0)
        discover_fail("discovery: size key is bad");
    if (size > SIZE_MAX_MEMBERS)
        discover_fail("discovery: a cluster of %lu members is too large: %d is the limit", size,
                      SIZE_MAX_MEMBERS);
    return size;
}

NORETURN static void fail_as_duplicate(const char *id)
{
    discover_fail("discovery: found duplicate id: %s is registered already. A member that lost its "
                  "data joins by `member add`; a new cluster needs a new token",
                  id);
}

/* taken: the id was in the registry before. */
static void enter(const struct discover_conf *conf, const char *token,
                  const struct registry_ops *ops, void *user, const char *id,
                  const struct url_list *urls, bool taken)
{
    CLEANUP(freep) char *note = xasprintf("%s\n%s\n", token, id);
    CLEANUP(freep) char *value = own_value(conf, urls);
    bool was_noted = is_noted(conf, note);

    if (!was_noted && taken)
        fail_as_duplicate(id);
    if (!was_noted)
        write_note(conf, note);
    if (ops->enter(user, id, value) || was_noted)
        return;
    remove_note(conf);
    fail_as_duplicate(id);
}

/* Of the first `size`; it ends here if they make none. */
static char *cluster_of(const struct registry_list *list, size_t size)
{
    const char *error = NULL;
    char *cluster = registry_cluster(list, size, &error);

    if (cluster == NULL)
        discover_fail("discovery: %s", error);
    return cluster;
}

/* No place is left. Only behind a URL may one become a proxy, as with etcd. */
static void end_as_surplus(const struct discover_conf *conf, const struct registry_list *list,
                           size_t size)
{
    CLEANUP(freep) char *cluster = cluster_of(list, size);

    if (*conf->discovery == '\0' || strcmp(conf->discovery_fallback, "proxy") != 0)
        discover_fail("discovery: cluster is full");
    remove_note(conf);
    discover_surplus(cluster);
}

void registry_run(const struct discover_conf *conf, const char *token,
                  const struct registry_ops *ops, void *user)
{
    CLEANUP(registry_list_fini) struct registry_list list = {0};
    CLEANUP(freep) char *cluster = NULL;
    size_t size = read_size(ops, user), told = 0;
    bool looks_on = discover_looks_on(conf), listed;
    struct url_list urls;
    char id[17];

    url_list_split(bytes_str(conf->initial_advertise_peer_urls), &urls);
    snprintf(id, sizeof(id), "%" PRIx64,
             member_id_derive((const char *const *)urls.items, urls.count, token, NULL));
    ops->list(user, &list);
    registry_list_sort(&list);
    listed = registry_list_place(&list, id) < list.count;
    if (!looks_on && !listed && list.count >= size) {
        end_as_surplus(conf, &list, size);
        url_list_fini(&urls);
        return;
    }
    if (!looks_on) /* as long as some are missing, nobody has anything to lose */
        enter(conf, token, ops, user, id, &urls,
              listed && (list.count >= size || !ops->enters_again));
    url_list_fini(&urls);
    for (;;) {
        size_t place;

        registry_list_fini(&list);
        ops->list(user, &list);
        registry_list_sort(&list);
        place = registry_list_place(&list, id);
        if (!looks_on && place < list.count && place >= size) {
            end_as_surplus(conf, &list, size);
            return;
        }
        if ((place < list.count || looks_on) && list.count >= size)
            break;
        if (list.count != told)
            discover_info("discovery: %zu of %zu members are there", list.count, size);
        told = list.count;
        ops->wait(user);
    }
    cluster = cluster_of(&list, size);
    discover_found(cluster, token);
}
