/* get, put, del, compaction. */
#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "ctl/cmd.h"
#include "ctl/ctl.h"
#include "ctl/print/lease_id.h"
#include "ctl/print/print.h"
#include "ctl/session/ctl_grant.h"
#include "lib/loop/loop.h"
#include "lib/util/buf.h"
#include "lib/util/xmalloc.h"

/* ---- put ---- */

void cmd_put_request(const struct ctl_args *a, bool may_read_stdin, Etcdserverpb__PutRequest *ret)
{
    char *why = NULL;
    int64_t lease = 0;
    size_t len = 0;

    *ret = (Etcdserverpb__PutRequest)ETCDSERVERPB__PUT_REQUEST__INIT;
    if (a->argc == 0)
        ctl_die(CTL_EXIT_BAD_ARGS,
                "put command needs 1 argument and input from stdin or 2 arguments");
    ret->key = ctl_data(a->argv[0]);
    ret->ignore_value = ctl_args_bool(a, "ignore-value");
    if (ret->ignore_value && a->argc > 1)
        ctl_die(CTL_EXIT_BAD_ARGS, "put command needs only 1 argument when 'ignore-value' is set");
    if (!ret->ignore_value && a->argc > 1) {
        ret->value = ctl_data(a->argv[1]);
    } else if (!ret->ignore_value) {
        char *value = may_read_stdin ? ctl_read_stdin(&len) : NULL;

        if (len == 0)
            ctl_die(CTL_EXIT_BAD_ARGS,
                    "put command needs 1 argument and input from stdin or 2 arguments");
        ret->value = (ProtobufCBinaryData){.data = (uint8_t *)value, .len = len};
    }
    if (lease_id_parse(ctl_args_string(a, "lease"), &lease, &why) != 0)
        ctl_die(CTL_EXIT_BAD_ARGS, "bad lease ID (%s), expecting ID in Hex", why);
    ret->lease = lease;
    ret->prev_kv = ctl_args_bool(a, "prev-kv");
    ret->ignore_lease = ctl_args_bool(a, "ignore-lease");
    if (!ctl_args_given(a, "ttl"))
        return;
    if (!may_read_stdin || lease != 0 || ret->ignore_lease)
        ctl_die(CTL_EXIT_BAD_ARGS,
                "--ttl cannot be used with --lease or --ignore-lease, or in a txn");
    if (ctl_args_int(a, "ttl") < 1)
        ctl_die(CTL_EXIT_BAD_ARGS, "--ttl must be at least 1");
}

static int64_t grant_lease(struct ctl *c, int64_t ttl_s)
{
    struct grpc_error error = {0};
    struct ctl_grant grant;
    int64_t id;

    ctl_connect(c);
    if (ctl_grant(c, ttl_s, c->command_ns, &grant, &error) != 0)
        ctl_die(CTL_EXIT_ERROR, "%s", error.message);
    id = grant.response->id;
    ctl_answer_free(grant.response);
    return id;
}

static int run_put(struct ctl *c, struct ctl_args *a)
{
    Etcdserverpb__PutRequest request;
    Etcdserverpb__PutResponse *answer;

    if (a->argc == 1 && !isatty(STDIN_FILENO))
        ctl_globals(c); /* The value ends with the input, so a password has to come first. */
    cmd_put_request(a, true, &request);
    if (ctl_args_given(a, "ttl"))
        request.lease = grant_lease(c, ctl_args_int(a, "ttl"));
    answer = ctl_ask(c, &etcd_method_put, &request);
    print_put(c, answer);
    ctl_answer_free(answer);
    return CTL_EXIT_SUCCESS;
}

static const struct ctl_flag put_flags[] = {
    CTL_BOOL("ignore-lease", "keep the key's current lease"),
    CTL_BOOL("ignore-value", "keep the key's current value"),
    CTL_STRING("lease", "0", "attach the key to this lease (hexadecimal ID)"),
    CTL_BOOL("prev-kv", "also print the previous key and value"),
    CTL_INT("ttl", "0", "if given, attach the key to a new lease of this many seconds"),
    CTL_FLAGS_END};
const struct ctl_command cmd_put = {
    .use = "put [options] <key> <value> (<value> can also be given from stdin)",
    .summary = "Set the value of a key",
    .description = "If <value> is omitted and --ignore-value is not given, the value is read\n"
                   "from standard input:\n\n"
                   "$ put <key> < file\n\n"
                   "A key or value that begins with '-' must come after '--':\n\n"
                   "$ put -- <key> <value>",
    .flags = put_flags,
    .run = run_put,
};

/* ---- get ---- */

static bool same_word(const char *text, const char *word)
{
    return strcasecmp(text, word) == 0;
}

