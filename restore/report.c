/* See report.h. */
#include "restore/report.h"

#include <stdbool.h>
#include <stdio.h>
#include "lib/util/buf.h"
#include "lib/util/text/go_text.h"
#include "lib/util/macros.h"

static bool is_json;

void report_as_json(void)
{
    is_json = true;
}

void report(enum report_kind kind, const char *text)
{
    static const char *const fields[] = {"progress", "warning", "error"};
    static const char *const prefixes[] = {"", "Warning: ", "Error: "};
    CLEANUP(buf_fini) struct buf quoted = BUF_INIT;

    go_text_json(&quoted, bytes_str(text));
    if (is_json)
        fprintf(stderr, "{\"%s\":%.*s}\n", fields[kind], (int)quoted.len,
                (const char *)quoted.data);
    else
        fprintf(stderr, "%s%s\n", prefixes[kind], text);
}
