/* Records the machine of a host, and compares it with the one on which this program runs. */
#include "lib/trust/machine.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <ifaddrs.h>
#include <net/if.h>
#include <netpacket/packet.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>
#include "lib/trust/call.h"
#include "lib/util/text/json_fields.h"
#include "lib/trust/files.h"
#include "lib/util/cluster/hosts.h"
#include "lib/util/fs/small_file.h"
#include "lib/util/net/url.h"
#include "lib/util/xmalloc.h"

enum { MAC_BYTES = 6, ANNOUNCE_MS = 2000 };

/* ---- this machine ---- */

/* Hashed, as machine-id(5) asks. */
static json_t *read_machine_id(void)
{
    const char *root = getenv("CONCLAVE_ROOT");
    CLEANUP(freep) char *path = xasprintf("%s/etc/machine-id", root != NULL ? root : "");
    CLEANUP(buf_fini) struct buf text = BUF_INIT;
    char hash[PKI_ID_BYTES] = "";

    if (small_file_read(path, &text) == 0 && text.len > 0) {
        buf_appendf(&text, "conclave");
        pki_hash_hex(buf_bytes(&text), hash);
    }
    return json_string(hash);
}

/* A set. Bridges and tunnels often keep their address in a clone, so they count only where no
 * interface has a device, as in a container. */
static json_t *read_macs(void)
{
    json_auto_t *physical = json_object(), *others = json_object();
    struct ifaddrs *interfaces;

    if (getifaddrs(&interfaces) < 0)
        return TAKE(physical);
    for (const struct ifaddrs *i = interfaces; i != NULL; i = i->ifa_next) {
        const struct sockaddr_ll *link = (const struct sockaddr_ll *)(const void *)i->ifa_addr;
        CLEANUP(freep) char *device = NULL, *mac = NULL;
        const unsigned char *a;

        if (link == NULL || link->sll_family != AF_PACKET || link->sll_halen != MAC_BYTES ||
            (i->ifa_flags & IFF_LOOPBACK) != 0)
            continue;
        a = link->sll_addr;
        mac = xasprintf("%02x:%02x:%02x:%02x:%02x:%02x", a[0], a[1], a[2], a[3], a[4], a[5]);
        device = xasprintf("/sys/class/net/%s/device", i->ifa_name);
        json_object_set(access(device, F_OK) == 0 ? physical : others, mac, json_true());
    }
    freeifaddrs(interfaces);
    return json_object_size(physical) > 0 ? TAKE(physical) : TAKE(others);
}

static struct host host_at(const char *address)
{
    struct host host = {0};

    snprintf(host.address, sizeof(host.address), "%s", address);
    return host;
}

static bool has_ip(const char *address)
{
    struct host host = host_at(address);
    char ip[INET6_ADDRSTRLEN];

    return *address != '\0' && host_locate(&host, ip) == HOST_IS_HERE;
}

/* The address from which this machine reaches the members. Its others may be those of a bridge,
 * which a clone has too. */
static json_t *read_source(const char *dir, const char *recorded)
{
    json_auto_t *members = trust_host_members(dir);
    CLEANUP(url_list_fini) struct url_list ips = {0};
    const char *name;
    json_t *address;

    if (has_ip(recorded))
        return json_string(recorded);
    json_object_foreach(members, name, address) {
        struct host member = host_at(json_string_value(address));

        if (ips.count == 0)
            host_list_source(&member, &ips);
    }
    if (ips.count == 0) /* The only member's name may resolve to loopback here. */
        host_list_own(&ips);
    return json_string(ips.count > 0 ? ips.items[0] : "");
}

/* ---- the record ---- */

/* One of a former key says nothing about the present host. */
static json_t *read_record(const char *dir, const struct trust_host *host)
{
    json_auto_t *record = trust_file_read_json(dir, TRUST_MACHINE_FILE, NULL);

    return field_is(record, "key_id", host->key_id) ? TAKE(record) : NULL;
}

bool trust_machine_is_recorded(const char *dir, const struct trust_host *host)
{
    json_auto_t *record = read_record(dir, host);

    return record != NULL;
}

char *trust_machine_source(const char *dir, const struct trust_host *host)
{
    json_auto_t *record = read_record(dir, host);

    return xstrdup(field_text(record, "source"));
}

int trust_machine_record(const char *dir, const struct trust_host *host, const char *next_address,
                         struct trust_error *e)
{
    json_auto_t *old = read_record(dir, host);
    json_auto_t *record =
        json_pack("{ss ss ss* so so so}", "key_id", host->key_id, "address", host->address,
                  "next_address", next_address, "machine_id", read_machine_id(), "macs",
                  read_macs(), "source", read_source(dir, field_text(old, "source")));
    CLEANUP(closep) int lock = trust_dir_lock(dir, e);

    return lock < 0 ? -1 : trust_file_write_json(dir, TRUST_MACHINE_FILE, record, e);
}

