/* The rules by which a loop polls instead of sleeping. */
#include <criterion/criterion.h>

#include "lib/loop/awake.h"

enum { US = 1000, MS = 1000 * US, WINDOW = 100 * US };

static void turns(struct awake *a, int count, uint64_t wait_ns, uint64_t inputs)
{
    while (count-- > 0)
        awake_note_turn(a, wait_ns, inputs);
}

Test(awake, only_for_single_inputs_in_quick_succession)
{
    struct awake a = {.window_ns = WINDOW}, off = {0};

    cr_assert_not(awake_wanted(&a, MS));
    turns(&a, 100, 30 * US, 20);
    cr_assert_not(awake_wanted(&a, MS), "batches");
    for (int i = 0; i < 100; i++)
        turns(&a, 1, i % 2 == 0 ? 30 * US : 300 * US, 1);
    cr_assert_not(awake_wanted(&a, MS), "every other poll would be in vain");
    turns(&a, 100, 30 * US, 1);
    turns(&a, 1, MS, 1);
    cr_assert(awake_wanted(&a, MS), "one long wait is forgiven");
    turns(&a, 4, MS, 0);
    cr_assert_not(awake_wanted(&a, MS), "idle");
    turns(&off, 100, 0, 1);
    cr_assert_not(awake_wanted(&off, MS));
}

Test(awake, a_contended_processor_is_tried_ever_more_seldom)
{
    struct awake a = {.window_ns = WINDOW};
    uint64_t now = MS;
    int tries = 0;

    turns(&a, 100, 30 * US, 1);
    awake_note_yield(&a, 20 * US, now);
    cr_assert(awake_wanted(&a, now));
    for (; now < UINT64_C(10000) * MS; now += MS) {
        if (awake_wanted(&a, now)) {
            awake_note_yield(&a, 3 * MS, now);
            tries++;
        }
    }
    cr_assert(tries > 10 && tries < 20, "%d", tries);
}
