/* See rescue_request.h. */
#include "lib/datadir/rescue_request.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>
#include "lib/datadir/names.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/fs/small_file.h"
#include "lib/util/xmalloc.h"

/* The other members may regain a quorum meanwhile, so this is little more than the five minutes for
 * which a kubelet can put off a restart. */
enum { VALID_S = 360 };

int rescue_request_read(const char *data_dir, struct rescue_request *ret)
{
    CLEANUP(freep) char *path = xasprintf("%s/" DATA_RESCUE, data_dir);
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    int r = small_file_read(path, &text);

    if (r < 0)
        return r;
    buf_append_u8(&text, '\0');
    return sscanf((const char *)text.data,
                  "member=%16" SCNx64 "\nincarnation=%16" SCNx64 "\nuntil=%18" SCNd64,
                  &ret->member_id, &ret->incarnation, &ret->until_s) == 3
               ? 0
               : -EBADMSG;
}

int rescue_request_write(const char *data_dir, const struct identity_record *member)
{
    CLEANUP(freep) char *path = xasprintf("%s/" DATA_RESCUE, data_dir);
    CLEANUP(freep) char *text =
        xasprintf("member=%" PRIx64 "\nincarnation=%" PRIx64 "\nuntil=%" PRId64 "\n",
                  member->member_id, member->incarnation, (int64_t)time(NULL) + VALID_S);

    return atomic_file_write(path, bytes_str(text), 0600, true);
}

int rescue_mark_write(const char *data_dir)
{
    CLEANUP(freep) char *path = xasprintf("%s/" DATA_MEMBER, data_dir);
    CLEANUP(closep) int fd = open(path, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);

    return fd < 0 || (mkdirat(fd, DATA_RESCUE_MARK, 0755) < 0 && errno != EEXIST) || fsync(fd) < 0
               ? -errno
               : 0;
}

bool rescue_request_is_spent(const struct rescue_request *r, const struct identity_record *member)
{
    return member->force == FORCE_PENDING || r->member_id != member->member_id ||
           r->incarnation != member->incarnation;
}

bool rescue_request_has_expired(const struct rescue_request *r)
{
    int64_t left_s = r->until_s - (int64_t)time(NULL);

    /* After the clock was set far back, the request's age is unknown. */
    return left_s < 0 || left_s > INT64_C(2) * VALID_S;
}