static void get_order(const struct ctl_args *a, Etcdserverpb__RangeRequest *ret)
{
    static const struct {
        const char *name;
        Etcdserverpb__RangeRequest__SortTarget target;
    } targets[] = {{"CREATE", ETCDSERVERPB__RANGE_REQUEST__SORT_TARGET__CREATE},
                   {"KEY", ETCDSERVERPB__RANGE_REQUEST__SORT_TARGET__KEY},
                   {"MODIFY", ETCDSERVERPB__RANGE_REQUEST__SORT_TARGET__MOD},
                   {"VALUE", ETCDSERVERPB__RANGE_REQUEST__SORT_TARGET__VALUE},
                   {"VERSION", ETCDSERVERPB__RANGE_REQUEST__SORT_TARGET__VERSION}};
    const char *order = ctl_args_string(a, "order"), *target = ctl_args_string(a, "sort-by");

    if (same_word(order, "ASCEND"))
        ret->sort_order = ETCDSERVERPB__RANGE_REQUEST__SORT_ORDER__ASCEND;
    else if (same_word(order, "DESCEND"))
        ret->sort_order = ETCDSERVERPB__RANGE_REQUEST__SORT_ORDER__DESCEND;
    else if (*order != '\0')
        ctl_die(CTL_EXIT_BAD_FEATURE, "bad sort order %s", order);
    if (*target == '\0')
        return;
    for (size_t i = 0; i < ARRAY_LEN(targets); i++)
        if (same_word(target, targets[i].name)) {
            ret->sort_target = targets[i].target;
            /* the ascending order of keys is the store's own */
            if (ret->sort_order == ETCDSERVERPB__RANGE_REQUEST__SORT_ORDER__ASCEND &&
                ret->sort_target == ETCDSERVERPB__RANGE_REQUEST__SORT_TARGET__KEY)
                ret->sort_order = ETCDSERVERPB__RANGE_REQUEST__SORT_ORDER__NONE;
            return;
        }
    ctl_die(CTL_EXIT_BAD_FEATURE, "bad sort target %s", target);
}

void cmd_get_request(const struct ctl_args *a, Etcdserverpb__RangeRequest *ret)
{
    bool prefix = ctl_args_bool(a, "prefix"), from_key = ctl_args_bool(a, "from-key");
    bool keys_only = ctl_args_bool(a, "keys-only"), count_only = ctl_args_bool(a, "count-only");
    const char *consistency = ctl_args_string(a, "consistency");

    *ret = (Etcdserverpb__RangeRequest)ETCDSERVERPB__RANGE_REQUEST__INIT;
    if (a->argc == 0)
        ctl_die(CTL_EXIT_BAD_ARGS,
                "get command needs one argument as key and an optional argument as range_end");
    if (prefix && from_key)
        ctl_die(CTL_EXIT_BAD_ARGS,
                "`--prefix` and `--from-key` cannot be set at the same time, choose one");
    if (keys_only && count_only)
        ctl_die(CTL_EXIT_BAD_ARGS,
                "`--keys-only` and `--count-only` cannot be set at the same time, choose one");
    if (strcmp(consistency, "s") == 0)
        ret->serializable = true;
    else if (strcmp(consistency, "l") != 0)
        ctl_die(CTL_EXIT_BAD_FEATURE, "unknown consistency flag \"%s\"", consistency);
    ret->key = ctl_data(a->argv[0]);
    if (a->argc > 1) {
        if (prefix || from_key)
            ctl_die(CTL_EXIT_BAD_ARGS, "too many arguments, only accept one argument when "
                                       "`--prefix` or `--from-key` is set");
        ret->range_end = ctl_data(a->argv[1]);
    }
    ret->limit = ctl_args_int(a, "limit");
    ret->revision = ctl_args_int(a, "rev");
    get_order(a, ret);
    if (prefix || from_key) {
        if (ret->key.len == 0) {
            ret->key = ret->range_end = ctl_zero_byte();
        } else {
            ret->range_end = prefix ? ctl_prefix_end(ret->key) : ctl_zero_byte();
        }
    }
    ret->keys_only = keys_only;
    ret->count_only = count_only;
    ret->min_create_revision = ctl_args_int(a, "min-create-rev");
    ret->max_create_revision = ctl_args_int(a, "max-create-rev");
    ret->min_mod_revision = ctl_args_int(a, "min-mod-rev");
    ret->max_mod_revision = ctl_args_int(a, "max-mod-rev");
    if (ret->max_create_revision != 0 && ret->min_create_revision > ret->max_create_revision)
        ctl_die(CTL_EXIT_BAD_FEATURE,
                "getMinCreateRev(=%" PRId64 ") > getMaxCreateRev(=%" PRId64 ")",
                ret->min_create_revision, ret->max_create_revision);
    if (ret->max_mod_revision != 0 && ret->min_mod_revision > ret->max_mod_revision)
        ctl_die(CTL_EXIT_BAD_FEATURE, "getMinModRev(=%" PRId64 ") > getMaxModRev(=%" PRId64 ")",
                ret->min_mod_revision, ret->max_mod_revision);
}

