/* Reads and writes the files of a trust directory. */
#include "lib/trust/files.h"

#include <errno.h>
#include <fcntl.h>
#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>
#include "lib/offsite/authority.h"
#include "lib/offsite/settings.h"
#include "lib/util/text/json_fields.h"
#include "lib/trust/host.h"
#include "lib/trust/pki.h"
#include "lib/trust/registry.h"
#include "lib/util/fs/atomic_file.h"
#include "lib/util/buf.h"
#include "lib/util/fs/tree.h"
#include "lib/util/xmalloc.h"

#define SERVICE_USER "conclave"
#define PRIVATE_DIR "authority"
#define ASIDE_REVOKED_FILE PRIVATE_DIR "/revoked.aside"
#define ASIDE_HOST_FILE PRIVATE_DIR "/host.json.aside"

enum { FILE_BYTES_MAX = 32 << 20 };

static int make_owned(const char *path, mode_t mode, uid_t uid, gid_t gid, struct trust_error *e)
{
    CLEANUP(closep) int fd = -1;

    if (mkdir(path, 0700) < 0 && errno != EEXIST)
        return trust_fail_at(e, path, errno);
    fd = open(path, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (fd < 0 || fchown(fd, uid, gid) < 0 || fchmod(fd, mode) < 0 || fsync(fd) < 0)
        return trust_fail_at(e, path, errno);
    return 0;
}

int trust_dir_make(const char *dir, struct trust_error *e)
{
    const struct passwd *user = geteuid() == 0 ? getpwnam(SERVICE_USER) : NULL;
    uid_t uid = user != NULL ? user->pw_uid : (uid_t)-1;
    gid_t gid = user != NULL ? user->pw_gid : (gid_t)-1;
    CLEANUP(freep) char *copy = xstrdup(dir);
    CLEANUP(freep) char *private_dir = xasprintf("%s/" PRIVATE_DIR, dir);
    int r = tree_make_parents(copy, 0755);

    if (r < 0)
        return trust_fail_at(e, dir, -r);
    return make_owned(dir, 0750, uid, gid, e) < 0 ? -1 : make_owned(private_dir, 0700, uid, gid, e);
}

/* On the private directory, so that a member's daemons and the proxy cannot hold it. */
int trust_dir_lock(const char *dir, struct trust_error *e)
{
    CLEANUP(freep) char *path = xasprintf("%s/" PRIVATE_DIR, dir);
    int fd = open(path, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);

    if (fd >= 0 && flock(fd, LOCK_EX) == 0)
        return fd;
    trust_fail_at(e, path, errno);
    closep(&fd);
    return -1;
}

/* Root works in a directory of another user here, so no link below it is followed. Moves *name to
 * its last component. */
static int open_parent(const char *dir, const char **name)
{
    bool is_private = strchr(*name, '/') != NULL;
    CLEANUP(freep) char *path = xasprintf("%s/%s", dir, is_private ? PRIVATE_DIR : ".");

    if (is_private)
        *name = strchr(*name, '/') + 1;
    return open(path, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
}

static char *read_whole(const char *dir, const char *name, size_t *ret_size, struct trust_error *e)
{
    CLEANUP(freep) char *path = xasprintf("%s/%s", dir, name);
    CLEANUP(closep) int parent = open_parent(dir, &name);
    CLEANUP(closep)
    int fd =
        parent >= 0 ? openat(parent, name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC) : -1;
    CLEANUP(freep) char *text = NULL;
    struct stat st;

    if (fd >= 0 && fstat(fd, &st) == 0) {
        errno = st.st_size > FILE_BYTES_MAX ? EFBIG : EIO;
        text = st.st_size <= FILE_BYTES_MAX ? xcalloc(1, (size_t)st.st_size + 1) : NULL;
        if (text != NULL && read(fd, text, (size_t)st.st_size) == st.st_size) {
            *ret_size = (size_t)st.st_size;
            return TAKE(text);
        }
    }
    if (e != NULL)
        trust_fail_at(e, path, errno);
    return NULL;
}

char *trust_file_read(const char *dir, const char *name, struct trust_error *e)
{
    size_t size = 0;

    return read_whole(dir, name, &size, e);
}

json_t *trust_file_read_json(const char *dir, const char *name, struct trust_error *e)
{
    CLEANUP(freep) char *text = trust_file_read(dir, name, e);
    json_auto_t *value = text != NULL ? json_loads(text, 0, NULL) : NULL;

    if (json_is_object(value))
        return TAKE(value);
    if (text != NULL && e != NULL)
        trust_fail(e, TRUST_INVALID, "%s/%s is corrupt", dir, name);
    return NULL;
}

bool trust_file_exists(const char *dir, const char *name)
{
    CLEANUP(freep) char *path = xasprintf("%s/%s", dir, name);

    return access(path, F_OK) == 0;
}

static int replace_at(int parent, const char *name, const char *text, mode_t mode)
{
    CLEANUP(freep) char *draft = xasprintf("%s.tmp", name);
    CLEANUP(closep) int fd = -1;
    struct stat owner;
    int r;

    unlinkat(parent, draft, 0);
    fd = openat(parent, draft, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd < 0 || fstat(parent, &owner) < 0 ||
        (geteuid() == 0 && fchown(fd, owner.st_uid, owner.st_gid) < 0) || fchmod(fd, mode) < 0)
        r = -errno;
    else if ((r = file_write_all(fd, bytes_str(text))) == 0 &&
             (fsync(fd) < 0 || renameat(parent, draft, parent, name) < 0 || fsync(parent) < 0))
        r = -errno;
    if (r < 0)
        unlinkat(parent, draft, 0);
    return r;
}

int trust_file_write(const char *dir, const char *name, const char *text, struct trust_error *e)
{
    size_t size = 0;
    CLEANUP(freep) char *old = read_whole(dir, name, &size, NULL);
    const char *base = name;
    CLEANUP(closep) int parent = open_parent(dir, &base);
    int r = parent < 0 ? -errno : 0;

    if (r == 0 && (old == NULL || size != strlen(text) || strcmp(old, text) != 0))
        r = replace_at(parent, base, text,
                       base != name || strcmp(name, TRUST_KEY_FILE) == 0 ? 0600 : 0640);
    if (r < 0)
        return trust_fail(e, TRUST_FAILED, "cannot write %s/%s: %s", dir, name, strerror(-r));
    return 0;
}

int trust_file_write_json(const char *dir, const char *name, const json_t *value,
                          struct trust_error *e)
{
    CLEANUP(freep) char *text = json_dumps(value, JSON_INDENT(1) | JSON_SORT_KEYS);
    CLEANUP(freep) char *line = xasprintf("%s\n", text);

    return trust_file_write(dir, name, line, e);
}

int trust_file_remove(const char *dir, const char *name, struct trust_error *e)
{
    CLEANUP(freep) char *path = xasprintf("%s/%s", dir, name);
    CLEANUP(closep) int parent = open_parent(dir, &name);

    if ((parent < 0 || unlinkat(parent, name, 0) < 0) && errno != ENOENT)
        return trust_fail_at(e, path, errno);
    return 0;
}

static char *read_keys(const char *dir, const char *name, enum key_list_kind kind,
                       struct trust_error *e)
{
    CLEANUP(freep) char *path = xasprintf("%s/%s", dir, name), *why = NULL;
    CLEANUP(closep) int parent = open_parent(dir, &name);
    const struct key_list_file file = {.path = path, .kind = kind, .parent_fd = parent};
    CLEANUP(buf_fini) struct buf lines = BUF_INIT;
    int r;

    if (parent < 0) {
        trust_fail_at(e, path, errno);
        return NULL;
    }
    r = key_list_read(&file, &lines, &why);
    if (r < 0) {
        trust_fail(e, r == -ENOENT ? TRUST_NOT_FOUND : TRUST_FAILED, "%s", why);
        return NULL;
    }
    buf_append_u8(&lines, '\0');
    return xstrdup((const char *)lines.data);
}

/* After each step, the list has all keys of its copy. */
static int write_keys(const char *dir, const char *name, const char *lines, struct trust_error *e)
{
    struct trust_error ignored;
    CLEANUP(freep) char *copy = xasprintf("%s" KEY_LIST_COPY_SUFFIX, name);
    CLEANUP(freep) char *old = read_keys(dir, copy, KEY_LIST_ALONE, &ignored);
    CLEANUP(buf_fini) struct buf kept = BUF_INIT;

    if (old != NULL)
        key_list_intersect(bytes_str(old), bytes_str(lines), &kept);
    buf_append_u8(&kept, '\0');
    if (trust_file_write(dir, copy, (const char *)kept.data, e) < 0 ||
        trust_file_write(dir, name, lines, e) < 0)
        return -1;
    return trust_file_write(dir, copy, lines, e);
}

char *trust_read_revoked(const char *dir, struct trust_error *e)
{
    struct trust_error why;
    char *text = read_keys(dir, TRUST_REVOKED_FILE, KEY_LIST_COPIED, &why);

    if (text != NULL)
        return text;
    if (why.code == TRUST_NOT_FOUND && !trust_file_exists(dir, TRUST_HOST_FILE))
        return xstrdup("");
    if (e != NULL)
        trust_fail(e, TRUST_FAILED, "%s", why.text);
    return NULL;
}

/* Only after a removal through Raft. A rescue may be abandoned, and the members that it has declared lost
 * then take their hosts back with a CA that only the earlier one vouches for. */
char *trust_read_admitted(const char *dir)
{
    json_auto_t *host = trust_file_read_json(dir, TRUST_HOST_FILE, NULL);

    return json_object_get(host, "exposed") != NULL
               ? trust_file_read(dir, TRUST_ADMITTED_FILE, NULL)
               : NULL;
}

int trust_write_offsite(const char *dir, const json_t *registry, struct trust_error *e)
{
    const json_t *settings = registry_setting(registry, OFFSITE_REGISTRY_SETTING);

    if (settings == NULL)
        return 0;
    return json_is_object(settings) ? trust_file_write_json(dir, OFFSITE_SETTINGS_FILE, settings, e)
                                    : trust_file_remove(dir, OFFSITE_SETTINGS_FILE, e);
}

/* The credentials go first, so that a crash cannot leave them behind. */
static int remove_registry_in_use(const char *dir, struct trust_error *e)
{
    if (trust_file_exists(dir, TRUST_REGISTRY_FILE) &&
        trust_file_remove(dir, OFFSITE_SETTINGS_FILE, e) < 0)
        return -1;
    return trust_file_remove(dir, TRUST_REGISTRY_FILE, e);
}

static int remove_aside(const char *dir, struct trust_error *e)
{
    static const char *const files[] = {TRUST_ASIDE_REGISTRY_FILE, ASIDE_REVOKED_FILE,
                                        ASIDE_REVOKED_FILE KEY_LIST_COPY_SUFFIX, ASIDE_HOST_FILE};

    for (size_t i = 0; i < ARRAY_LEN(files); i++)
        if (trust_file_remove(dir, files[i], e) < 0)
            return -1;
    return 0;
}

int trust_remove_registry(const char *dir, struct trust_error *e)
{
    return remove_aside(dir, e) < 0 ? -1 : remove_registry_in_use(dir, e);
}

/* No rotation ends the credentials of off-host backups, and their owner has them, so they are not kept. */
static int copy_aside(const char *dir, const char *revoked, struct trust_error *e)
{
    json_auto_t *registry = trust_file_read_json(dir, TRUST_REGISTRY_FILE, NULL);
    json_auto_t *host = trust_file_read_json(dir, TRUST_HOST_FILE, NULL);

    if (registry == NULL)
        return 0;
    json_object_del(registry_table(registry, TABLE_SETTINGS), OFFSITE_REGISTRY_SETTING);
    if ((revoked != NULL && write_keys(dir, ASIDE_REVOKED_FILE, revoked, e) < 0) ||
        (host != NULL && trust_file_write_json(dir, ASIDE_HOST_FILE, host, e) < 0))
        return -1;
    return trust_file_write_json(dir, TRUST_ASIDE_REGISTRY_FILE, registry, e);
}

int trust_drop_authority(const char *dir, struct trust_error *e)
{
    CLEANUP(closep) int lock = trust_dir_lock(dir, e);
    CLEANUP(freep) char *revoked = trust_read_revoked(dir, NULL);

    return lock < 0 || copy_aside(dir, revoked, e) < 0 ? -1 : remove_registry_in_use(dir, e);
}

/* ---- the local proxy's key ---- */

/* It is derived, so that no crash can part it from the host's key, with which it is revoked. */
static char *proxy_key_of(const char *key)
{
    return pki_key_derive(key, "conclave local proxy");
}

char *trust_proxy_public_key(const char *key)
{
    CLEANUP(freep) char *own = proxy_key_of(key);

    return pki_public_key(own);
}

/* Without `own_certificate` the proxy uses the host's key, unless it has had its own. That is right on
 * a proxy host, and the only way until a majority has recorded the proxy's key. */
static int write_proxy_file(const char *dir, const char *key, const char *certificate,
                            const char *own_certificate, struct trust_error *e)
{
    CLEANUP(freep) char *old = trust_file_read(dir, TRUST_PROXY_FILE, NULL);
    CLEANUP(freep) char *own = proxy_key_of(key);
    bool has_own = pki_is_key_of(own, own_certificate);
    CLEANUP(freep) char *text =
        xasprintf("%s%s", has_own ? own_certificate : certificate, has_own ? own : key);

    if (!has_own && old != NULL && pki_is_key_of(own, old))
        return 0;
    return trust_file_write(dir, TRUST_PROXY_FILE, text, e);
}

/* The proxy's unit reads the directory as a member of the group. */
static int set_key_mode(const char *dir, bool serves, struct trust_error *e)
{
    CLEANUP(freep) char *path = xasprintf("%s/" TRUST_KEY_FILE, dir);
    CLEANUP(closep) int fd = open(path, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    mode_t mode = serves ? 0600 : 0640;
    struct stat st;

    if (fd < 0 || fstat(fd, &st) < 0)
        return trust_fail_at(e, path, errno);
    /* Root must not open up a file that was linked here. */
    if ((serves || st.st_nlink == 1) && (st.st_mode & 0777) != mode && fchmod(fd, mode) < 0)
        return trust_fail_at(e, path, errno);
    return 0;
}

static bool still_has(const char *dir, const char *key)
{
    CLEANUP(freep) char *present = trust_file_read(dir, TRUST_KEY_FILE, NULL);

    return present != NULL && strcmp(present, key) == 0;
}

static bool is_readable_by_group(const char *dir)
{
    CLEANUP(freep) char *path = xasprintf("%s/" TRUST_KEY_FILE, dir);
    struct stat st;

    return lstat(path, &st) == 0 && (st.st_mode & S_IRGRP) != 0;
}

int trust_prepare_proxy_file(const char *dir, const char *key, enum trust_role role,
                             struct trust_error *e)
{
    CLEANUP(closep) int lock = trust_dir_lock(dir, e);
    CLEANUP(freep) char *certificate = trust_file_read(dir, TRUST_CERT_FILE, NULL);

    if (lock < 0)
        return -1;
    /* A file that was lost later comes back with the next refresh, and with the right key. */
    if (certificate == NULL || !still_has(dir, key) || trust_file_exists(dir, TRUST_PROXY_FILE) ||
        !is_readable_by_group(dir))
        return 0;
    return write_proxy_file(dir, key, certificate, "", e) < 0
               ? -1
               : set_key_mode(dir, trust_role_serves(role), e);
}

/* ---- bundles ---- */

static int write_union(const char *dir, const char *lines, const json_t *response,
                       struct trust_error *e)
{
    CLEANUP(freep) char *old = xstrdup(lines);
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    json_auto_t *all = json_object();
    const char *id;
    json_t *key;
    size_t i;

    for (char *rest = old; (id = strsep(&rest, "\n")) != NULL;)
        json_object_set(all, id, json_true());
    json_array_foreach(json_object_get(response, "revoked"), i, key)
        json_object_set(all, json_string_value(key), json_true());
    json_object_foreach(all, id, key) {
        if (strlen(id) == KEY_LIST_ID_CHARS && strspn(id, "0123456789abcdef") == KEY_LIST_ID_CHARS)
            buf_appendf(&text, "%s\n", id);
    }
    buf_append_u8(&text, '\0');
    return write_keys(dir, TRUST_REVOKED_FILE, (const char *)text.data, e);
}

/* The member that responded may not know the newest revocation, so the list grows unless a majority
 * has confirmed the response. That undoes what the other side of a split has revoked. A CA host's list
 * is part of the majority that a removal relies on, and grows unless it has replaced its registry. */
static int write_revoked(const char *dir, const json_t *response, struct trust_error *e)
{
    bool replaces = field_flag(
        response, trust_file_exists(dir, TRUST_REGISTRY_FILE) ? "replaces_revoked" : "confirmed");
    CLEANUP(freep) char *old = replaces ? xstrdup("") : trust_read_revoked(dir, e);

    return old == NULL ? -1 : write_union(dir, old, response, e);
}

int trust_add_revoked(const char *dir, const char *from_dir, const char *name,
                      struct trust_error *e)
{
    CLEANUP(freep) char *text = read_keys(from_dir, name, KEY_LIST_ALONE, e);
    json_auto_t *list = json_pack("{s[]}", "revoked");
    CLEANUP(closep) int lock = -1;

    if (text == NULL)
        return e->code == TRUST_NOT_FOUND ? 0
                                          : trust_fail(e, e->code, "%s. " KEY_LIST_ADVICE, e->text);
    for (char *rest = text, *id; (id = strsep(&rest, "\n")) != NULL;)
        json_array_append_new(json_object_get(list, "revoked"), json_string(id));
    lock = trust_dir_lock(dir, e);
    return lock < 0 ? -1 : write_revoked(dir, list, e);
}

json_t *trust_host_members(const char *dir)
{
    CLEANUP(freep) char *text = trust_file_read(dir, TRUST_MEMBERS_FILE, NULL);
    json_t *members = json_object();

    for (char *rest = text, *line; (line = strsep(&rest, "\n")) != NULL;) {
        const char *name = strsep(&line, "=");

        if (line != NULL && trust_is_name(name) && trust_is_address(line))
            json_object_set_new(members, name, json_string(line));
    }
    return members;
}

bool trust_lists_address(json_t *members, const char *address)
{
    const char *name;
    json_t *value;

    json_object_foreach(members, name, value) {
        if (field_is(members, name, address))
            return true;
    }
    return false;
}

static int write_members(const char *dir, json_t *members, struct trust_error *e)
{
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    const char *name;
    json_t *address;

    json_object_foreach(members, name, address) {
        if (trust_is_name(name) && trust_is_address(field_text(members, name)))
            buf_appendf(&text, "%s=%s\n", name, json_string_value(address));
    }
    buf_append_u8(&text, '\0');
    return text.len == 1 ? 0
                         : trust_file_write(dir, TRUST_MEMBERS_FILE, (const char *)text.data, e);
}

/* Either end of a split changes the CAs, but a host that was off may find the same members. A split
 * that goes on is noted again. */
static int forget_split(const char *dir, const json_t *bundle, struct trust_error *e)
{
    CLEANUP(freep) char *authorities = trust_file_read(dir, TRUST_CA_FILE, NULL);
    json_auto_t *members = trust_host_members(dir);

    if (authorities != NULL && field_is(bundle, "ca", authorities) &&
        json_equal(members, json_object_get(bundle, "members")))
        return 0;
    return trust_file_remove(dir, TRUST_SPLIT_FILE, e);
}

/* lib/tls/tls_admitted.c reads it. It comes before the hosts' keys and the CAs, whose change makes
 * the daemons apply it to open connections, and goes after them. */
static int write_authorities(const char *dir, const json_t *bundle, struct trust_error *e)
{
    const char *admitted = field_text(bundle, "admitted");

    if ((*admitted != '\0' && trust_file_write(dir, TRUST_ADMITTED_FILE, admitted, e) < 0) ||
        trust_file_write(dir, TRUST_HOST_KEYS_FILE, field_text(bundle, "host_keys"), e) < 0 ||
        trust_file_write(dir, TRUST_CA_FILE, field_text(bundle, "ca"), e) < 0)
        return -1;
    return *admitted != '\0' ? 0 : trust_file_remove(dir, TRUST_ADMITTED_FILE, e);
}

/* The authorities come before the certificate that needs them, and host.json last, because it says
 * that the host is enrolled. */
int trust_bundle_install(const char *dir, const char *key, const json_t *bundle,
                         struct trust_error *e)
{
    const json_t *registry = json_object_get(bundle, "registry");
    const char *certificate = field_text(bundle, "certificate");
    struct pki_facts authority;

    if (!pki_is_key_of(key, certificate) || !pki_read(field_text(bundle, "ca"), &authority) ||
        !json_is_object(json_object_get(bundle, "host")))
        return trust_fail(e, TRUST_FAILED, "the response has no certificate for this host's key");
    if (write_revoked(dir, bundle, e) < 0 || forget_split(dir, bundle, e) < 0 ||
        write_authorities(dir, bundle, e) < 0 ||
        write_members(dir, json_object_get(bundle, "members"), e) < 0 ||
        write_proxy_file(dir, key, certificate, field_text(bundle, "proxy_certificate"), e) < 0 ||
        trust_file_write(dir, TRUST_KEY_FILE, key, e) < 0 ||
        set_key_mode(dir, !field_is(json_object_get(bundle, "host"), "role", "proxy"), e) < 0 ||
        trust_file_write(dir, TRUST_CERT_FILE, certificate, e) < 0)
        return -1;
    if (registry != NULL && !trust_file_exists(dir, TRUST_REGISTRY_FILE) &&
        trust_file_write_json(dir, TRUST_REGISTRY_FILE, registry, e) < 0)
        return -1;
    if (field_flag(bundle, "secured") && trust_file_write(dir, TRUST_SECURED_FILE, "", e) < 0)
        return -1;
    return trust_file_write_json(dir, TRUST_HOST_FILE, json_object_get(bundle, "host"), e);
}

static bool is_valid_now(const char *certificate)
{
    struct pki_facts facts;

    return certificate != NULL && pki_read(certificate, &facts) &&
           facts.issued - PKI_BACKDATE_S <= time(NULL) && time(NULL) <= facts.expires;
}

int trust_bundle_update(const char *dir, const char *key, const json_t *bundle,
                        struct trust_error *e)
{
    CLEANUP(closep) int lock = trust_dir_lock(dir, e);
    CLEANUP(freep) char *old = trust_file_read(dir, TRUST_CERT_FILE, NULL);

    if (lock < 0)
        return -1;
    if (is_valid_now(old) && !is_valid_now(field_text(bundle, "certificate")))
        return trust_fail(e, TRUST_BUSY,
                          "a member sent a certificate that is not valid now; check the clocks");
    return still_has(dir, key) ? trust_bundle_install(dir, key, bundle, e) : 0;
}

/* host.json comes last, so that an interrupted attempt is repeated. */
int trust_take_back(const char *dir, const char *key, struct trust_error *e)
{
    CLEANUP(freep) char *revoked = NULL, *registry = NULL;
    json_auto_t *host = NULL;
    CLEANUP(closep) int lock = trust_dir_lock(dir, e);

    if (lock < 0)
        return -1;
    if (!still_has(dir, key))
        return 0;
    /* The CA key must not return without the revoked keys. A corrupt list was not set aside. */
    revoked = trust_file_exists(dir, ASIDE_REVOKED_FILE)
                  ? read_keys(dir, ASIDE_REVOKED_FILE, KEY_LIST_COPIED, e)
                  : trust_read_revoked(dir, e);
    if (revoked == NULL ||
        (registry = trust_file_read(dir, TRUST_ASIDE_REGISTRY_FILE, e)) == NULL ||
        (host = trust_file_read_json(dir, ASIDE_HOST_FILE, e)) == NULL)
        return -1;
    if (trust_file_write(dir, TRUST_REGISTRY_FILE, registry, e) < 0 ||
        write_keys(dir, TRUST_REVOKED_FILE, revoked, e) < 0 ||
        trust_file_write_json(dir, TRUST_HOST_FILE, host, e) < 0)
        return -1;
    return remove_aside(dir, e);
}

/* What cannot be written now is written after the next refresh. */
void trust_note_outcome(const char *dir, const char *key, const struct trust_error *outcome,
                        const json_t *response)
{
    struct trust_error ignored;
    CLEANUP(closep) int lock = trust_dir_lock(dir, &ignored);
    json_auto_t *host = trust_file_read_json(dir, TRUST_HOST_FILE, NULL);

    if (lock < 0 || host == NULL || !still_has(dir, key))
        return;
    json_object_set_new(host, "error", json_string(outcome->text));
    if (outcome->code == TRUST_REMOVED) {
        CLEANUP(freep) char *revoked = trust_read_revoked(dir, NULL);

        /* A corrupt list must not keep the CA key in use. */
        if (copy_aside(dir, revoked, &ignored) < 0 ||
            (revoked != NULL && write_union(dir, revoked, response, &ignored) < 0) ||
            remove_registry_in_use(dir, &ignored) < 0)
            return;
        json_object_set(host, "removed", json_true());
        json_object_set(host, "informant", json_object_get(response, "informant"));
    }
    trust_file_write_json(dir, TRUST_HOST_FILE, host, &ignored);
}
