/* The state of the token service, shared by token_service.c, token_leader.c and token_follower.c. */
#ifndef CONCLAVE_STORED_AUTH_TOKEN_INTERNAL_H
#define CONCLAVE_STORED_AUTH_TOKEN_INTERNAL_H

#include "lib/util/buf.h"
#include "lib/util/containers/hmap.h"
#include "lib/util/containers/list.h"
#include "stored/auth/token_page.h"
#include "stored/auth/token_service.h"

struct loop_timer;

enum { TOKEN_TTL_MS_MIN = 1000 };

/* A follower's request, after PROTO_FORWARD_TOKENS. Its page follows once it knows the leader's epoch. */
struct token_request {
    uint64_t epoch;   /* of the leader; 0: unknown */
    uint64_t sent_ms; /* by the follower's clock */
    uint64_t pulled;  /* the last change of the leader's table that the follower has */
};

/* The leader's page follows. */
struct token_response {
    uint64_t epoch;
    uint64_t sent_ms; /* of the request */
    uint64_t now_ms, ttl_ms;
    uint64_t pushed; /* the last change of the follower's table that the leader took now, or 0 */
};

struct token_leader {
    uint64_t term;         /* 0: this member does not lead */
    uint64_t epoch;        /* names this table in this term */
    uint64_t ready_index;  /* it decides once it has applied this */
    uint64_t grace_end_ms; /* until then it waits for the tables of the others */
    struct hmap reported;  /* IDs of the members whose whole table has come in the grace period */
    uint64_t worked_ms, sweep_ms;
    uint64_t proposed_ms, proposed_end_index; /* of the last entry that is to end tokens */
    bool has_more_to_end;
};

struct token_follower {
    uint64_t leader_id, term; /* whom it has asked last */
    uint64_t epoch, pulled, pushed;
    uint64_t first_id, last_id;         /* of the requests whose responses count */
    int64_t ahead_min_ms, ahead_max_ms; /* the leader's clock minus this one */
    uint64_t leader_end_index;
    uint64_t due_ms; /* of the next request */
    bool is_asking;
    bool is_alone; /* The leader takes no part, so this member decides by what it has seen. */
};

struct token_service {
    struct token_service_args args;
    struct auth_tokens *tokens; /* NULL: the state is closed */
    uint64_t now_ms, applied_index;
    uint64_t first_last_index; /* of raftd's log when this process first heard of it */
    bool has_had_role;
    struct token_leader leader;
    struct token_follower follower;
    struct list waiters;
    size_t waiter_count;
    bool has_news; /* for the waiters */
    uint64_t seen_end_index;
    struct loop_timer *timer;
    uint64_t timer_ms; /* when it fires */
};

static inline uint64_t token_interval_ms(const struct token_service *s)
{
    return token_margin_ms(s->tokens) / 2;
}

static inline struct token_side token_side_of(const struct token_service *s, int64_t shift_ms)
{
    return (struct token_side){.tokens = s->tokens,
                               .applied_index = s->applied_index,
                               .now_ms = s->now_ms,
                               .shift_ms = shift_ms,
                               .leads = s->leader.term != 0};
}

/* token_leader.c. The work functions return when they are due next. */
void token_leader_start(struct token_service *s, uint64_t term);
void token_leader_stop(struct token_service *s);
bool token_leader_is_ready(const struct token_service *s);
uint64_t token_leader_work(struct token_service *s);
/* Returns an outcome, with the response in `out`; or -EBADMSG. */
int token_leader_respond(struct token_service *s, uint64_t member_id, struct bytes body,
                         struct buf *out);

/* token_follower.c */
void token_follower_reset(struct token_service *s);
void token_follower_hurry(struct token_service *s);
uint64_t token_follower_work(struct token_service *s);
int token_follower_take(struct token_service *s, uint64_t id, int outcome, struct bytes body);

#endif
