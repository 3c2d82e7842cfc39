/*
 * Whether each member's keyspace can be trusted. The own condition goes to the other members, the
 * log, the status line and the gatewayds.
 */
#ifndef CONCLAVE_RAFTD_REPAIR_CONDITION_H
#define CONCLAVE_RAFTD_REPAIR_CONDITION_H

#include <stdbool.h>
#include <stdint.h>
#include "lib/util/bytes.h"
#include "lib/util/macros.h"

struct buf;
struct condition;
struct consensus;
struct differences;
struct hashes;
struct peers;
struct raftd_members;
struct raftd_self;
struct repair_history;
struct stored_link;

/* The numbers travel between members. */
enum condition_state {
    CONDITION_UNKNOWN = 0, /* unreachable, without stored, or in dispute over chain or contents */
    CONDITION_REPAIRING = 1,
    CONDITION_HEALTHY = 2, /* A majority sides with it against any member that differs. */
};

struct condition_args {
    const struct raftd_self *self;
    const struct consensus *consensus;
    struct peers *peers;
    const struct raftd_members *members;
    struct stored_link *stored;
    struct hashes *hashes;
    const struct differences *differences;
    const struct repair_history *history;
    void (*on_change)(void *user); /* of condition_repair_text */
    void *user;
};

struct condition *condition_new(const struct condition_args *args);
void condition_free(struct condition *c);

/* Says what the repair is doing or waiting for. The text goes into JSON unescaped. */
void condition_set_repair(struct condition *c, const char *fmt, ...) PRINTF_LIKE(2, 3);
void condition_clear_repair(struct condition *c);
const char *condition_repair_text(const struct condition *c); /* "": no repair */
/* Says so and returns true if earlier repairs delay this one. */
bool condition_backs_off(struct condition *c);
/* Of any member, this one included. */
enum condition_state condition_of(const struct condition *c, uint64_t id);
/* Another member's hashes_confirmed_index. */
uint64_t condition_confirmed_index(const struct condition *c, uint64_t id);

int condition_on_peer(struct condition *c, uint64_t from, struct bytes body); /* 0 or -EBADMSG */
/* The member may come back without a log, and then reports nothing. */
void condition_on_down(struct condition *c, uint64_t id);
void condition_tick(struct condition *c);
void condition_metrics(const struct condition *c, struct buf *b);

#endif
