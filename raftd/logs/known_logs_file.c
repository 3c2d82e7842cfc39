/* Reads and decodes the file. */
#include "raftd/logs/known_logs_file.h"

#include "lib/util/buf.h"
#include "lib/util/macros.h"
#include "lib/util/fs/small_file.h"
#include "raftd/logs/known_logs.h"

int known_logs_read(const char *path, uint64_t cluster_id, struct known_logs *ret)
{
    CLEANUP(buf_fini) struct buf b = BUF_INIT;
    int e = small_file_read(path, &b);

    return e != 0 ? e : known_logs_decode(buf_bytes(&b), cluster_id, ret);
}
