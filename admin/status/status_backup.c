/* See status_backup.h. */
#include "admin/status/status_backup.h"

#include <dirent.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include "lib/util/fs/small_file.h"
#include "lib/util/xmalloc.h"

/* The value of the file's last line that begins with BACKUP_DIR=, or NULL; free(). */
static char *read_directory(const char *path)
{
    static const char key[] = "BACKUP_DIR=";
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    const char *value = NULL;
    char *rest;

    if (small_file_read(path, &text) < 0)
        return NULL;
    buf_append_u8(&text, '\0');
    rest = (char *)text.data;
    for (char *line; (line = strsep(&rest, "\n")) != NULL;)
        if (strncmp(line, key, strlen(key)) == 0)
            value = line + strlen(key) + strspn(line + strlen(key), "\"'");
    return value != NULL ? xstrndup(value, strcspn(value, "\"'\r")) : NULL;
}

/* A copy of an old backup is a new file, so the time in its name counts too. */
static int64_t time_of(DIR *dir, const char *name)
{
    const char *timestamp = strrchr(name, '-'), *end;
    struct tm tm = {0};
    struct stat st;

    if (strncmp(name, "conclave-", strlen("conclave-")) != 0 ||
        (end = strptime(timestamp, "-%Y%m%dT%H%M%SZ.db", &tm)) == NULL || *end != '\0' ||
        fstatat(dirfd(dir), name, &st, 0) < 0 || !S_ISREG(st.st_mode))
        return 0;
    return MIN(timegm(&tm), st.st_mtime);
}

int64_t status_newest_backup(const char *record, const char *environment, const char *default_dir)
{
    CLEANUP(freep) char *path = read_directory(record);
    int64_t newest = 0;
    DIR *dir;

    if (path == NULL)
        path = read_directory(environment);
    dir = opendir(path != NULL ? path : default_dir);
    if (dir == NULL)
        return 0;
    for (const struct dirent *entry; (entry = readdir(dir)) != NULL;) {
        int64_t made = time_of(dir, entry->d_name);

        newest = MAX(newest, made);
    }
    closedir(dir);
    return newest;
}

char *status_backup_cluster(const char *record)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;

    if (small_file_read(record, &text) < 0)
        return NULL;
    buf_append_u8(&text, '\0');
    return xstrndup((const char *)text.data, strspn((const char *)text.data, "0123456789abcdef"));
}
