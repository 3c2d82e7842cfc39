/* A token bucket whose rate follows the cost of the recent pieces. See engine_pace.h. */
#include "stored/engine/engine_pace.h"

#include "lib/util/macros.h"

enum {
    NS_PER_S = 1000000000,
    NS_PER_MS = 1000000,
    ACTIVE_NS = 100 * NS_PER_MS, /* after a request, further ones are expected */
    WAKE_NS = 100000,            /* Even an idle machine takes so long to start a worker. */
    PAUSES_PER_WAIT = 4,
    RECENT_BYTES = 16 << 20,
    WRITE_RATE_FACTOR = 2,
};

void engine_load_note(struct engine_load *load, uint64_t now_ns, uint64_t write_bytes)
{
    uint64_t second = now_ns / NS_PER_S;

    if (second != load->second) {
        load->write_bytes_before = second == load->second + 1 ? load->write_bytes : 0;
        load->write_bytes = 0;
        load->second = second;
    }
    load->request_ns = now_ns;
    load->write_bytes += write_bytes;
}

static bool is_active(const struct engine_load *load, uint64_t now_ns)
{
    return load->request_ns != 0 && now_ns < load->request_ns + ACTIVE_NS;
}

uint64_t engine_pace_rate(const struct engine_pace *pace, const struct engine_load *load,
                          uint64_t now_ns)
{
    uint64_t writes = MAX(load->write_bytes, load->write_bytes_before);
    uint64_t least = MAX(WRITE_RATE_FACTOR * writes, (uint64_t)ENGINE_PACE_BYTES_PER_S_MIN);

    if (pace->urgency == ENGINE_URGENT || !is_active(load, now_ns))
        return UINT64_MAX;
    if (pace->urgency == ENGINE_PATIENT)
        return ENGINE_PACE_BYTES_PER_S_MIN;
    return MAX(pace->bytes * NS_PER_S / MAX(pace->cost_ns, (uint64_t)1), least);
}

uint64_t engine_pace_begin(struct engine_pace *pace, const struct engine_load *load,
                           uint64_t now_ns)
{
    uint64_t rate = engine_pace_rate(pace, load, now_ns), wait_ns, burst_ns;

    if (rate == UINT64_MAX) {
        pace->piece_bytes = ENGINE_PIECE_BYTES_MAX;
        pace->is_limited = false;
        return 0;
    }
    if (!pace->is_limited)
        pace->limit = (struct rate_limit){.paid_at_ns = now_ns};
    pace->is_limited = true;
    wait_ns = rate_limit_wait_ns(&pace->limit, now_ns);
    if (wait_ns >= NS_PER_MS) /* The clients may become idle meanwhile. */
        return MIN(wait_ns, (uint64_t)ACTIVE_NS) / NS_PER_MS;
    burst_ns = (uint64_t)(ENGINE_PIECE_BYTES_MAX - ENGINE_PIECE_BYTES_MIN) * NS_PER_S / rate;
    pace->piece_bytes = ENGINE_PIECE_BYTES_MIN +
                        rate_limit_refill(&pace->limit, burst_ns, now_ns) * rate / NS_PER_S;
    return 0;
}

void engine_pace_end(struct engine_pace *pace, const struct engine_load *load, uint64_t now_ns,
                     uint64_t took_ns, uint64_t cpu_ns)
{
    uint64_t waited_ns = took_ns - MIN(cpu_ns + WAKE_NS, took_ns);

    if (pace->bytes >= RECENT_BYTES) {
        pace->bytes /= 2;
        pace->cost_ns /= 2;
    }
    pace->bytes += pace->piece_bytes;
    pace->cost_ns += took_ns + PAUSES_PER_WAIT * waited_ns;
    if (pace->is_limited)
        rate_limit_charge(&pace->limit, pace->piece_bytes * (uint64_t)NS_PER_S /
                                            engine_pace_rate(pace, load, now_ns));
}
