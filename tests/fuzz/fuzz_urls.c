/* URLs and lists of them, from flags, files and other members. What parses has a text that parses as the
 * same. */
#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"
#include "lib/util/net/url.h"
#include "tests/fuzz/fuzz.h"

static void read_url(struct bytes text)
{
    CLEANUP(freep) char *error = NULL;
    struct url u, again;
    int r;

    if (url_parse(text, &u, &error) != 0) {
        assert(error != NULL);
        return;
    }
    url_dial_host(&u);
    r = url_parse(bytes_str(u.text), &again, &error);
    assert(r == 0);
    assert(strcmp(u.text, again.text) == 0);
    assert(strcmp(u.host, again.host) == 0 && strcmp(u.port, again.port) == 0);
    url_fini(&again);
    url_fini(&u);
}

static void run(struct bytes input)
{
    CLEANUP(freep) char *error = NULL;
    struct url_list list;

    read_url(input);
    if (url_list_parse(input, &list, &error) == 0) {
        free(url_list_join(&list));
        url_list_fini(&list);
    } else {
        assert(error != NULL);
    }
    url_list_split(input, &list);
    url_list_fini(&list);
}

static void seed(struct fuzz_corpus *c)
{
    static const char *const texts[] = {"http://127.0.0.1:2379", "https://[::1]:2379,http://a.b:1",
                                        "unix:///tmp/x", " HTTP://localhost:80 , unixs://x"};

    for (size_t i = 0; i < ARRAY_LEN(texts); i++)
        fuzz_add(c, bytes_str(texts[i]));
}

const struct fuzz_target fuzz_urls = {
    .name = "urls", .runs = 30000, .long_runs = 100000, .seed = seed, .run = run};
