#include "admin/adopt/standby.h"

#include <stdbool.h>
#include "admin/host/system.h"

static bool is_unit;

int standby_become(void)
{
    is_unit = true;
    return admin_await_host_lock();
}

int standby_start(void)
{
    if (is_unit)
        return 0;
    admin_unit_reset_failed(UNIT_ADOPT);
    return admin_systemctl("start", "--no-block", UNIT_ADOPT);
}

int standby_stop(void)
{
    return is_unit ? 0 : admin_systemctl("stop", UNIT_ADOPT);
}

int standby_take_over(void)
{
    bool was_running = admin_unit_is_running(UNIT_ADOPT);
    int r;

    if (was_running && standby_stop() < 0)
        return -1;
    r = admin_lock_host();
    return was_running && standby_start() < 0 ? -1 : r;
}
