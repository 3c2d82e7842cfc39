/* A majority vote among contents hashes, as a pure function. */
#include "raftd/upkeep/contents.h"

bool contents_answered(const struct contents_answer *a, uint64_t index)
{
    return a->told.index == index && a->told.hash != 0;
}

static bool is_reading(const struct contents_answer *a, uint64_t index)
{
    return a->is_up && a->told.index == index && a->told.hash == 0;
}

/* Finds the most common hash, and returns how many members reported it. */
static size_t most_common(const struct contents_answer *list, size_t count, uint64_t index,
                          uint64_t *ret_hash)
{
    size_t most = 0;

    *ret_hash = 0;
    for (size_t i = 0; i < count; i++) {
        size_t n = 0;

        for (size_t k = 0; contents_answered(&list[i], index) && k < count; k++)
            n += contents_answered(&list[k], index) && list[k].told.hash == list[i].told.hash;
        if (n > most) {
            most = n;
            *ret_hash = list[i].told.hash;
        }
    }
    return most;
}

bool contents_judge(struct contents_answer *list, size_t count, uint64_t index, bool late)
{
    size_t answered = 0, silent = 0;
    uint64_t right;

    for (size_t i = 0; i < count; i++) {
        list[i].is_odd = false;
        if (contents_answered(&list[i], index))
            answered++;
        else if (!late || is_reading(&list[i], index))
            return false;
        else
            silent += list[i].is_up;
    }
    if (most_common(list, count, index, &right) * 2 <= answered + silent) {
        if (silent != 0)
            return true;
        right = 0; /* No member has this hash. */
    }
    for (size_t i = 0; i < count; i++)
        list[i].is_odd = contents_answered(&list[i], index) && list[i].told.hash != right;
    return true;
}
