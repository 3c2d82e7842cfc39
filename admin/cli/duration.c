#include "admin/cli/duration.h"

#include <stdlib.h>
#include <string.h>
#include "lib/cli/ctl_flags.h"
#include "lib/util/xmalloc.h"

enum { DAY_S = 86400, DAY_DIGITS_MAX = 6 };

int admin_parse_seconds(const char *text, int64_t *ret)
{
    size_t digits = strspn(text, "0123456789");
    bool has_days = digits > 0 && digits <= DAY_DIGITS_MAX && text[digits] == 'd';
    const char *rest = has_days ? text + digits + 1 : text;
    CLEANUP(freep) char *why = NULL;
    int64_t ns = 0;

    if ((!has_days || *rest != '\0') && (ctl_parse_duration(rest, &ns, &why) < 0 || ns < 0))
        return -1;
    *ret = (has_days ? strtoll(text, NULL, 10) * DAY_S : 0) + ns / 1000000000;
    return 0;
}
