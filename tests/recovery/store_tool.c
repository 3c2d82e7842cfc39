/*
 * Gives tests the calls of archive/store, one for each run. Data is on standard input and output. A
 * failure prints "CODE: text" and exits with 1. SIGTERM cancels.
 *
 *   store_tool [-z] [-r RECIPIENT]... [-i IDENTITY] [-m MARKER] [-a ATTEMPTS] [-s STALL_S] COMMAND
 *   COMMAND: pack | unpack | check RECIPIENT | create LOCATION | put|get|delete LOCATION NAME |
 *            list LOCATION PREFIX COUNT_MAX | clean LOCATION PREFIX AGE_S
 */
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>
#include "lib/offsite/bucket.h"
#include "lib/stream/pack.h"
#include "archive/store/store.h"

static atomic_bool cancel;

static void on_signal(int number)
{
    (void)number;
    cancel = true;
}

static bool print_object(void *user, const struct store_object *o)
{
    long *left = user;

    printf("%" PRIu64 " %" PRId64 " %s\n", o->bytes, o->modified_ms, o->name);
    return --*left > 0;
}

static int print_source(struct source *in, struct io_error *e)
{
    int r = in != NULL ? source_copy(in, STDOUT_FILENO, "stdout", e) : -1;

    source_free(in);
    return r;
}

static int put(struct store *s, const char *name, const struct pack_options *o, struct io_error *e)
{
    CLEANUP(source_freep) struct source *in = pack(source_of_fd(STDIN_FILENO), o, e);
    struct store_digest digest;

    if (in == NULL || store_put(s, name, in, &digest, e) < 0)
        return -1;
    printf("%" PRIu64 " ", digest.bytes);
    for (size_t i = 0; i < SHA256_BYTES; i++)
        printf("%02x", digest.sha256[i]);
    return 0;
}

static int use_store(struct store_options *o, const struct pack_options *packing, char **words,
                     struct io_error *e)
{
    CLEANUP(store_freep) struct store *s = NULL;
    CLEANUP(offsite_settings_fini) struct offsite_settings settings = {0};
    struct store_options all;
    long left;

    if (bucket_read_settings(&(struct bucket_request){.location = words[1]}, &settings, e) < 0)
        return -1;
    all = settings_store_options(&settings);
    all.location = words[1];
    all.marker = o->marker;
    all.cancel = o->cancel;
    all.attempts = o->attempts;
    all.stall_s = o->stall_s;
    if ((s = store_open(&all, e)) == NULL)
        return -1;
    if (strcmp(words[0], "create") == 0)
        return store_create(s, e);
    if (strcmp(words[0], "put") == 0)
        return put(s, words[2], packing, e);
    if (strcmp(words[0], "get") == 0)
        return print_source(store_get(s, words[2], e), e);
    if (strcmp(words[0], "delete") == 0)
        return store_delete(s, words[2], e);
    if (strcmp(words[0], "clean") == 0)
        return store_clean(s, words[2], (unsigned int)strtoul(words[3], NULL, 10), e);
    left = strtol(words[3], NULL, 10);
    return store_list(s, words[2], print_object, &left, e);
}

static int run(int argc, char **argv, struct io_error *e)
{
    CLEANUP(buf_fini_secret) struct buf identity = BUF_INIT;
    const char *recipients[8];
    struct pack_options packing = {.recipients = recipients};
    struct store_options o = {.cancel = &cancel};

    for (int c; (c = getopt(argc, argv, "+zr:i:m:a:s:")) != -1;) {
        if (c == 'z')
            packing.compress = true;
        else if (c == 'r' && packing.recipient_count < ARRAY_LEN(recipients))
            recipients[packing.recipient_count++] = optarg;
        else if (c == 'm')
            o.marker = optarg;
        else if (c == 'a' || c == 's')
            *(c == 'a' ? &o.attempts : &o.stall_s) = (unsigned int)strtoul(optarg, NULL, 10);
        else if (c != 'i' || pack_read_identity(optarg, &identity, e) < 0)
            return -1;
    }
    if (strcmp(argv[optind], "pack") == 0)
        return print_source(pack(source_of_fd(STDIN_FILENO), &packing, e), e);
    if (strcmp(argv[optind], "unpack") == 0)
        return print_source(unpack(source_of_fd(STDIN_FILENO), "", buf_bytes(&identity), e), e);
    if (strcmp(argv[optind], "check") == 0)
        return pack_check_recipient(argv[optind + 1], e);
    return use_store(&o, &packing, argv + optind, e);
}

int main(int argc, char **argv)
{
    static const char *const codes[] = {
        [IO_OK] = "usage",           [IO_FAILED] = "failed", [IO_TRANSIENT] = "transient",
        [IO_NOT_FOUND] = "absent",   [IO_DENIED] = "denied", [IO_CORRUPT] = "corrupt",
        [IO_CANCELLED] = "cancelled"};
    struct io_error e = {0};

    signal(SIGTERM, on_signal);
    if (run(argc, argv, &e) == 0)
        return 0;
    fprintf(stderr, "%s: %s\n", codes[e.code], e.text);
    return 1;
}
