/* See incarnation.h. A client port reports "NUMBER;MARKS", and a peer port has a field for each. */
#include "lib/client/incarnation.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "lib/http/http_client.h"
#include "lib/server/request.h"
#include "lib/util/macros.h"
#include "lib/util/xmalloc.h"

static bool has_mark(const struct marks *m, uint64_t mark)
{
    for (size_t i = 0; i < ARRAY_LEN(m->list) && m->list[i] != 0; i++)
        if (m->list[i] == mark)
            return true;
    return false;
}

bool marks_overlap(const struct marks *a, const struct marks *b)
{
    for (size_t i = 0; i < ARRAY_LEN(a->list) && a->list[i] != 0; i++)
        if (has_mark(b, a->list[i]))
            return true;
    return false;
}

static bool add_mark(struct marks *to, uint64_t mark)
{
    if (mark == 0 || has_mark(to, mark))
        return false;
    memmove(to->list + 1, to->list, sizeof(to->list) - sizeof(*to->list));
    to->list[0] = mark;
    return true;
}

bool marks_add(struct marks *to, const struct marks *from)
{
    bool is_news = false;

    for (size_t i = ARRAY_LEN(from->list); i > 0; i--)
        is_news = add_mark(to, from->list[i - 1]) || is_news;
    return is_news;
}

static char *copy_of(struct bytes text)
{
    return text.len != 0 ? xstrndup((const char *)text.data, text.len) : xstrdup("");
}

struct marks marks_parse(struct bytes text)
{
    CLEANUP(freep) char *copy = copy_of(text);
    struct marks m = {0};
    size_t count = 0;

    for (char *rest = copy; rest != NULL && count < ARRAY_LEN(m.list);) {
        m.list[count] = strtoull(strsep(&rest, ","), NULL, 16);
        count += m.list[count] != 0;
    }
    return m;
}

void marks_put(struct buf *out, const struct marks *m)
{
    buf_appendf(out, "%" PRIx64, m->list[0]);
    for (size_t i = 1; i < ARRAY_LEN(m->list) && m->list[i] != 0; i++)
        buf_appendf(out, ",%" PRIx64, m->list[i]);
}

bool incarnations_differ(struct incarnation a, struct incarnation b)
{
    if (marks_are_known(&a.marks) && marks_are_known(&b.marks) &&
        !marks_overlap(&a.marks, &b.marks))
        return true;
    return a.is_known && b.is_known && a.number != b.number;
}

bool incarnation_is_pending(const struct http_call *call)
{
    return bytes_eq(http_call_header(call, SERVER_INCARNATION_FIELD),
                    BYTES_LIT(SERVER_INCARNATION_PENDING));
}

static struct incarnation parse(struct bytes field, struct bytes marks)
{
    CLEANUP(freep) char *text = copy_of(field);
    const char *separator = strchr(text, ';');
    struct incarnation result = {0};

    if (field.len == 0 || bytes_eq(field, BYTES_LIT(SERVER_INCARNATION_PENDING)))
        return result;
    if (separator != NULL && separator[1] != '\0')
        marks = bytes_str(separator + 1);
    result.is_known = true;
    result.number = strtoull(text, NULL, 16);
    result.marks = marks_parse(marks);
    result.awaits_marks = marks.len != 0 && !marks_are_known(&result.marks);
    return result;
}

struct incarnation incarnation_parse(struct bytes field)
{
    return parse(field, BYTES_EMPTY);
}

struct incarnation incarnation_of_response(const struct http_call *call)
{
    return parse(http_call_header(call, SERVER_INCARNATION_FIELD),
                 http_call_header(call, "x-conclave-marks"));
}

void incarnation_put(struct buf *out, const struct incarnation *incarnation)
{
    if (!incarnation->is_known)
        return;
    buf_appendf(out, "%" PRIx64, incarnation->number);
    if (!incarnation->awaits_marks && !marks_are_known(&incarnation->marks))
        return;
    buf_append_u8(out, ';');
    marks_put(out, &incarnation->marks);
}
