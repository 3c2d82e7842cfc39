/* The pace of long jobs, on a simulated clock. */
#include <criterion/criterion.h>

#include "stored/engine/engine_pace.h"

enum { MIB = 1 << 20, MS = 1000000, SECONDS = 20 };

struct machine {
    enum engine_urgency urgency;
    bool is_idle;
    uint64_t write_bytes_per_s;
    uint64_t cpu_ns_per_mib, wait_ns_per_mib; /* of a piece */
    uint64_t iteration_ns;                    /* until the loop starts the next one */
};

/* Returns the job's rate in MiB per second. */
static uint64_t simulate(struct machine m)
{
    struct engine_pace pace = {.urgency = m.urgency};
    struct engine_load load = {0};
    uint64_t now = 1000ULL * MS, noted = now, end = now + SECONDS * 1000ULL * MS, bytes = 0;

    while (now < end) {
        uint64_t ms, cpu_ns, took_ns;

        if (!m.is_idle)
            engine_load_note(&load, now, (now - noted) * m.write_bytes_per_s / (1000ULL * MS));
        noted = now;
        ms = engine_pace_begin(&pace, &load, now);
        now += ms * MS;
        if (ms > 0)
            continue;
        cr_assert_geq(pace.piece_bytes, ENGINE_PIECE_BYTES_MIN);
        cr_assert_leq(pace.piece_bytes, ENGINE_PIECE_BYTES_MAX);
        cpu_ns = pace.piece_bytes * m.cpu_ns_per_mib / MIB;
        took_ns = cpu_ns + pace.piece_bytes * m.wait_ns_per_mib / MIB;
        bytes += pace.piece_bytes;
        now += took_ns + m.iteration_ns;
        if (!m.is_idle)
            engine_load_note(&load, now, 0);
        engine_pace_end(&pace, &load, now, took_ns, cpu_ns);
    }
    return bytes / MIB / SECONDS;
}

static void expect_about(uint64_t rate, uint64_t expected)
{
    cr_expect(rate * 10 >= expected * 8 && rate * 10 <= expected * 12, "%lu MiB/s, not about %lu",
              (unsigned long)rate, (unsigned long)expected);
}

Test(engine_pace, without_clients_no_job_pauses)
{
    for (int urgency = ENGINE_USUAL; urgency <= ENGINE_URGENT; urgency++)
        expect_about(simulate((struct machine){.urgency = (enum engine_urgency)urgency,
                                               .is_idle = true,
                                               .cpu_ns_per_mib = MS,
                                               .wait_ns_per_mib = 4 * MS}),
                     200);
}

Test(engine_pace, a_job_that_never_waits_uses_idle_capacity)
{
    expect_about(simulate((struct machine){.cpu_ns_per_mib = MS}), 1000);
}

Test(engine_pace, a_job_that_competes_with_clients_gives_way)
{
    expect_about(simulate((struct machine){.cpu_ns_per_mib = MS, .wait_ns_per_mib = 6 * MS}), 35);
}

Test(engine_pace, a_job_overtakes_the_writes)
{
    struct machine m = {.cpu_ns_per_mib = MS, .wait_ns_per_mib = 9 * MS};

    m.write_bytes_per_s = 40 * MIB;
    expect_about(simulate(m), 80);
}

Test(engine_pace, a_slow_disk_leaves_the_minimum)
{
    expect_about(simulate((struct machine){.cpu_ns_per_mib = MS, .wait_ns_per_mib = 40 * MS}), 16);
}

Test(engine_pace, a_busy_loop_does_not_lower_the_rate)
{
    struct machine m = {.cpu_ns_per_mib = MS, .wait_ns_per_mib = 3 * MS};
    uint64_t rate = simulate(m);

    m.iteration_ns = 10 * MS;
    expect_about(simulate(m), rate);
}

Test(engine_pace, clients_pause_a_job_for_one_piece_whatever_it_has_read_before)
{
    struct engine_pace pace = {.urgency = ENGINE_PATIENT};
    struct engine_load load = {0};
    uint64_t now = 1000ULL * MS, paused_ms = 0;

    for (int i = 0; i < 10000; i++) {
        cr_assert_eq(engine_pace_begin(&pace, &load, now), 0);
        engine_pace_end(&pace, &load, now += MS, MS, MS);
    }
    for (int pieces = 0; pieces < 2;) {
        uint64_t ms;

        engine_load_note(&load, now, 0);
        ms = engine_pace_begin(&pace, &load, now);
        now += ms * MS;
        paused_ms += ms;
        if (ms == 0) {
            engine_pace_end(&pace, &load, now, 0, 0);
            pieces++;
        }
    }
    cr_expect_gt(paused_ms, 0);
    cr_expect_leq(paused_ms, 1000ULL * ENGINE_PIECE_BYTES_MAX / ENGINE_PACE_BYTES_PER_S_MIN);
}

Test(engine_pace, urgency)
{
    struct machine m = {.urgency = ENGINE_PATIENT, .cpu_ns_per_mib = MS, .wait_ns_per_mib = MS};

    m.write_bytes_per_s = 40 * MIB;
    expect_about(simulate(m), 16);
    m.urgency = ENGINE_URGENT;
    expect_about(simulate(m), 500);
}
