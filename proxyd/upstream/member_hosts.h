/* The file `members` of a managed host's trust directory: where else the cluster may be found. */
#ifndef CONCLAVE_PROXYD_MEMBER_HOSTS_H
#define CONCLAVE_PROXYD_MEMBER_HOSTS_H

#include <stdbool.h>

struct proxyd_conf;
struct url_list;

/* Adds the peer URL of each host in the file. It is only a hint, so a missing file adds nothing. */
void member_hosts_add(const struct proxyd_conf *conf, struct url_list *urls);
/* Whether the file lists hosts, but none at this address. */
bool member_hosts_lack(const struct proxyd_conf *conf, const char *address);
/* Whether these hosts have kept a quorum beside a rescued or restored one: the file `split`. */
bool member_hosts_are_split(const struct proxyd_conf *conf);
/* Whether the members that this host has left say that these hosts had been removed: the file `contested`. */
bool member_hosts_are_contested(const struct proxyd_conf *conf);
/* The address of this host if it may run a member (free()); otherwise NULL. */
char *member_hosts_own_address(const struct proxyd_conf *conf);
/* Adds the peer URL of that member. */
void member_hosts_add_own(const struct proxyd_conf *conf, struct url_list *urls);

#endif
