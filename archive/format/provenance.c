/* See provenance.h. */
#include "archive/format/provenance.h"

#include <inttypes.h>
#include <stdlib.h>
#include "lib/util/text/json_fields.h"
#include "lib/util/macros.h"

bool processes_have(const struct processes *p, uint64_t process)
{
    for (size_t i = 0; i < p->count; i++)
        if (p->list[i] == process)
            return true;
    return false;
}

bool processes_have_all(const struct processes *p, const struct processes *others)
{
    for (size_t i = 0; i < others->count; i++)
        if (!processes_have(p, others->list[i]))
            return false;
    return true;
}

void processes_add(struct processes *p, uint64_t process)
{
    if (process != 0 && p->count < ARRAY_LEN(p->list) && !processes_have(p, process))
        p->list[p->count++] = process;
}

void processes_prepend(struct processes *p, const struct processes *others)
{
    const struct processes earlier = *p;

    p->count = 0;
    for (size_t i = 0; i < others->count; i++)
        processes_add(p, others->list[i]);
    for (size_t i = 0; i < earlier.count; i++)
        processes_add(p, earlier.list[i]);
}

bool provenance_vouches(const struct provenance *p, const struct predecessors *earlier)
{
    for (const struct predecessor *it = earlier->list; it < earlier->list + earlier->count; it++)
        if (processes_have(&p->processes, it->process) && it->after < p->index &&
            it->index >= p->index)
            return true;
    return false;
}

struct provenance provenance_of_json(const json_t *object)
{
    struct provenance p = {.index = (uint64_t)field_number(object, "raft_index")};
    json_t *item;
    size_t at;

    json_array_foreach(json_object_get(object, "processes"), at, item)
        if (json_is_string(item))
            processes_add(&p.processes, strtoull(json_string_value(item), NULL, 16));
    return p;
}

json_t *provenance_add_to_json(const struct provenance *p, json_t *object)
{
    json_t *processes = json_array();

    for (size_t i = 0; i < p->processes.count; i++)
        json_array_append_new(processes, json_sprintf("%" PRIx64, p->processes.list[i]));
    json_object_set_new(object, "processes", processes);
    json_object_set_new(object, "raft_index", json_integer((json_int_t)p->index));
    return object;
}

struct predecessors ancestors_of_json(const json_t *list)
{
    struct predecessors p = {0};
    json_t *item;
    size_t at;

    json_array_foreach(list, at, item)
        if (p.count < ARRAY_LEN(p.list))
            p.list[p.count++] =
                (struct predecessor){.process = strtoull(field_text(item, "process"), NULL, 16),
                                     .after = (uint64_t)field_number(item, "after"),
                                     .index = (uint64_t)field_number(item, "index")};
    return p;
}

static json_t *ancestor_to_json(uint64_t process, uint64_t after, uint64_t index)
{
    return json_pack("{so sI sI}", "process", json_sprintf("%" PRIx64, process), "after",
                     (json_int_t)after, "index", (json_int_t)MIN(index, (uint64_t)INT64_MAX));
}

json_t *ancestors_to_json(uint64_t process, const struct predecessors *earlier)
{
    json_t *list = json_pack("[o]", ancestor_to_json(process, earlier->after, UINT64_MAX));

    for (const struct predecessor *it = earlier->list; it < earlier->list + earlier->count; it++)
        json_array_append_new(list, ancestor_to_json(it->process, it->after, it->index));
    return list;
}
