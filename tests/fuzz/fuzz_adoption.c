/* What `conclave adopt` reads: systemd's description of a stopped unit, and its own record. The input
 * stands in for the output of programs, so none is run. */
#include <assert.h>
#include <stdlib.h>

#include "admin/adopt/record.h"
#include "admin/adopt/unit.h"
#include "admin/cli/output.h"
#include "admin/host/system.h"
#include "lib/util/small_file.h"
#include "tests/fuzz/fuzz_input.h"
#include "tests/fuzz/fuzz_wrap.h"

enum part { UNIT, RECORD };

FUZZ_WRAP(admin_fail);
FUZZ_WRAP(admin_run);
FUZZ_WRAP(admin_unit_property);

static struct bytes outputs; /* between FUZZ_NEXT */

int __wrap_admin_fail(const char *fmt, ...)
{
    return -1;
}

/* The unit's program is opened, so the input does not choose it. */
int __wrap_admin_run(const struct admin_run *run)
{
    struct bytes output = fuzz_take_until(&outputs, FUZZ_NEXT);

    if (strcmp(run->argv[0], "busctl") == 0 && strcmp(run->argv[6], "ExecStart") == 0) {
        json_auto_t *reply = json_pack("{s[[s+ o?]]}", "data", fuzz_dir(), "/etcd",
                                       json_loadb((const char *)output.data, output.len, 0, NULL));
        CLEANUP(freep) char *text = json_dumps(reply, 0);

        buf_appendf(run->out, "%s", text);
    } else {
        buf_append_bytes(run->out, output);
    }
    *buf_reserve(run->out, 1) = '\0';
    return 0;
}

/* Nor does it choose a process. */
char *__wrap_admin_unit_property(const char *unit, const char *property)
{
    return strcmp(property, "MainPID") == 0 ? xstrdup("0")
                                            : fuzz_text(fuzz_take_until(&outputs, "\n"));
}

static void read_unit(struct bytes input)
{
    CLEANUP(etcd_unit_fini) struct etcd_unit u = {0};

    outputs = input;
    if (etcd_unit_read("etcd.service", &u) == 0)
        fuzz_touch(bytes_str(etcd_unit_config_file(&u)));
}

static void read_record(struct bytes input)
{
    CLEANUP(adoption_fini) struct adoption a = {0};
    const char *original;
    json_t *copy;

    fuzz_file(ADOPT_RECORD, input);
    if (adoption_load(&a) != 1)
        return;
    adoption_next_command(&a);
    json_object_foreach(a.copies, original, copy)
        assert(json_is_string(copy));
    if (a.step != ADOPT_COPY && a.step != ADOPT_DONE) /* Only these steps are saved again. */
        return;
    if (adoption_save(&a, a.step) == 0 && adoption_load(&a) != 1)
        PANIC("a saved record is refused");
}

static void run(struct bytes input)
{
    static fuzz_part *const parts[] = {[UNIT] = read_unit, [RECORD] = read_record};

    setenv("CONCLAVE_ROOT", fuzz_dir(), 1);
    fuzz_run_part(parts, ARRAY_LEN(parts), input);
}

static void seed(struct fuzz_corpus *c)
{
    json_auto_t *map = json_pack("{ss}", "/a", "/b");
    CLEANUP(buf_fini) struct buf record = BUF_INIT;
    char text[] = "/x";
    struct adoption a = {.step = ADOPT_START,
                         .unit = text,
                         .old_data_dir = text,
                         .old_wal_dir = text,
                         .data_dir = text,
                         .wal_dir = text,
                         .config = text,
                         .drop_in = text,
                         .election_ms = text,
                         .peer_url = text,
                         .peer_cert = text,
                         .peer_key = text,
                         .copies = map,
                         .members = map};

    setenv("CONCLAVE_ROOT", fuzz_dir(), 1);
    if (adoption_save(&a, ADOPT_DONE) != 0 ||
        small_file_read(admin_path(ADOPT_RECORD), &record) < 0)
        PANIC("cannot save a record");
    fuzz_add_kind(c, RECORD, buf_bytes(&record));
    fuzz_add_kind(c, UNIT,
                  BYTES_LIT("loaded\netcd.service\netcd\n{\"data\":[\"A=b\"]}" FUZZ_NEXT
                            "{\"data\":[[\"/e\",true]]}" FUZZ_NEXT "[\"etcd\",\"$A\"]" FUZZ_NEXT
                            "-/d\netcd\0--config-file=a\0-config-file\0b\0" FUZZ_NEXT
                            "A=b\0ETCD_CONFIG_FILE=c\0"));
}

const struct fuzz_target fuzz_adoption = {
    .name = "adoption", .runs = 5000, .long_runs = 50000, .seed = seed, .run = run};
