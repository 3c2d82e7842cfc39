/*
 * Runs the targets without libFuzzer: a fixed number of runs, each with an input that follows from its
 * number alone, so a failure is a number that anyone can run again.
 *
 * usage: fuzz                          each target as often as ./check does
 *        fuzz TARGET [FIRST [COUNT]]   these runs of one target
 *        fuzz TARGET FILE...           the target on the bytes of files
 *        fuzz --long TARGET            as many runs as ./check long makes
 *        fuzz --corpus TARGET DIR      writes the target's valid inputs, for libFuzzer to begin with
 *
 * The inputs are the target's seeds, the files in regressions/TARGET, and changes of either. A process of
 * its own runs each target: when it dies, or a run is not over in RUN_SECONDS_MAX, its number is told.
 */
#include <dirent.h>
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

#include "lib/util/macros.h"
#include "lib/util/prng.h"
#include "lib/util/xmalloc.h"
#include "tests/fuzz/fuzz.h"

enum {
    RUN_SECONDS_MAX =
        120, /* none takes a hundredth of it, also with sanitizers on a busy machine */
    INPUT_BYTES_MAX = 64 << 10,
    EDITS_MAX = 4,
};

/* ---- inputs ---- */

static bool read_file(const char *path, struct buf *ret)
{
    FILE *f = fopen(path, "rb");
    size_t n;

    if (f == NULL)
        return false;
    while ((n = fread(buf_reserve(ret, 4096), 1, 4096, f)) > 0)
        ret->len += n;
    fclose(f);
    return true;
}

static int by_name(const void *a, const void *b)
{
    return strcmp(*(char *const *)a, *(char *const *)b);
}

/* In the order of their names: a run's number must mean the same everywhere. */
static void add_regressions(struct fuzz_corpus *c, const char *target)
{
    CLEANUP(freep) char *path = xasprintf("%s/%s", FUZZ_REGRESSIONS, target);
    DIR *dir = opendir(path);
    const struct dirent *entry;
    char **names = NULL;
    size_t count = 0;

    while (dir != NULL && (entry = readdir(dir)) != NULL) {
        if (entry->d_name[0] == '.')
            continue;
        names = xreallocarray(names, count + 1, sizeof(*names));
        names[count++] = xasprintf("%s/%s", path, entry->d_name);
    }
    if (dir != NULL)
        closedir(dir);
    if (count > 0)
        qsort(names, count, sizeof(*names), by_name);
    for (size_t i = 0; i < count; i++) {
        CLEANUP(buf_fini) struct buf b = BUF_INIT;

        if (read_file(names[i], &b))
            fuzz_add(c, buf_bytes(&b));
        free(names[i]);
    }
    free(names);
}

static struct fuzz_corpus corpus_of(const struct fuzz_target *t)
{
    struct fuzz_corpus c = {0};

    t->seed(&c);
    add_regressions(&c, t->name);
    return c;
}

/* Numbers that lengths, counts and revisions go wrong at. */
static uint64_t odd_number(struct prng *p, size_t len)
{
    const uint64_t numbers[] = {0,          1,
                                2,          len,
                                len - 1,    127,
                                128,        255,
                                256,        UINT16_MAX,
                                UINT32_MAX, INT32_MAX,
                                INT64_MAX,  (uint64_t)INT64_MAX + 1,
                                UINT64_MAX, UINT64_MAX - 1};

    return numbers[prng_below(p, ARRAY_LEN(numbers))];
}

static void put_number(struct prng *p, struct buf *b, size_t at)
{
    static const size_t widths[] = {1, 2, 4, 8};
    size_t width = MIN(widths[prng_below(p, ARRAY_LEN(widths))], b->len - at);
    uint64_t number = odd_number(p, b->len);
    bool big_endian = prng_below(p, 2) == 0;

    for (size_t i = 0; i < width; i++)
        b->data[at + i] = (uint8_t)(number >> 8 * (big_endian ? width - 1 - i : i));
}

/* Puts `run` in front of position `at`. */
static void insert(struct buf *b, size_t at, struct bytes run)
{
    CLEANUP(buf_fini) struct buf rest = BUF_INIT;

    buf_append_bytes(&rest, bytes_after(buf_bytes(b), at));
    b->len = at;
    buf_append_bytes(b, run);
    buf_append_bytes(b, buf_bytes(&rest));
}

static void repeat(struct buf *b, size_t at, size_t len)
{
    CLEANUP(buf_fini) struct buf run = BUF_INIT;

    buf_append(&run, b->data + at, len);
    insert(b, at, buf_bytes(&run));
}

static void edit(struct prng *p, const struct fuzz_corpus *c, struct buf *b)
{
    const struct buf *other = &c->inputs[prng_below(p, c->count)];
    size_t at = b->len > 0 ? prng_below(p, b->len) : 0;
    size_t len = b->len > 0 ? 1 + prng_below(p, MIN(b->len - at, 64)) : 0;
    uint8_t random[8];

    switch (b->len == 0 ? 5 : prng_below(p, 8)) {
    case 0:
        b->data[at] ^= (uint8_t)(1U << prng_below(p, 8));
        break;
    case 1:
        b->data[at] = (uint8_t)prng_next(p);
        break;
    case 2:
    case 3:
        put_number(p, b, at);
        break;
    case 4:
        memmove(b->data + at, b->data + at + len, b->len - at - len);
        b->len -= len;
        break;
    case 5:
        for (size_t i = 0; i < sizeof(random); i++)
            random[i] = (uint8_t)prng_next(p);
        insert(b, at, bytes_of(random, 1 + prng_below(p, sizeof(random))));
        break;
    case 6:
        repeat(b, at, len);
        break;
    case 7: /* the end of another one */
        b->len = at;
        if (other->len > at)
            buf_append(b, other->data + at, other->len - at);
        break;
    }
}

