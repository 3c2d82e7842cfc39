/* What store.c needs from a kind of store. It has validated the names, and adds them to errors. */
#ifndef CONCLAVE_ARCHIVE_STORE_BACKEND_H
#define CONCLAVE_ARCHIVE_STORE_BACKEND_H

#include "archive/store/store.h"

struct store_listing {
    const char *prefix;
    store_visit *visit;
    void *user;
};

struct store_backend {
    int (*create)(struct store *s, struct io_error *e); /* may be NULL */
    /* Returns 1, with an error, if the object may be complete; store.c then reads it back. */
    int (*put)(struct store *s, const char *name, struct source *data, struct io_error *e);
    struct source *(*get)(struct store *s, const char *name, struct io_error *e);
    int (*remove)(struct store *s, const char *name, struct io_error *e);
    int (*list)(struct store *s, const struct store_listing *l, struct io_error *e);
    int (*clean)(struct store *s, const char *prefix, unsigned int age_s, struct io_error *e);
    void (*free)(struct store *s);
    bool (*is_versioned)(struct store *s); /* may be NULL */
};

/* A backend embeds this, and sets `backend`. */
struct store {
    const struct store_backend *backend;
    char *location;
    const atomic_bool *cancel;
};

struct store *dir_store_open(const struct store_options *o);
struct store *s3_store_open(const char *location, const struct store_options *o,
                            struct io_error *e);

static inline bool store_is_given(const char *option)
{
    return option != NULL && *option != '\0';
}

static inline int store_check_cancel(const atomic_bool *cancel, struct io_error *e)
{
    return cancel != NULL && atomic_load(cancel) ? io_fail(e, IO_CANCELLED, "cancelled") : 0;
}

static inline bool store_name_is_valid(const char *name)
{
    size_t len = strlen(name);

    return len > 0 && name[0] != '.' && name[0] != '/' && name[len - 1] != '/' &&
           strstr(name, "/.") == NULL && strstr(name, "//") == NULL;
}

#endif
