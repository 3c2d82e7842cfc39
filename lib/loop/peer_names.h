/* The address of the other end of a connection, and its names. */
#ifndef CONCLAVE_LOOP_PEER_NAMES_H
#define CONCLAVE_LOOP_PEER_NAMES_H

#include <netinet/in.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/socket.h>

struct loop;
struct loop_timer;

enum {
    PEER_ADDRESSES_MAX = 8, /* of one host name */
    PEER_NAMES_MAX = 128,   /* of one certificate */
};

/* ---- peer_address.c ---- */

socklen_t peer_address_len(const struct sockaddr_storage *a);
void peer_address_format(const struct sockaddr_storage *a, char *to, size_t size); /* no port */
bool peer_address_parse(const char *text, struct sockaddr_storage *ret);           /* false: none */
bool peer_address_same_host(const struct sockaddr_storage *a, const struct sockaddr_storage *b);
bool peer_address_is_any(const struct sockaddr_storage *a);
uint16_t peer_address_port(const struct sockaddr_storage *a);
void peer_address_clear_port(struct sockaddr_storage *a);

/* ---- peer_names.c ---- */

struct peer_lookup;
typedef void (*peer_lookup_cb)(void *user, const struct peer_lookup *answer);
struct peer_lookup {
    peer_lookup_cb done; /* loop thread only, as user and timer */
    void *user;
    struct loop_timer *timer;
    atomic_int state;
    char *host, *port;
    char *names[PEER_NAMES_MAX];
    size_t name_count;
    struct sockaddr_storage from;
    /* the answer */
    struct sockaddr_storage addresses[PEER_ADDRESSES_MAX];
    size_t address_count;
    bool matches;
};
/* Both answer later, never from within the call, and free the lookup then. */
struct peer_lookup *peer_lookup_host(struct loop *loop, const char *host, const char *port,
                                     peer_lookup_cb cb, void *user);
/* Is one of the names a name of `from`? "*.example.com" is all names that end so. */
struct peer_lookup *peer_lookup_names(struct loop *loop, char **names, size_t count,
                                      const struct sockaddr_storage *from, peer_lookup_cb cb,
                                      void *user);
void peer_lookup_forget(struct peer_lookup *lookup); /* NULL is fine */

/* ---- peer_reverse.c: not for the loop's thread ---- */

/* Whether the address has a name that `is_it` accepts. */
typedef bool (*peer_name_test)(const void *user, const char *name);
bool peer_reverse_by_file(const char *address, peer_name_test is_it, const void *user);
/* Takes seconds when no name server answers. */
bool peer_reverse_by_network(const char *address, peer_name_test is_it, const void *user);
/* The part of it that reads a name server's answer. */
bool peer_reverse_in_answer(const uint8_t *answer, size_t len, peer_name_test is_it,
                            const void *user);
extern const char *peer_hosts_file; /* tests have their own */

#endif
