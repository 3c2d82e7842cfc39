#include "admin/adopt/notes.h"

#include <stdlib.h>
#include "admin/adopt/data.h"
#include "admin/adopt/members.h"
#include "admin/adopt/record.h"
#include "lib/datadir/names.h"
#include "lib/etcd/adopt_note.h"
#include "lib/etcd/fields.h"
#include "lib/util/xmalloc.h"
#include "lib/wire/pb.h"

enum { RAFT_MSG_PROP = 2 }; /* raftpb.MessageType */

static void encode_note(uint64_t note, uint64_t member_id, struct buf *message)
{
    CLEANUP(buf_fini) struct buf part = BUF_INIT;
    CLEANUP(buf_fini) struct buf request = BUF_INIT;

    pb_put_u64(&part, PB_REQUEST_HEADER__ID, note);
    pb_put_message(&request, PB_RAFT_REQUEST__HEADER, buf_bytes(&part));
    buf_clear(&part);
    pb_put_u64(&part, PB_ALARM_REQUEST__MEMBER_ID, member_id);
    pb_put_message(&request, PB_RAFT_REQUEST__ALARM, buf_bytes(&part));
    buf_clear(&part);
    pb_put_bytes(&part, PB_RAFT_ENTRY__DATA, buf_bytes(&request));
    pb_put_u64(message, PB_RAFT_MESSAGE__TYPE, RAFT_MSG_PROP);
    pb_put_u64(message, PB_RAFT_MESSAGE__TO, member_id);
    pb_put_u64(message, PB_RAFT_MESSAGE__FROM, member_id);
    pb_put_message(message, PB_RAFT_MESSAGE__ENTRIES, buf_bytes(&part));
}

char *adopt_note_send(struct adoption *a, uint64_t note, const char *peer_url, struct db_id id)
{
    CLEANUP(buf_fini) struct buf message = BUF_INIT;
    char *error;

    encode_note(note, id.member_id, &message);
    error = adopt_members_send(a, peer_url, id.cluster_id, buf_bytes(&message));
    /* A request that has failed may still take effect. */
    if (note == ADOPT_NOTE_READY) {
        a->announced_id = id.member_id;
        a->is_withdrawn = false;
    } else if (note == ADOPT_NOTE_WITHDRAW) {
        a->is_withdrawn = error == NULL;
    }
    return error;
}

void adopt_withdraw(struct adoption *a)
{
    struct db_id id = {.cluster_id = a->cluster_id, .member_id = a->announced_id};
    CLEANUP(freep) char *staging = adopt_data_staging(a->data_dir);
    CLEANUP(freep) char *member = xasprintf("%s/" DATA_MEMBER, staging);

    /* An earlier process may have sent it, but only with a copy. */
    if (!a->is_live || a->is_withdrawn || (id.member_id == 0 && db_id_read(member, &id) != 0))
        return;
    /* If etcd does not take the note, READY runs out by itself. */
    free(adopt_note_send(a, ADOPT_NOTE_WITHDRAW, a->peer_url, id));
}
