/*
 * Calls lib/trust as init, join and leave do, without their units and configuration:
 *
 *   driver DIR create NAME ADDRESS PORT LIFETIME CLIENT_PORT | enroll TOKEN NAME ADDRESS REPLACE
 *              | request OPERATION JSON | become-proxy | renumber ADDRESS | meet PLAN
 *              | restore NAME ADDRESS REGISTRY_FILE | find-members PLAN
 *
 * An empty argument is none. Prints the response, or the code and message of the error.
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "lib/trust/host.h"
#include "lib/trust/machine.h"
#include "lib/trust/renumber.h"

static const char *or_none(const char *text)
{
    return *text != '\0' ? text : NULL;
}

static int run(int argc, char **argv, json_t **ret, struct trust_error *e)
{
    const char *dir = argv[1];
    struct trust_token token;

    if (argc == 8 && strcmp(argv[2], "create") == 0)
        return trust_create(dir,
                            &(struct trust_create_args){.cluster = "test",
                                                        .name = argv[3],
                                                        .address = argv[4],
                                                        .trust_port = (unsigned int)atoi(argv[5]),
                                                        .client_port = (unsigned int)atoi(argv[7]),
                                                        .lifetime_s = atoi(argv[6])},
                            e);
    if (argc == 6 && strcmp(argv[2], "restore") == 0) {
        json_auto_t *registry = json_load_file(argv[5], 0, NULL);
        const struct trust_create_args args = {
            .cluster = "test", .name = argv[3], .address = argv[4], .registry = registry};

        return trust_create(dir, &args, e);
    }
    if (argc == 7 && strcmp(argv[2], "enroll") == 0)
        return trust_token_parse(argv[3], &token, e) < 0
                   ? -1
                   : trust_enroll(dir,
                                  &(struct trust_enroll_args){.token = &token,
                                                              .name = argv[4],
                                                              .address = or_none(argv[5]),
                                                              .replace = or_none(argv[6])},
                                  e);
    if (argc == 5 && strcmp(argv[2], "request") == 0) {
        json_auto_t *request = json_loads(argv[4], 0, NULL);

        return trust_request(dir, argv[3], request, 20000, ret, e);
    }
    if (argc == 3 && strcmp(argv[2], "become-proxy") == 0)
        return trust_become_proxy(dir, e);
    if (argc == 4 && strcmp(argv[2], "renumber") == 0) {
        struct trust_host host;

        return trust_host_read(dir, &host, e) < 0 ||
                       trust_machine_record(dir, &host, argv[3], e) < 0
                   ? -1
                   : trust_renumber_member(dir, argv[3], e);
    }
    if (argc == 4 && strcmp(argv[2], "meet") == 0) {
        CLEANUP(trust_meeting_fini) struct trust_meeting meeting = {0};
        json_auto_t *plan = json_loads(argv[3], 0, NULL);
        int r = trust_meet(dir, plan, true, &meeting, e);

        *ret = r == 0 ? json_pack("{sb}", "majority", meeting.has_majority) : NULL;
        return r;
    }
    if (argc == 4 && strcmp(argv[2], "find-members") == 0) {
        json_auto_t *plan = json_loads(argv[3], 0, NULL);

        return trust_find_members(dir, plan, e);
    }
    return trust_fail(e, TRUST_FAILED, "wrong arguments");
}

int main(int argc, char **argv)
{
    json_auto_t *response = NULL;
    struct trust_error e;
    int r =
        argc > 1 ? run(argc, argv, &response, &e) : trust_fail(&e, TRUST_FAILED, "no directory");

    if (r < 0)
        response = json_pack("{ss ss}", "code", trust_code_name(e.code), "message", e.text);
    json_dumpf(response != NULL ? response : (response = json_object()), stdout, 0);
    return r < 0;
}
