/* What proxies and tools read from members: member lists, metrics, views, statuses and v2 events. */
#include <assert.h>

#include "lib/api/grpc_code.h"
#include "lib/datadir/names.h"
#include "lib/etcd/fields.h"
#include "lib/survey/briefs.h"
#include "lib/survey/facts.h"
#include "lib/wire/pb.h"
#include "proxyd/forward/v2_position.h"
#include "proxyd/upstream/cluster_list.h"
#include "tests/fuzz/fuzz_input.h"

enum part { MEMBERS, SAVED_MEMBERS, METRICS, BRIEF, STATUS, V2_EVENTS };

static const char *const metric_names[] = {
#define METRIC(id, name) [id] = (name),
#include "lib/survey/metrics.def"
#undef METRIC
};

static char *format_list(const struct cluster_list *list)
{
    return cluster_list_format(list, &(struct cluster_origin){(char[]){"u"}, (char[]){"t"}});
}

static size_t count_saved_clients(struct bytes file)
{
    CLEANUP(cluster_list_fini) struct cluster_list list = {0};
    CLEANUP(cluster_origin_fini) struct cluster_origin origin = {0};

    fuzz_file(DATA_PROXY_CLUSTER, file);
    return cluster_list_load(fuzz_dir(), &list, &origin) == 0 ? list.clients.count : 0;
}

/* A proxy must find a peer's list again at its next start. */
static void read_members(struct bytes input)
{
    CLEANUP(cluster_list_fini) struct cluster_list of_peer = {0}, of_member = {0};

    cluster_list_decode(input, &of_member);
    if (cluster_list_parse(input, &of_peer) == 0) {
        CLEANUP(freep) char *file = format_list(&of_peer);
        size_t count = count_saved_clients(bytes_str(file));

        assert(count == of_peer.clients.count);
    }
}

static void read_saved_members(struct bytes input)
{
    count_saved_clients(input);
}

/* The selected lines must give the same values as the whole page. */
static void read_metrics(struct bytes input)
{
    CLEANUP(freep) char *page = fuzz_text(input);
    CLEANUP(buf_fini) struct buf selected = BUF_INIT;
    struct facts all = {.page = page}, brief;
    struct bucket bucket;

    facts_select(bytes_str(page), &selected);
    buf_append_u8(&selected, '\0');
    brief = (struct facts){.page = (const char *)selected.data};
    assert(facts_disk_free(&all, "wal") == facts_disk_free(&brief, "wal"));
    assert(facts_have_state(&all, "serving") == facts_have_state(&brief, "serving"));
    fact_label(&all, M_STATE, "state");
    facts_setting(&all, "quota");
    fact_quantile(&all, M_FSYNC, "", 0.99, &bucket);
    facts_certificate_expiry(&all);
    facts_clock_offset_s(&all);
}

static void read_brief(struct bytes input)
{
    struct bytes view = fuzz_take_until(&input, FUZZ_NEXT);
    const struct brief list[] = {{.id = 1, .view = view, .metrics = input},
                                 {.id = 2, .absence = "it is down"}};

    json_decref(briefs_conclude(&(struct briefs){list, ARRAY_LEN(list), 1, 1.8e9, 1.8e9}));
}

static void read_status(struct bytes input)
{
    CLEANUP(freep) char *text = grpc_message_decode(input);

    fuzz_touch(bytes_str(text));
    grpc_code_parse(input);
    marks_parse(input);
}

static void read_v2_events(struct bytes input)
{
    struct bytes path = fuzz_take_until(&input, "\n"), index = fuzz_take_until(&input, "\n");
    CLEANUP(buf_fini) struct buf next = BUF_INIT;
    struct v2_position at;
    size_t used;

    if (path.len == 0 || !v2_position_init(&at, path))
        return;
    v2_position_begin(&at, index, index, 1);
    used = v2_position_advance(&at, input);
    assert(used <= input.len);
    v2_position_put_path(&at, path, &next);
}

