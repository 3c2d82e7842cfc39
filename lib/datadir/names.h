/*
 * Every name in a data directory. No other file spells one, which tests/lint/circles.py checks.
 * A name outside member/ also gets a row in layout.c. So does data, which docs/reference/files.md lists.
 */
#ifndef CONCLAVE_DATADIR_NAMES_H
#define CONCLAVE_DATADIR_NAMES_H

/* In the data directory. */
#define DATA_LOCK "lock"
#define DATA_FORMAT "format"
#define DATA_MEMBER "member"
#define DATA_PROXY "proxy"
#define DATA_FIXTURES "fixtures"
#define DATA_DISCOVERY "discovery" /* Also in proxy/. */
#define DATA_ELSEWHERE ".data-dir"
#define DATA_RUN_PREFIX "conclave-run-"
#define DATA_RESTORE_MARK "restore-unfinished"
#define DATA_RESTORE_COPY ".restore-copy"
#define DATA_RESTORING "restoring"
#define DATA_RESCUE "rescue-requested"
#define DATA_RETURN_SNAPSHOT "for-etcd.db"

/* In the data directory and in the WAL's. */
#define DATA_LOST_FOUND "lost+found"
#define DATA_PROBE ".touch"
#define DATA_RESTORE_STAGE ".restore-stage"
#define DATA_ADOPTING "adopting"
#define DATA_TAKING_OVER "taking-over"
#define DATA_TAKEN_OVER "taken-over"
#define DATA_OF_ETCD_TIME "etcd-%Y%m%d-%H%M%S"
#define DATA_OF_ETCD_GLOB "etcd-[0-9]*-[0-9]*"
#define DATA_SET_ASIDE "set-aside-"
#define DATA_BEFORE_RESTORE "before-restore-"
#define DATA_REPLACED "replaced-member"
#define DATA_FORMER_LEARNER "former-learner"

/* In member/. */
#define DATA_WAL "wal"
#define DATA_SNAP "snap"
#define DATA_RAFTD_LOCK "raftd.lock"
#define DATA_IDENTITY "identity"
#define DATA_SELF "self"
#define DATA_PEERS "peers"
#define DATA_MET_CLUSTER "met-cluster"
#define DATA_APPLICANT "applicant"
#define DATA_PERMIT "permit"
#define PERMIT_HEAD "%s %s\n"  /* bootstrap-configmap and bootstrap-until, and then one of these: */
#define PERMIT_ASKED "asked "  /* and the value that it may have written */
#define PERMIT_USED "used "    /* and the time of that use */
#define PERMIT_ABSENT "absent" /* the ConfigMap does not have that permission, or not yet */
#define PERMIT_GRANTED "granted"
#define DATA_SERVED "served"
#define DATA_KNOWN_LOGS "known-logs"
#define DATA_KNOWN_TABLES "known-tables"
#define DATA_FORKED "forked"
#define DATA_REVOKED "revoked-keys"
#define DATA_REPAIRS "repairs"
#define DATA_TIMES "times"
#define DATA_DB "db" /* In snap/ it is etcd's database. */
#define DATA_DB_LOCK "db.lock"
#define DATA_DB_ID "db.id"
#define DATA_DB_RECV "db.recv"
#define DATA_DB_STAGED "db.staged"
#define DATA_DB_OLD "db.old"
#define DATA_DB_CORRUPT "db.corrupt"
#define DATA_DB_KEPT "db.kept-"
#define DATA_ENTRIES_KEPT "entries.kept-"

/* In the WAL's directory, snap/, db/ and proxy/. */
#define DATA_SEGMENT_SUFFIX ".wal"
#define DATA_SEGMENTS "*" DATA_SEGMENT_SUFFIX
#define DATA_WAL_CORRUPT "corrupt"
#define DATA_WAL_CORRUPT_NEW "corrupt.new"
#define DATA_SNAP_SUFFIX ".snap"
#define DATA_CHECKPOINT "checkpoint"
#define DATA_SYNCED "SYNCED"
#define DATA_TORN "TORN"
#define DATA_CORRUPT_MARK "CORRUPT"
#define DATA_KEEP_MARK "KEEP"
#define DATA_CLUSTER "cluster"
#define DATA_SPARE "spare"
#define DATA_CALLS "calls"

/* Paths below the data directory. */
#define DATA_MEMBER_WAL DATA_MEMBER "/" DATA_WAL
#define DATA_MEMBER_SNAP DATA_MEMBER "/" DATA_SNAP
#define DATA_MEMBER_DB DATA_MEMBER "/" DATA_DB
#define DATA_ETCD_DB DATA_MEMBER_SNAP "/" DATA_DB
#define DATA_PROXY_CLUSTER DATA_PROXY "/" DATA_CLUSTER

#endif