static void make_input(const struct fuzz_corpus *c, uint64_t number, struct buf *ret)
{
    struct prng p;

    buf_clear(ret);
    if (number < c->count) { /* each as it is, first */
        buf_append_bytes(ret, buf_bytes(&c->inputs[number]));
        return;
    }
    prng_init(&p, number);
    buf_append_bytes(ret, buf_bytes(&c->inputs[prng_below(&p, c->count)]));
    for (uint64_t edits = 1 + prng_below(&p, EDITS_MAX); edits > 0; edits--)
        edit(&p, c, ret);
    ret->len = MIN(ret->len, (size_t)INPUT_BYTES_MAX);
}

/* ---- runs ---- */

static void run_once(const struct fuzz_target *t, struct bytes input)
{
    uint8_t *exact = xmalloc(MAX(input.len, (size_t)1));

    if (input.len > 0)
        memcpy(exact, input.data, input.len);
    alarm(RUN_SECONDS_MAX);
    t->run(bytes_of(exact, input.len));
    free(exact);
}

static void run_many(const struct fuzz_target *t, uint64_t first, uint64_t count, uint64_t *number)
{
    struct fuzz_corpus c = corpus_of(t);
    struct buf input = BUF_INIT;

    for (*number = first; *number < first + count; ++*number) {
        make_input(&c, *number, &input);
        run_once(t, buf_bytes(&input));
    }
    buf_fini(&input);
    fuzz_corpus_fini(&c);
}

/* In a child, which may die. */
static bool run_target(const struct fuzz_target *t, uint64_t first, uint64_t count)
{
    uint64_t *number =
        mmap(NULL, sizeof(*number), PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    int status = -1;
    pid_t pid;

    if (number == MAP_FAILED || (pid = fork()) < 0) {
        perror("fuzz");
        return false;
    }
    if (pid == 0) {
        run_many(t, first, count, number);
        exit(EXIT_SUCCESS); /* looks for leaks */
    }
    waitpid(pid, &status, 0);
    if (status == 0)
        printf("%s: %" PRIu64 " runs\n", t->name, count);
    else if (WIFSIGNALED(status) && WTERMSIG(status) == SIGALRM)
        printf("%s: run %" PRIu64 " is not over after %d s; again: fuzz %s %" PRIu64 " 1\n",
               t->name, *number, RUN_SECONDS_MAX, t->name, *number);
    else
        printf("%s: run %" PRIu64 " failed; again: fuzz %s %" PRIu64 " 1\n", t->name, *number,
               t->name, *number);
    munmap(number, sizeof(*number));
    return status == 0;
}

static int run_files(const struct fuzz_target *t, char **paths)
{
    for (; *paths != NULL; paths++) {
        CLEANUP(buf_fini) struct buf input = BUF_INIT;

        if (!read_file(*paths, &input)) {
            perror(*paths);
            return EXIT_FAILURE;
        }
        run_once(t, buf_bytes(&input));
        printf("%s: ended\n", *paths);
    }
    return EXIT_SUCCESS;
}

static int write_corpus(const struct fuzz_target *t, const char *dir)
{
    struct fuzz_corpus c = corpus_of(t);
    int status = EXIT_SUCCESS;

    for (size_t i = 0; i < c.count && status == EXIT_SUCCESS; i++) {
        CLEANUP(freep) char *path = xasprintf("%s/%s-%zu", dir, t->name, i);
        FILE *f = fopen(path, "wb");

        if (f == NULL || fwrite(c.inputs[i].data, 1, c.inputs[i].len, f) != c.inputs[i].len) {
            perror(path);
            status = EXIT_FAILURE;
        }
        if (f != NULL)
            fclose(f);
    }
    fuzz_corpus_fini(&c);
    return status;
}

static const struct fuzz_target *find(const char *name)
{
    const struct fuzz_target *t = fuzz_find(name);

    if (t != NULL)
        return t;
    fprintf(stderr, "there is no target %s; there are:", name);
    for (size_t i = 0; i < fuzz_target_count; i++)
        fprintf(stderr, " %s", fuzz_targets[i]->name);
    fprintf(stderr, "\n");
    exit(2);
}

static bool read_number(const char *text, uint64_t *ret)
{
    char *end;

    *ret = strtoull(text, &end, 10);
    return end != text && *end == '\0';
}

int main(int argc, char **argv)
{
    const struct fuzz_target *t;
    uint64_t first = 0, count = 0;
    bool ok = true;

    fuzz_prepare();
    setvbuf(stdout, NULL, _IOLBF, 0);
    if (argc == 1) {
        for (size_t i = 0; i < fuzz_target_count; i++)
            ok = run_target(fuzz_targets[i], 0, fuzz_targets[i]->runs) && ok;
        return ok ? EXIT_SUCCESS : EXIT_FAILURE;
    }
    if (argc == 4 && strcmp(argv[1], "--corpus") == 0)
        return write_corpus(find(argv[2]), argv[3]);
    if (argc == 3 && strcmp(argv[1], "--long") == 0) {
        t = find(argv[2]);
        return run_target(t, 0, t->long_runs) ? EXIT_SUCCESS : EXIT_FAILURE;
    }
    t = find(argv[1]);
    if (argc > 2 && !read_number(argv[2], &first))
        return run_files(t, argv + 2);
    if (argc <= 3 || !read_number(argv[3], &count))
        count = t->runs;
    return run_target(t, first, count) ? EXIT_SUCCESS : EXIT_FAILURE;
}
