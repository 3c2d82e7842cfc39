/*
 * Packs objects in standard formats, so that `age -d | zstd -d` opens them: first compression, then
 * encryption by the program age. Both steps are optional. The filters own their input, also if they
 * fail and return NULL.
 */
#ifndef CONCLAVE_STREAM_PACK_H
#define CONCLAVE_STREAM_PACK_H

#include "lib/stream/source.h"

struct pack_options {
    bool compress;
    const char *const *recipients; /* public keys: "age1...", "ssh-ed25519 ...", "ssh-rsa ..." */
    size_t recipient_count;        /* 0: no encryption */
    bool is_hurried;               /* CPU time matters more than size */
};

/* Has age try the key. The error never quotes it, because it may be a private one. 0 or -1. */
int pack_check_recipient(const char *recipient, struct io_error *e);
/* Whether a second key seems to follow an SSH key. age would ignore it. */
bool pack_has_key_in_comment(const char *recipient);
/* Whether `identity`, from pack_read_identity, decrypts what is encrypted to the recipient. False for the
 * recipient of a plugin, which is not tried. */
bool pack_is_own_recipient(const char *recipient, struct bytes identity);
const char *pack_suffix(const struct pack_options *o); /* "", ".zst", ".age" or ".zst.age" */
bool name_is_encrypted(const char *name);
struct source *pack(struct source *in, const struct pack_options *o, struct io_error *e);

/* Reads files of private keys once, for any number of objects, and adds them to `ret`. `paths` has one on
 * each line, which may be a pipe. If age has encrypted a file, age asks for the passphrase. Free `ret`
 * with buf_fini_secret. 0 or -1. */
int pack_read_identity(const char *paths, struct buf *ret, struct io_error *e);
/* Recognizes the steps by content, so the data itself must not begin like a packed format. A missing
 * (empty) or wrong identity is IO_DENIED. Only a read that returns 0 proves the data complete;
 * truncation is IO_CORRUPT, except of data that is neither compressed nor encrypted. So is data that
 * lacks the encryption which its `name` promises. */
struct source *unpack(struct source *in, const char *name, struct bytes identity,
                      struct io_error *e);

#endif
