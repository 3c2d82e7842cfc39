/*
 * API 2: clients that set, compare and swap, queue and delete in a small tree, some of it with TTLs, and a
 * second writing of what that must do.
 *
 * Each write that succeeds raises the tree's index by one, so a read is checked against what the model
 * had at the index that it names.
 */
#include "tests/sim/sim.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include "lib/proto/outcome.h"
#include "lib/proto/v2.h"
#include "lib/util/xmalloc.h"
#include "stored/v2/v2_json.h"
#include "stored/lease_table/v2_lease.h"

enum { FIRST_INDEX = 3, QUEUE = SIM_TREE_DIRS };

/* ---- what is asked ---- */

static const char *const dirs[SIM_TREE_DIRS + 1] = {"/d0", "/d1", "/q"};

void tree_path(const struct tree_ask *a, char *out, size_t max)
{
    if (a->file < SIM_TREE_FILES)
        snprintf(out, max, "%s/f%u", dirs[a->dir], a->file);
    else
        snprintf(out, max, "%s", dirs[a->dir]);
}

enum op_kind tree_draw(struct sim *s, struct tree_ask *ret)
{
    uint64_t draw = prng_below(&s->prng, 100);
    const struct model_file *f;

    ret->dir = (uint32_t)prng_below(&s->prng, SIM_TREE_DIRS);
    ret->file = (uint32_t)prng_below(&s->prng, SIM_TREE_FILES);
    f = &s->model.tree.files[ret->dir][ret->file];
    if (!s->tree_begun) {
        ret->op = TREE_BEGIN;
    } else if (draw < 25) {
        return OP_TREE_GET;
    } else if (draw < 50) {
        ret->op = PROTO_V2_SET;
    } else if (draw < 75) {
        ret->op = PROTO_V2_COMPARE_AND_SWAP;
        ret->prev_index = sim_chance(s, 800) && f->node.exists ? f->node.modified : 1;
    } else if (draw < 88) {
        ret->op = PROTO_V2_CREATE_IN_ORDER;
        ret->dir = QUEUE;
        ret->file = SIM_TREE_FILES;
    } else {
        ret->op = draw < 94 ? PROTO_V2_SET : PROTO_V2_DELETE; /* of a directory */
        ret->dir = (uint32_t)prng_below(&s->prng, ret->op == PROTO_V2_DELETE ? QUEUE + 1 : QUEUE);
        ret->file = SIM_TREE_FILES;
    }
    if (s->leases && ret->op != PROTO_V2_DELETE && ret->op != TREE_BEGIN && sim_chance(s, 400))
        ret->ttl = (int64_t)sim_between(s, 2, 6);
    return OP_TREE;
}

void tree_body(const struct sim_op *op, struct buf *b)
{
    const struct tree_ask *a = &op->tree;
    bool is_dir = a->file == SIM_TREE_FILES && a->op == PROTO_V2_SET;
    char path[64], value[32];

    if (a->op == TREE_BEGIN)
        return;
    tree_path(a, path, sizeof(path));
    snprintf(value, sizeof(value), "%" PRIu64, op->id);
    proto_v2_write_encode(
        b, &(struct proto_v2_write){
               .op = (enum proto_v2_op)a->op,
               .flags = (uint8_t)((is_dir ? PROTO_V2_DIR : 0) | (a->ttl > 0 ? PROTO_V2_TTL : 0) |
                                  (a->op == PROTO_V2_DELETE ? PROTO_V2_RECURSIVE : 0)),
               .now_ns = (int64_t)op->invoked * 1000,
               .ttl_s = (uint64_t)a->ttl,
               .prev_index = a->prev_index,
               .path = bytes_str(path),
               .value = is_dir || a->op == PROTO_V2_DELETE ? BYTES_EMPTY : bytes_str(value)});
}

/* ---- the model ---- */

void model_tree_init(struct model_tree *t)
{
    t->index = FIRST_INDEX;
}

void model_tree_fini(struct model_tree *t)
{
    for (int d = 0; d < SIM_TREE_DIRS; d++)
        for (int f = 0; f < SIM_TREE_FILES; f++)
            free(t->files[d][f].versions);
    free(t->queue);
}

static void note_version(struct model_tree *t, struct model_file *f)
{
    if (f->count == f->cap) {
        f->cap = f->cap * 2 + 16;
        f->versions = xreallocarray(f->versions, f->cap, sizeof(*f->versions));
    }
    f->versions[f->count++] = (struct tree_version){t->index, f->node};
}

