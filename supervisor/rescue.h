/*
 * Carries out the file rescue-requested, which `conclave rescue` leaves where it cannot edit the
 * settings: the member starts with force-new-cluster, once.
 *
 * The file names the member's incarnation. raftd changes that atomically when it begins to act, and
 * finishes from there without the setting. So after a crash at any point, the file is either still due
 * or recognizably spent. It also has a deadline, because the command's view of the cluster gets old.
 */
#ifndef CONCLAVE_SUPERVISOR_RESCUE_H
#define CONCLAVE_SUPERVISOR_RESCUE_H

struct settings;

/* With the data directory locked, before raftd starts. A request that cannot act is logged and dropped. */
void rescue_begin(struct settings *s);
/* Once the member serves, or has failed: a request that raftd refuses must not stop every later start. */
void rescue_end(struct settings *s);

#endif
