/* The names of the voters that did not respond in an exchange. */
#include <string.h>

#include "lib/util/xmalloc.h"
#include "trustd/trustd.h"

json_t *unreached_list(const char *unreached)
{
    CLEANUP(freep) char *copy = xstrdup(unreached);
    json_t *list = json_array();

    for (char *rest = copy, *name; (name = strsep(&rest, ", ")) != NULL;)
        if (*name != '\0')
            json_array_append_new(list, json_string(name));
    return list;
}

bool unreached_includes(const struct trustd *t, const char *name)
{
    for (const char *at = t->unreached; *at != '\0'; at += strspn(at, ", ")) {
        size_t len = strcspn(at, ", ");

        if (len == strlen(name) && memcmp(at, name, len) == 0)
            return true;
        at += len;
    }
    return false;
}
