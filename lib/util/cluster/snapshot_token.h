/*
 * The token that permits a whole snapshot, and nothing else, while only v2 authentication is enabled
 * or the v2 store has data of a migrated etcd.
 * stored keeps it in the run directory, whose readers can read the data directory too. All members
 * of a cluster derive the same one, so it also works through a proxy.
 *
 * The text is the prefix, the cluster ID in hex, a dot, and a MAC in hex.
 */
#ifndef CONCLAVE_UTIL_SNAPSHOT_TOKEN_H
#define CONCLAVE_UTIL_SNAPSHOT_TOKEN_H

#define SNAPSHOT_TOKEN_FILE "snapshot-token"
#define SNAPSHOT_TOKEN_PREFIX "snapshot."

/* The first byte of PROTO_READ_SNAPSHOT, which the token may follow. No byte means the first. The
 * second and third say who gets the data of a migrated v2 store, apart from the token's holder. */
enum snapshot_scope {
    SNAPSHOT_WHOLE,
    SNAPSHOT_WHOLE_IF_READER, /* a caller who may read all of it through the v2 API */
    SNAPSHOT_WHOLE_IF_OWNER,  /* nobody, because the caller's listener has no v2 API */
    SNAPSHOT_WITHOUT_V2,
};

/* A SnapshotRequest with this field gets a whole file, or else FAILED_PRECONDITION with the text
 * below. Its value is a token or SNAPSHOT_NO_TOKEN, because the metadata may hold a v3 login. */
enum { SNAPSHOT_FIELD_WHOLE = 18052 };
#define SNAPSHOT_NO_TOKEN "-"
#define SNAPSHOT_LACKS_V2_TEXT                                                                     \
    "the snapshot lacks the v2 keys and users, which this caller cannot read at this address "     \
    "since the migration from etcd; `conclavectl snapshot save` or `backup` gets them on a "       \
    "member's host, as root or the member's user, and with --runtime-dir if the member sets that"

#endif
