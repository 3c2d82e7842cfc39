/* See xml.h. */
#include "archive/store/xml.h"

#include <ctype.h>
#include <expat.h>
#include <stdlib.h>
#include "lib/util/xmalloc.h"

enum { ELEMENTS_MAX = 1 << 19 }; /* A page of a listing has about 10,000. */

struct xml {
    char *name;
    struct buf text; /* If there is any, a NUL follows it. */
    size_t parent, descendant_count;
};

struct reading {
    XML_Parser parser;
    struct xml *all;
    size_t count, open;
};

static void on_start(void *user, const char *name, const char **attributes)
{
    struct reading *r = user;

    if ((r->count & (r->count + 1)) == 0)
        r->all = xreallocarray(r->all, 2 * r->count + 1, sizeof(*r->all));
    r->all[r->count] = (struct xml){.name = xstrdup(name), .parent = r->open};
    r->open = r->count++;
    if (r->count > ELEMENTS_MAX)
        XML_StopParser(r->parser, XML_FALSE);
}

static void on_end(void *user, const char *name)
{
    struct reading *r = user;

    r->all[r->open].descendant_count = r->count - r->open - 1;
    r->open = r->all[r->open].parent;
}

static void on_text(void *user, const char *text, int len)
{
    struct reading *r = user;

    buf_append(&r->all[r->open].text, text, (size_t)len);
    *buf_reserve(&r->all[r->open].text, 1) = '\0';
}

/* S3 sends no DTD, and the entities of one could expand to many times the response. */
static void on_doctype(void *user, const char *name, const char *system_id, const char *public_id,
                       int has_subset)
{
    XML_StopParser(((struct reading *)user)->parser, XML_FALSE);
}

struct xml *xml_parse(struct bytes document)
{
    struct reading r = {.parser = XML_ParserCreate(NULL)};
    enum XML_Status status;

    if (r.parser == NULL)
        return NULL;
    /* Some servers send spaces while they complete an upload, even before the XML declaration. */
    while (document.len > 0 && isspace(*document.data))
        document = bytes_of(document.data + 1, document.len - 1);
    XML_SetUserData(r.parser, &r);
    XML_SetElementHandler(r.parser, on_start, on_end);
    XML_SetCharacterDataHandler(r.parser, on_text);
    XML_SetStartDoctypeDeclHandler(r.parser, on_doctype);
    status = XML_Parse(r.parser, (const char *)document.data, (int)document.len, XML_TRUE);
    XML_ParserFree(r.parser);
    if (status == XML_STATUS_OK || r.all == NULL)
        return r.all;
    r.all->descendant_count = r.count - 1;
    xml_free(r.all);
    return NULL;
}

void xml_free(struct xml *root)
{
    for (size_t i = 0; root != NULL && i <= root->descendant_count; i++) {
        free(root[i].name);
        buf_fini(&root[i].text);
    }
    free(root);
}

bool xml_is(const struct xml *element, const char *name)
{
    return element != NULL && strcmp(element->name, name) == 0;
}

const struct xml *xml_next(const struct xml *outer, const struct xml *previous, const char *name)
{
    const struct xml *at = previous != NULL ? previous : outer;

    while (outer != NULL && ++at <= outer + outer->descendant_count)
        if (xml_is(at, name))
            return at;
    return NULL;
}

const char *xml_text(const struct xml *outer, const char *name)
{
    const struct xml *found = xml_next(outer, NULL, name);

    return found != NULL && found->text.len > 0 ? (const char *)found->text.data : "";
}

void xml_append_text(struct buf *to, const char *text)
{
    for (; *text != '\0'; text++)
        buf_append_bytes(to, *text == '&'   ? BYTES_LIT("&amp;")
                             : *text == '<' ? BYTES_LIT("&lt;")
                             : *text == '>' ? BYTES_LIT("&gt;")
                             : *text == '"' ? BYTES_LIT("&quot;")
                                            : bytes_of(text, 1));
}
