/* etcd's systemd unit: what it runs, and keeping it stopped. */
#ifndef CONCLAVE_ADMIN_ADOPT_UNIT_H
#define CONCLAVE_ADMIN_ADOPT_UNIT_H

#include <stdbool.h>
#include <sys/types.h>
#include "lib/util/buf.h"

struct memory_hold;

struct etcd_unit {
    char *name;           /* Never an alias. */
    pid_t pid;            /* 0: it is stopped. */
    bool runs_conclave;   /* In etcd's place. */
    struct buf argv, env; /* Each word ends with a zero byte. */
    char *dir, *user;
};

/* A running server is read from /proc, so it does not matter which files and wrapper scripts gave
 * it its settings. For a stopped one, systemd itself expands the unit's variables. */
int etcd_unit_read(const char *name, struct etcd_unit *ret);
void etcd_unit_fini(struct etcd_unit *u);
/* The server that the unit starts (free()), or NULL if it starts a script. Reports nothing. */
char *etcd_unit_server(const char *name);
/* The addresses of IPAddressAllow= or IPAddressDeny=, between blanks or line ends (free()), or NULL
 * if they cannot be read. */
char *etcd_unit_prefixes(const char *name, const char *property);
/* The word after `word`, or the first one for NULL. Returns NULL after the last. */
const char *words_next(const struct buf *words, const char *word);
/* Both return "" if there is none. `lead` is the name and its equals sign. */
const char *etcd_unit_variable(const struct etcd_unit *u, const char *lead);
const char *etcd_unit_config_file(const struct etcd_unit *u);

/* Stops the unit, and keeps reboots, package upgrades and people from starting it. */
int etcd_unit_block(const char *name);
/* The same in two parts, of which the second is quick: it needs no reload of systemd, and ends etcd
 * with SIGKILL. The first leaves the unit free to run and restart, and lasts until a reboot. */
int etcd_unit_prepare_kill(const char *name);
/* The caller frees *ret_hold, and with it etcd's memory, when clients are served again. */
int etcd_unit_kill(const char *name, struct memory_hold **ret_hold);
/* The drop-in that blocks the unit; free(). */
char *etcd_unit_block_path(const char *name);
bool etcd_unit_is_blocked(const char *name);
int etcd_unit_unblock(const char *name);

#endif