static void set_ttl(struct model *m, struct model_node *n, int64_t ttl)
{
    uint64_t end = m->now + (uint64_t)ttl * SECOND;

    n->end = (struct model_lease){0};
    if (ttl > 0)
        n->end = (struct model_lease){.exists = true,
                                      .ttl = ttl,
                                      .number = ++m->granted,
                                      .from = m->now,
                                      .promised = end,
                                      .due = end};
    n->end_index = m->tree.index;
}

static void make_dir(struct model_tree *t, uint32_t dir)
{
    if (!t->dirs[dir].exists)
        t->dirs[dir] =
            (struct model_node){.exists = true, .created = t->index, .modified = t->index};
}

static int set(struct model *m, const struct sim_op *op)
{
    struct model_tree *t = &m->tree;
    const struct tree_ask *a = &op->tree;
    struct model_file *f;

    if (a->file == SIM_TREE_FILES) {
        if (t->dirs[a->dir].exists)
            return V2_NOT_A_FILE;
        t->index++;
        make_dir(t, a->dir);
        set_ttl(m, &t->dirs[a->dir], a->ttl);
        return 0;
    }
    t->index++;
    make_dir(t, a->dir);
    f = &t->files[a->dir][a->file];
    f->node = (struct model_node){
        .exists = true, .value = op->id, .created = t->index, .modified = t->index};
    set_ttl(m, &f->node, a->ttl);
    note_version(t, f);
    return 0;
}

static int swap(struct model *m, const struct sim_op *op)
{
    struct model_tree *t = &m->tree;
    const struct tree_ask *a = &op->tree;
    struct model_file *f = &t->files[a->dir][a->file];

    if (!f->node.exists)
        return V2_KEY_NOT_FOUND;
    if (f->node.modified != a->prev_index)
        return V2_COMPARE_FAILED;
    t->index++;
    f->node.value = op->id;
    f->node.modified = t->index;
    set_ttl(m, &f->node, a->ttl);
    note_version(t, f);
    return 0;
}

static int queue(struct model *m, const struct sim_op *op)
{
    struct model_tree *t = &m->tree;

    t->index++;
    make_dir(t, QUEUE);
    if (t->queue_count == t->queue_cap) {
        t->queue_cap = t->queue_cap * 2 + 64;
        t->queue = xreallocarray(t->queue, t->queue_cap, sizeof(*t->queue));
    }
    t->queue[t->queue_count] = (struct model_node){
        .exists = true, .value = op->id, .created = t->index, .modified = t->index};
    set_ttl(m, &t->queue[t->queue_count++], op->tree.ttl);
    return 0;
}

/* Deleted, or its time was over: one step for all that is in it. */
static int remove_dir(struct model_tree *t, uint32_t dir)
{
    if (!t->dirs[dir].exists)
        return V2_KEY_NOT_FOUND;
    t->index++;
    t->dirs[dir] = (struct model_node){0};
    for (int f = 0; dir != QUEUE && f < SIM_TREE_FILES; f++) {
        if (!t->files[dir][f].node.exists)
            continue;
        t->files[dir][f].node = (struct model_node){0};
        note_version(t, &t->files[dir][f]);
    }
    if (dir == QUEUE)
        t->queue_count = 0;
    return 0;
}

int model_tree_apply(struct model *m, const struct sim_op *op, struct tree_result *ret)
{
    struct model_tree *t = &m->tree;
    int error;

    if (op->tree.op == TREE_BEGIN) {
        t->begun = true;
        return OUT_OK;
    }
    if (!t->begun)
        return OUT_NOT_CAPABLE;
    switch (op->tree.op) {
    case PROTO_V2_SET:
        error = set(m, op);
        break;
    case PROTO_V2_COMPARE_AND_SWAP:
        error = swap(m, op);
        break;
    case PROTO_V2_CREATE_IN_ORDER:
        error = queue(m, op);
        break;
    default:
        error = remove_dir(t, op->tree.dir);
        break;
    }
    *ret = (struct tree_result){.error = (uint16_t)error, .index = t->index};
    return OUT_OK;
}

/* ---- TTLs ---- */

static bool ends_by(const struct model_node *n, int64_t lease, uint64_t granted)
{
    return n->exists && n->end.exists && v2_lease_id(n->end_index) == lease &&
           n->end.number <= granted;
}

