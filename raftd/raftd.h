/*
 * raftd: consensus and the write-ahead log. The process only owns the objects and connects them
 * (README.md). This header is for the files beside it; no file in a folder includes it.
 */
#ifndef CONCLAVE_RAFTD_H
#define CONCLAVE_RAFTD_H

#include <stddef.h>
#include <stdint.h>
#include "lib/daemon/daemon.h"
#include "raftd/keyspace/transfers.h"
#include "raftd/logs/ancestry.h"
#include "raftd/members/boot_cluster.h"
#include "raftd/members/revocations.h"
#include "raftd/members/wanted.h"
#include "raftd/raftd_state.h"
#include "raftd/repair/history.h"
#include "raftd/requests/reports.h"
#include "raftd/self.h"

extern const struct daemon_info raftd_info;

struct raftd {
    struct raftd_self self;
    struct loop_timer *tick;
    uint64_t nonsense; /* frames that made no sense */

    /* peer/, links/ */
    struct url_list listen_urls;
    struct peers_listener *listeners;
    size_t listener_count;
    struct peers *peers;
    struct stored_link *stored;
    struct gateways *gateways;

    /* consensus/ */
    struct disk *disk;
    struct consensus *consensus;

    /* members/, logs/, birth/ */
    struct boot_cluster first; /* initial-cluster; empty unless this process creates the log */
    struct known_tables *tables;
    struct membership *membership;
    struct notices *notices;
    struct contacts *contacts;
    struct revocations revocations;
    struct healer *healer;
    struct registrar *registrar;
    struct wanted wanted;
    struct forks *forks;
    struct peer_logs *logs;
    struct ancestry ancestry;
    struct birth *birth;
    struct first_election { /* after a migration; see raftd_turn.c */
        uint64_t ticks_left, wait_ticks;
        uint64_t term; /* at the last tick */
    } first_election;

    /* state/ */
    struct raftd_state state;
    struct states *states;

    /* keyspace/ */
    struct differences *differences;
    struct hashes *hashes;
    struct feed *feed;
    struct transfers transfers;
    struct snap_sender *snap_sender;
    struct snap_receiver *snap_receiver;

    /* requests/ */
    struct role *role;
    struct changes *changes;
    struct proposer *proposer;
    struct forwarded *forwarded;
    struct proposals *proposals;
    struct timeline *timeline;
    struct reads *reads;
    struct moves *moves;
    struct questions *questions;
    struct reports reports;

    /* replication/ */
    struct leader_guard *leader_guard;
    struct messenger *messenger;
    struct readies *readies;
    struct catch_up *catch_up;
    struct retention *retention;

    /* upkeep/ */
    struct publisher *publisher;
    struct stall *stall;
    struct succession *succession;
    struct leadership *leadership;
    struct corruption *corruption;
    struct comparison *comparison;
    struct reach *reach;
    struct scrub *scrub;

    /* repair/ */
    struct repair_history history;
    struct condition *condition;
    struct refetch *refetch;
    struct rejoin *rejoin;
    struct divergence *divergence;
};

#endif
