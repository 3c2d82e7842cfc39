/* Saves the changes of state that the command, its loop and a cancellation share. */
#include "admin/adopt/return_job.h"

#include <assert.h>
#include <inttypes.h>
#include "admin/adopt/return_data.h"
#include "admin/adopt/standby.h"
#include "admin/host/system.h"
#include "lib/datadir/names.h"
#include "lib/util/clock.h"
#include "lib/util/xmalloc.h"

/* A configuration file that does not parse may be the very reason to go back. */
void return_job_init(struct return_job *j, struct adoption *a)
{
    CLEANUP(freep) char *why = NULL;

    *j = (struct return_job){.a = a, .record = &a->way_back, .began_ms = clock_monotonic_ms()};
    j->vote.socket = admin_config_exists() && admin_settings_try(NULL, &j->settings, &why) == 0
                         ? admin_socket(&j->settings)
                         : admin_path(ADMIN_SOCKET);
}

void return_job_fini(struct return_job *j)
{
    admin_settings_fini(&j->settings);
    vote_fini(&j->vote);
}

double return_rehearsal_s(const struct return_job *j)
{
    return (double)j->record->rehearsal_ms / 1000;
}

int return_drop_export(struct return_job *j)
{
    if (j->record->cluster_id == 0)
        return 0;
    j->record->receipt = 0;
    j->record->cluster_id = 0;
    return adoption_save(j->a, ADOPT_DONE);
}

int return_save_export(struct return_job *j, const struct return_data *data)
{
    j->record->receipt = freeze_receipt(data->index, (uint32_t)data->cluster_id);
    j->record->cluster_id = data->cluster_id;
    if (adoption_save(j->a, ADOPT_DONE) == 0)
        return 0;
    /* The other hosts must not count on an export that a restart would forget. */
    (void)return_drop_export(j);
    return -1;
}

int return_save_decision(struct return_job *j)
{
    assert(j->record->cluster_id != 0);
    assert(j->record->aside == NULL);
    j->record->aside = xasprintf(DATA_SET_ASIDE "%" PRIx64, j->record->cluster_id);
    j->record->is_canceling = false;
    return adoption_save(j->a, ADOPT_DONE);
}

int return_forget(struct return_job *j)
{
    /* The other hosts may run etcd already. */
    assert(!return_is_decided(adoption_return_state(j->a)));
    (void)return_drop_export(j); /* The record may fit on the disk only when the files are gone. */
    return_data_discard(j->a);
    return_record_fini(j->record);
    return adoption_save(j->a, ADOPT_DONE) < 0 ? -1 : admin_systemctl("disable", UNIT_ADOPT);
}