void tree_expire(struct sim *s, int64_t lease, uint64_t granted, uint64_t proposed)
{
    struct model_tree *t = &s->model.tree;

    for (uint32_t d = 0; d < SIM_TREE_DIRS; d++) {
        if (ends_by(&t->dirs[d], lease, granted)) {
            check_lease_in_time(s, &t->dirs[d].end, lease, proposed);
            remove_dir(t, d);
            return;
        }
        for (uint32_t f = 0; f < SIM_TREE_FILES; f++) {
            struct model_file *file = &t->files[d][f];

            if (!ends_by(&file->node, lease, granted))
                continue;
            check_lease_in_time(s, &file->node.end, lease, proposed);
            t->index++;
            file->node = (struct model_node){0};
            note_version(t, file);
            return;
        }
    }
    for (size_t i = 0; i < t->queue_count; i++) {
        if (!ends_by(&t->queue[i], lease, granted))
            continue;
        check_lease_in_time(s, &t->queue[i].end, lease, proposed);
        t->index++;
        t->queue[i].exists = false;
        return;
    }
}

/* Every node, those that are gone too. NULL: no more. */
static struct model_node *each(struct model_tree *t, size_t i)
{
    size_t files = SIM_TREE_DIRS * SIM_TREE_FILES;

    if (i < ARRAY_LEN(t->dirs))
        return &t->dirs[i];
    i -= ARRAY_LEN(t->dirs);
    if (i < files)
        return &t->files[i / SIM_TREE_FILES][i % SIM_TREE_FILES].node;
    return i - files < t->queue_count ? &t->queue[i - files] : NULL;
}

/* The keeper has executed it, and counts from now on. */
void tree_counted(struct sim *s, const struct sim_op *op)
{
    struct model_node *n;

    for (size_t i = 0; op->tree.ttl > 0 && (n = each(&s->model.tree, i)) != NULL; i++)
        if (n->exists && n->end.exists && n->end_index == op->expected.tree.index) {
            n->end.from = MAX(n->end.from, s->now);
            n->end.due = MAX(n->end.due, s->now + (uint64_t)n->end.ttl * SECOND);
        }
}

void tree_check_ends(struct sim *s)
{
    const struct model_node *n;

    for (size_t i = 0; (n = each(&s->model.tree, i)) != NULL; i++)
        if (n->exists && n->end.exists)
            check_lease_not_over(s, &n->end, v2_lease_id(n->end_index));
}

/* ---- answers ---- */

void tree_check_read(struct sim *s, const struct sim_op *op, const struct tree_result *r)
{
    const struct model_file *f = &s->model.tree.files[op->tree.dir][op->tree.file];
    struct model_node right = {0};

    CHECK(s, r->index <= s->model.tree.index, "read of the future");
    for (size_t i = f->count; i > 0 && !right.exists; i--)
        if (f->versions[i - 1].index <= r->index) {
            right = f->versions[i - 1].node;
            break;
        }
    CHECK(s,
          right.exists == r->found &&
              (!r->found || (right.value == r->value && right.created == r->created &&
                             right.modified == r->modified)),
          "read op %" PRIu64 " of %s/f%u at index %" PRIu64 " shows %" PRIu64 "@%" PRIu64
          ", right is %" PRIu64 "@%" PRIu64,
          op->id, dirs[op->tree.dir], op->tree.file, r->index, r->value, r->modified, right.value,
          right.modified);
}

static void put_line(struct buf *b, const char *path, const struct model_node *n)
{
    if (n->exists)
        buf_appendf(b, "%s %" PRIu64 " %" PRIu64 " %" PRIu64 "%s\n", path, n->value, n->created,
                    n->modified, n->end.exists ? " ends" : "");
}

void model_tree_text(const struct model_tree *t, struct buf *b)
{
    char path[64];

    buf_appendf(b, "index %" PRIu64 "\n", t->index);
    for (uint32_t d = 0; d < SIM_TREE_DIRS; d++) {
        put_line(b, dirs[d], &t->dirs[d]);
        for (uint32_t f = 0; f < SIM_TREE_FILES; f++) {
            tree_path(&(struct tree_ask){.dir = d, .file = f}, path, sizeof(path));
            put_line(b, path, &t->files[d][f].node);
        }
    }
    put_line(b, dirs[QUEUE], &t->dirs[QUEUE]);
    for (size_t i = 0; i < t->queue_count; i++) {
        snprintf(path, sizeof(path), "%s/%020" PRIu64, dirs[QUEUE], t->queue[i].created);
        put_line(b, path, &t->queue[i]);
    }
}