struct get_stream {
    struct ctl *c;
    bool value_only, done;
    int code;
    char *error;
    struct buf whole; /* The parts, encoded one after the other, decode as one response. */
};

static void on_part(void *user, struct bytes message)
{
    struct get_stream *s = user;
    Etcdserverpb__RangeStreamResponse *part =
        etcdserverpb__range_stream_response__unpack(NULL, message.len, message.data);

    if (part == NULL)
        ctl_die(CTL_EXIT_ERROR, "a part of the response cannot be decoded");
    if (part->range_response != NULL && s->c->format == CTL_FORMAT_SIMPLE) {
        print_get(s->c, part->range_response, s->value_only);
    } else if (part->range_response != NULL) {
        const ProtobufCMessage *m = &part->range_response->base;
        size_t size = protobuf_c_message_get_packed_size(m);

        s->whole.len += protobuf_c_message_pack(m, buf_reserve(&s->whole, size + 1));
    }
    etcdserverpb__range_stream_response__free_unpacked(part, NULL);
}

static void on_parts_done(void *user, int code, const char *message)
{
    struct get_stream *s = user;

    s->done = true;
    s->code = code;
    s->error = xstrdup(message);
}

/* The simple format prints each part as it comes. The others describe one whole response. */
static void get_streamed(struct ctl *c, const Etcdserverpb__RangeRequest *request, bool value_only)
{
    static const struct grpc_rpc_handler handler = {.on_message = on_part,
                                                    .on_done = on_parts_done};
    struct get_stream s = {.c = c, .value_only = value_only};
    Etcdserverpb__RangeResponse *whole;

    grpc_rpc_start(ctl_connect(c), &(struct grpc_rpc_args){.method = &etcd_method_range_stream,
                                                           .request = &request->base,
                                                           .timeout_ns = c->command_ns,
                                                           .handler = &handler,
                                                           .user = &s});
    while (!s.done)
        loop_run_once(c->loop, 1000);
    if (s.code != 0)
        ctl_die(CTL_EXIT_ERROR, "%s", s.error);
    free(s.error);
    whole = etcdserverpb__range_response__unpack(NULL, s.whole.len, s.whole.data);
    assert(whole != NULL);
    buf_fini(&s.whole);
    print_get(c, whole, value_only);
    ctl_answer_free(whole);
}

static int run_get(struct ctl *c, struct ctl_args *a)
{
    bool value_only = ctl_args_bool(a, "print-value-only"), prints_number;
    Etcdserverpb__RangeRequest request;
    Etcdserverpb__RangeResponse *answer;

    cmd_get_request(a, &request);
    ctl_globals(c);
    prints_number = request.count_only && c->format == CTL_FORMAT_SIMPLE;
    if (ctl_args_bool(a, "stream") && !prints_number) {
        get_streamed(c, &request, value_only);
        return CTL_EXIT_SUCCESS;
    }
    answer = ctl_ask(c, &etcd_method_range, &request);
    if (request.count_only && c->format != CTL_FORMAT_FIELDS && !prints_number)
        ctl_die(CTL_EXIT_BAD_ARGS, "--count-only is only for `--write-out=fields`");
    if (value_only && c->format != CTL_FORMAT_SIMPLE)
        ctl_die(CTL_EXIT_BAD_ARGS, "print-value-only is only for `--write-out=simple`");
    if (prints_number)
        printf("%" PRId64 "\n", answer->count);
    else
        print_get(c, answer, value_only);
    ctl_answer_free(answer);
    return CTL_EXIT_SUCCESS;
}

