/* Turns etcd's settings into Conclave's, and refuses what cannot be adopted. It changes nothing. */
#ifndef CONCLAVE_ADMIN_ADOPT_PLAN_H
#define CONCLAVE_ADMIN_ADOPT_PLAN_H

struct admin_settings;
struct adoption;

struct adopt_request {
    const char *unit;
    const char *data_dir, *wal_dir; /* "": not given. */
};

/* Warns of each setting that does not carry over as it is. */
int adopt_plan(const struct adopt_request *request, struct adoption *ret);
/* The settings that the unit has now, if they pass --check-config, and its directories (free()). */
int adopt_read_settings(const char *unit, struct admin_settings *ret, char **ret_data_dir,
                        char **ret_wal_dir);
/* The release that etcd, etcdctl or etcdutl prints when it is run with `word`, or ""; free(). */
char *adopt_program_version(const char *program, const char *word);

#endif
