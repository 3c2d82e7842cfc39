/* Writes are admitted at a given rate, in equal shares. */
#include <criterion/criterion.h>

#include "lib/util/macros.h"
#include "raftd/requests/write_limit.h"

Test(write_limit, floods_share_the_rate_and_a_light_member_never_waits)
{
    static const uint64_t rates[] = {50, 1000, 40000};

    for (size_t i = 0; i < ARRAY_LEN(rates); i++) {
        struct write_limit l = {0};
        uint64_t counts[2] = {0}, wanted = rates[i] * 100 / 2;

        write_limit_set(&l, rates[i], 0);
        for (uint64_t ms = 0; ms < 100000; ms += 5) {
            write_limit_renew(&l, ms);
            for (size_t id = 0; id < 2; id++)
                while (write_limit_admit(&l, id + 1))
                    counts[id]++;
            if (ms % 1000 == 0)
                cr_assert(write_limit_admit(&l, 3));
        }
        cr_expect_eq(counts[0], counts[1]);
        cr_expect(counts[0] > wanted * 95 / 100 && counts[0] < wanted * 101 / 100, "row %zu", i);
        write_limit_set(&l, 0, 100000);
        cr_expect(write_limit_admit(&l, 1));
    }
}
