/* What /metrics says of keyspaces that were sent to and received from members. */
#include <criterion/criterion.h>
#include <string.h>
#include "lib/util/macros.h"
#include "raftd/keyspace/transfers.h"

static const char *text_of(const struct transfers *t, struct buf *b)
{
    buf_clear(b);
    transfers_metrics(t, b);
    buf_append_u8(b, 0);
    return (const char *)b->data;
}

Test(transfers, counted_by_member_and_direction)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    struct transfers t = {0};
    const char *text = text_of(&t, &b);

    cr_assert_str_empty(text, "nothing was sent or received yet");
    transfers_begin(&t, 0xab, TRANSFER_SEND);
    text = text_of(&t, &b);
    cr_expect_not_null(strstr(text, "etcd_network_snapshot_send_inflights_total{To=\"ab\"} 1\n"));
    transfers_end(&t, 0xab, TRANSFER_SEND, true, 1500);
    transfers_begin(&t, 0xab, TRANSFER_SEND);
    transfers_end(&t, 0xab, TRANSFER_SEND, false, 10);
    text = text_of(&t, &b);
    cr_expect_not_null(strstr(text, "etcd_network_snapshot_send_inflights_total{To=\"ab\"} 0\n"));
    cr_expect_not_null(strstr(text, "etcd_network_snapshot_send_success{To=\"ab\"} 1\n"));
    cr_expect_not_null(strstr(text, "etcd_network_snapshot_send_failures{To=\"ab\"} 1\n"));
    cr_expect_not_null(
        strstr(text, "etcd_network_snapshot_send_total_duration_seconds_sum{To=\"ab\"} 1.5"));
    cr_expect_null(strstr(text, "receive"));
    transfers_begin(&t, 0xcd, TRANSFER_RECEIVE);
    text = text_of(&t, &b);
    cr_expect_not_null(
        strstr(text, "etcd_network_snapshot_receive_inflights_total{From=\"cd\"} 1\n"));
}

Test(transfers, members_beyond_the_table_are_not_counted)
{
    struct transfers t = {0};

    for (uint64_t id = 1; id <= TRANSFERS_PEERS_MAX + 5; id++) {
        transfers_begin(&t, id, TRANSFER_SEND);
        transfers_end(&t, id, TRANSFER_SEND, true, 1);
    }
    cr_assert_eq(t.count, TRANSFERS_PEERS_MAX);
    cr_assert_eq(t.list[0].sent.counts[TRANSFERS_SUCCEEDED], 1);
}