static const struct ctl_flag get_flags[] = {
    CTL_STRING("consistency", "l",
               "l (linearizable) or s (serializable: needs no quorum, but may be stale)"),
    CTL_BOOL("count-only", "print only the number of keys, in the format simple or fields"),
    CTL_BOOL("from-key", "get all keys from <key> on, in byte order"),
    CTL_BOOL("keys-only", "omit the values"),
    CTL_INT("limit", "0", "return at most this many keys; 0 means no limit"),
    CTL_INT("max-create-rev", "0", "only keys created at or before this revision"),
    CTL_INT("max-mod-rev", "0", "only keys last modified at or before this revision"),
    CTL_INT("min-create-rev", "0", "only keys created at or after this revision"),
    CTL_INT("min-mod-rev", "0", "only keys last modified at or after this revision"),
    CTL_STRING("order", "", "sort order: ASCEND (the default) or DESCEND"),
    CTL_BOOL("prefix", "get all keys that begin with <key>"),
    CTL_BOOL("print-value-only", "omit the keys in the simple output format"),
    CTL_INT("rev", "0", "read as of this revision; 0 means the latest"),
    CTL_STRING("sort-by", "", "field to sort by: KEY, VALUE, VERSION, CREATE or MODIFY"),
    CTL_BOOL("stream", "receive the result in parts; the output is the same"),
    CTL_FLAGS_END};
const struct ctl_command cmd_get = {
    .use = "get [options] <key> [range_end]",
    .summary = "Read a key or a range of keys",
    .flags = get_flags,
    .run = run_get,
};

/* ---- del ---- */

void cmd_del_request(const struct ctl_args *a, Etcdserverpb__DeleteRangeRequest *ret)
{
    bool prefix = ctl_args_bool(a, "prefix"), from_key = ctl_args_bool(a, "from-key");

    *ret = (Etcdserverpb__DeleteRangeRequest)ETCDSERVERPB__DELETE_RANGE_REQUEST__INIT;
    if (a->argc == 0 || a->argc > 2)
        ctl_die(CTL_EXIT_BAD_ARGS,
                "del command needs one argument as key and an optional argument as range_end");
    if (prefix && from_key)
        ctl_die(CTL_EXIT_BAD_ARGS,
                "`--prefix` and `--from-key` cannot be set at the same time, choose one");
    ret->key = ctl_data(a->argv[0]);
    if (a->argc > 1) {
        if (prefix || from_key)
            ctl_die(CTL_EXIT_BAD_ARGS, "too many arguments, only accept one argument when "
                                       "`--prefix` or `--from-key` is set");
        ret->range_end = ctl_data(a->argv[1]);
    }
    if (prefix && ret->key.len == 0) {
        ret->key = ret->range_end = ctl_zero_byte();
    } else if (prefix) {
        ret->range_end = ctl_prefix_end(ret->key);
    } else if (from_key) {
        if (ret->key.len == 0)
            ret->key = ctl_zero_byte();
        ret->range_end = ctl_zero_byte();
    }
    ret->prev_kv = ctl_args_bool(a, "prev-kv");
}

static int run_del(struct ctl *c, struct ctl_args *a)
{
    Etcdserverpb__DeleteRangeRequest request;
    Etcdserverpb__DeleteRangeResponse *answer;

    cmd_del_request(a, &request);
    answer = ctl_ask(c, &etcd_method_delete, &request);
    print_delete(c, answer);
    ctl_answer_free(answer);
    return CTL_EXIT_SUCCESS;
}

static const struct ctl_flag del_flags[] = {
    CTL_BOOL("from-key", "delete all keys from <key> on, in byte order"),
    CTL_BOOL("prefix", "delete all keys that begin with <key>"),
    CTL_BOOL("prev-kv", "also print the deleted keys and values"),
    CTL_BOOL("range", "no effect; accepted for etcd compatibility"), CTL_FLAGS_END};
const struct ctl_command cmd_del = {
    .use = "del [options] <key> [range_end]",
    .summary = "Delete a key, or the keys from <key> up to but excluding range_end",
    .flags = del_flags,
    .run = run_del,
};

/* ---- compaction ---- */

static int run_compaction(struct ctl *c, struct ctl_args *a)
{
    Etcdserverpb__CompactionRequest request = ETCDSERVERPB__COMPACTION_REQUEST__INIT;
    char *why = NULL;

    if (a->argc != 1)
        ctl_die(CTL_EXIT_BAD_ARGS, "compaction command needs 1 argument");
    if (ctl_parse_int(a->argv[0], 10, &request.revision, &why) != 0)
        ctl_die(CTL_EXIT_ERROR, "%s", why);
    request.physical = ctl_args_bool(a, "physical");
    ctl_answer_free(ctl_ask(c, &etcd_method_compact, &request));
    printf("compacted revision %" PRId64 "\n", request.revision);
    return CTL_EXIT_SUCCESS;
}

static const struct ctl_flag compaction_flags[] = {
    CTL_BOOL("physical", "wait until the old revisions are deleted from storage"), CTL_FLAGS_END};
const struct ctl_command cmd_compaction = {
    .use = "compaction [options] <revision>",
    .summary = "Discard the key history before a revision",
    .flags = compaction_flags,
    .run = run_compaction,
};
