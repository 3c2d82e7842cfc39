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

/* The first byte of PROTO_READ_SNAPSHOT, which the token may follow. No byte means the first. */
enum snapshot_scope {
    SNAPSHOT_WHOLE,
    SNAPSHOT_WHOLE_IF_OWNER, /* The data of a migrated v2 store needs the token or v2's root. */
    SNAPSHOT_WITHOUT_V2,
};

/* The first SnapshotResponse has this field if the v2 data was left out. */
enum { SNAPSHOT_FIELD_LACKS_V2 = 18052 };
#define SNAPSHOT_LACKS_V2_TEXT                                                                     \
    "the snapshot lacks the v2 keys and users, because the v2 API has been closed since the "      \
    "migration from etcd; one that is taken through the admin socket (--admin) has them"

#endif