static void run(struct bytes input)
{
    static fuzz_part *const parts[] = {
        [MEMBERS] = read_members, [SAVED_MEMBERS] = read_saved_members,
        [METRICS] = read_metrics, [BRIEF] = read_brief,
        [STATUS] = read_status,   [V2_EVENTS] = read_v2_events};

    fuzz_run_part(parts, ARRAY_LEN(parts), input);
}

/* ---- seeds ---- */

static void add_member_lists(struct fuzz_corpus *c)
{
    const struct bytes json = BYTES_LIT(
        "[{\"id\":1,\"peerURLs\":[\"http://a:1\"],\"clientURLs\":[\"https://[::1]:2\"]}]");
    CLEANUP(cluster_list_fini) struct cluster_list list = {0};
    CLEANUP(buf_fini) struct buf member = BUF_INIT, response = BUF_INIT;
    CLEANUP(freep) char *file = NULL;

    fuzz_add_kind(c, MEMBERS, json);
    pb_put_bytes(&member, PB_MEMBER__CLIENT_URLS, BYTES_LIT("http://a:1"));
    pb_put_message(&response, PB_MEMBER_LIST_RESPONSE__MEMBERS, buf_bytes(&member));
    fuzz_add_kind(c, MEMBERS, buf_bytes(&response));
    cluster_list_parse(json, &list);
    list.incarnation = (struct incarnation){.is_known = true, .number = 1, .marks = {{2, 3}}};
    list.left_incarnation = list.left_clusters.ids[0] = list.left_marks.list[0] = 4;
    file = format_list(&list);
    fuzz_add_kind(c, SAVED_MEMBERS, bytes_str(file));
}

static void seed(struct fuzz_corpus *c)
{
    static const char view[] =
        "{\"id\":\"1\",\"cluster_id\":\"c\",\"version\":\"0.3.0\",\"term\":2,\"incarnation\":\"1\","
        "\"leader\":\"1\",\"disk_free_bytes\":9,\"members\":[{\"id\":\"1\",\"name\":\"a\","
        "\"peer_urls\":[\"http://a:1\"],\"client_urls\":[\"http://a:2\"],\"lag\":0},{\"id\":\"2\","
        "\"peer_urls\":[\"http://b:1\"],\"learner\":true,\"connected\":true,\"rtt_seconds\":1e-3}],"
        "\"removed\":{\"3\":\"replaced\"},\"standbys\":[\"http://c:1\"]}";
    static const enum metric labelled[] = {M_STATE, M_DISK_FREE, M_FSYNC, M_RAFTD_SETTING, M_TIME};
    CLEANUP(buf_fini) struct buf page = BUF_INIT, brief = BUF_INIT;

    add_member_lists(c);
    for (size_t i = 0; i < ARRAY_LEN(labelled); i++)
        buf_appendf(&page,
                    "%s{dir=\"wal\",state=\"serving\",le=\"1\",name=\"quota\",value=\"1\"} 2e1\n",
                    metric_names[labelled[i]]);
    fuzz_add_kind(c, METRICS, buf_bytes(&page));
    buf_appendf(&brief, "%s" FUZZ_NEXT, view);
    buf_append_bytes(&brief, buf_bytes(&page));
    fuzz_add_kind(c, BRIEF, buf_bytes(&brief));
    for (size_t i = 0; i < ARRAY_LEN(metric_names); i++)
        buf_appendf(&brief, "%s 1e01\n", metric_names[i]);
    fuzz_add_kind(c, BRIEF, buf_bytes(&brief));
    fuzz_add_kind(c, STATUS, BYTES_LIT("14,a%20b%e2%82%ac"));
    fuzz_add_kind(c, V2_EVENTS,
                  BYTES_LIT("/v2/keys/a?wait=true&stream=true&waitIndex=%35\n7\n"
                            "{\"node\":{\"modifiedIndex\":8}}\n{"));
}

const struct fuzz_target fuzz_reports = {
    .name = "reports", .runs = 7000, .long_runs = 70000, .seed = seed, .run = run};