/* What is unknown on either side is no difference. */
static bool is_other_hardware(const json_t *record)
{
    json_auto_t *id = read_machine_id(), *macs = read_macs();
    const json_t *recorded = json_object_get(record, "macs");
    const char *mac;
    json_t *unused;

    if (json_string_length(id) > 0 && !field_is(record, "machine_id", "") &&
        !field_is(record, "machine_id", json_string_value(id)))
        return true;
    json_object_foreach(macs, mac, unused) {
        if (json_object_get(recorded, mac) != NULL)
            return false;
    }
    return json_object_size(macs) > 0 && json_object_size(recorded) > 0;
}

static bool was_moved_by_another(const json_t *record, const struct trust_host *host)
{
    return !field_is(record, "address", "") && !field_is(record, "address", host->address) &&
           !field_is(record, "next_address", host->address);
}

/* Every machine resolves its own name to itself, a clone too. */
static bool is_own_name(const char *address)
{
    char name[HOST_TEXT_BYTES] = "";
    size_t len = strcspn(address, ".");

    return !trust_is_ip(address) && gethostname(name, sizeof(name) - 1) == 0 &&
           strcspn(name, ".") == len && strncasecmp(name, address, len) == 0;
}

enum trust_placement trust_placement(const char *dir, const struct trust_host *host)
{
    json_auto_t *record = read_record(dir, host);
    struct host self = host_at(host->address);
    char ip[INET6_ADDRSTRLEN] = "";
    enum host_place place;
    bool is_other;

    if (host->is_removed)
        return TRUST_AT_HOME;
    is_other = is_other_hardware(record);
    if (*host->address == '\0')
        return is_other && !has_ip(field_text(record, "source")) ? TRUST_COPIED : TRUST_AT_HOME;
    place = host_locate(&self, ip);
    if (place == HOST_IS_HERE && !is_own_name(host->address))
        return TRUST_AT_HOME;
    if (was_moved_by_another(record, host))
        return TRUST_COPIED;
    if (!trust_is_ip(host->address) && has_ip(field_text(record, "source")))
        return TRUST_AT_HOME;
    if (is_other)
        return TRUST_COPIED;
    if (place != HOST_IS_ELSEWHERE || host_can_bind(ip))
        return TRUST_AT_HOME;
    return record != NULL ? TRUST_DISPLACED : TRUST_UNSURE;
}

/* ---- a copy's keys ---- */

/* Root works in a directory of another user here, so no link is followed. */
static int link_files(const char *from, int to)
{
    int fd = open(from, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    DIR *dir = fd >= 0 ? fdopendir(fd) : NULL;
    const struct dirent *entry;
    int r = dir != NULL ? 0 : -errno;
    struct stat st;

    while (r == 0 && (entry = readdir(dir)) != NULL)
        if (fstatat(fd, entry->d_name, &st, AT_SYMLINK_NOFOLLOW) == 0 && S_ISREG(st.st_mode) &&
            linkat(fd, entry->d_name, to, entry->d_name, 0) < 0)
            r = -errno;
    if (dir != NULL)
        closedir(dir);
    else
        closep(&fd);
    return r == 0 && fsync(to) < 0 ? -errno : r;
}

int trust_keep_aside(const char *dir, char **ret_path, struct trust_error *e)
{
    CLEANUP(closep) int lock = trust_dir_lock(dir, e);
    CLEANUP(freep) char *private_dir = xasprintf("%s/authority", dir);
    CLEANUP(freep) char *path = xasprintf("%s/set-aside-XXXXXX", private_dir);
    CLEANUP(closep) int top = -1, inner = -1;
    const int flags = O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC;
    int r;

    if (lock < 0)
        return -1;
    if (mkdtemp(path) == NULL || (top = open(path, flags)) < 0 ||
        mkdirat(top, "authority", 0700) < 0 || (inner = openat(top, "authority", flags)) < 0 ||
        fsync(lock) < 0)
        return trust_fail_at(e, path, errno);
    if ((r = link_files(private_dir, inner)) < 0 || (r = link_files(dir, top)) < 0)
        return trust_fail_at(e, path, -r);
    *ret_path = TAKE(path);
    return 0;
}

/* ---- telling the members ---- */

void trust_announce(const char *dir, const char *placement)
{
    CLEANUP(trust_peer_fini) struct trust_peer peer = trust_peer_read(dir, NULL);
    json_auto_t *members = trust_host_members(dir);
    json_auto_t *request = json_pack("{ss}", "standing", placement);
    struct trust_host host;
    const char *name;
    json_t *address;
    struct trust_error e;
    size_t refusals = 0;

    if (peer.own_key == NULL || peer.authorities == NULL || trust_host_read(dir, &host, &e) < 0)
        return;
    peer.port = host.trust_port;
    json_object_foreach(members, name, address) {
        json_auto_t *response = NULL;

        peer.address = json_string_value(address);
        if (trust_call(&peer, "announce", request, ANNOUNCE_MS, &response, &e) == 0 ||
            e.code != TRUST_REMOVED)
            continue;
        /* Fewer may have been rescued by mistake, while the rest needs this member for a quorum. */
        if (2 * ++refusals >= json_object_size(members) ||
            !trust_file_exists(dir, TRUST_REGISTRY_FILE))
            trust_note_outcome(dir, peer.own_key, &e, response);
    }
}
