/*
 * Enables logins in a cluster that this member has just created, with the password in
 * root-password-file. The entries are committed before the first election, and a member serves only
 * after it has applied its log, so no client ever meets the cluster without logins.
 *
 * They are the entries of an anonymous client. A restored cluster whose logins are enabled refuses
 * them all, and so keeps its users.
 */
#ifndef CONCLAVE_RAFTD_BIRTH_ROOT_LOGIN_H
#define CONCLAVE_RAFTD_BIRTH_ROOT_LOGIN_H

struct raftd_self;
struct wal;

/* No other member may have seen the log yet. Blocks, and ends the process on a failure. */
void root_login_append(const struct raftd_self *self, struct wal *wal);

#endif
