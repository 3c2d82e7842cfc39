/* See kv_offsite.h. */
#include "stored/kv/apply/kv_offsite.h"

#include "stored/kv/kv_internal.h"

uint64_t kv_offsite_mark(const struct kv *kv)
{
    for (size_t i = kv->alarms.count; i-- > 0;)
        if (kv->alarms.list[i].type == OFFSITE_MARK_ROW)
            return kv->alarms.list[i].member_id;
    return OFFSITE_MARK_NONE;
}

bool kv_offsite_is_expected(const struct kv *kv)
{
    return kv_offsite_mark(kv) % 2 == 1;
}

uint64_t kv_offsite_stated_index(const struct kv *kv)
{
    return kv->offsite_stated_index;
}

void kv_offsite_apply(struct kv *kv, uint64_t index, uint64_t number)
{
    uint64_t present = kv_offsite_mark(kv);

    if (number == OFFSITE_MARK_SWITCH_OFF || number == OFFSITE_MARK_SWITCH_ON)
        number += 2 * index;
    else if (number < present || number > MAX(present, 2 * index + 1))
        return; /* It is outdated, or no earlier entry can have made it. */
    kv->offsite_stated_index = index;
    if (number == present)
        return;
    store_alarms_remove(&kv->alarms, (struct store_alarm){present, OFFSITE_MARK_ROW});
    store_alarms_add(&kv->alarms, (struct store_alarm){number, OFFSITE_MARK_ROW});
    kv->alarms_changed = true;
}
