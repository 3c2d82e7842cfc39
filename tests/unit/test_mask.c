/* What is hidden of URLs and settings, and what has to stay readable. */
#include <criterion/criterion.h>

#include <stdlib.h>
#include "lib/conf/settings_mask.h"
#include "lib/util/macros.h"
#include "lib/util/text/mask.h"
#include "lib/util/xmalloc.h"

/* The second text of a row is NULL if the first one stays as it is. */
Test(mask, urls)
{
    static const char *const rows[][2] = {
        {"at http://ann:pw@h:1/p, then", "at http://ann:***@h:1/p, then"},
        {"http://ann:a@b/c,d@h", "http://ann:***@h"},
        {"http://ann:1234@h", "http://ann:***@h"},
        {"http://:@h", "http://:***@h"},
        {"a=http://x:y@h:1,b=https://h:2,c=http://u:v@h:3",
         "a=http://x:***@h:1,b=https://h:2,c=http://u:***@h:3"},
        {"http://h:2379/v2/keys/ann@example.org", NULL},
        {"http://h:2379 refused ann@example.org", NULL},
        {"http://[::1]:2379/a@b", NULL},
        {"http://ann@h:1", NULL},
        {"http://h,http://g/a@b", NULL},
        {"://", NULL},
        {"://:", NULL},
        {"", NULL},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        char *got = mask_url_passwords(xstrdup(rows[i][0]));

        cr_expect_str_eq(got, rows[i][rows[i][1] != NULL]);
        free(got);
    }
}

Test(mask, settings)
{
    static const char *const rows[][2] = {
        {"--discovery-password=a=b", "--discovery-password=***"},
        {"-discovery-token=t", "-discovery-token=***"},
        {"--discovery=https://u:p@h/keys/t", "--discovery=https://u:***@h/***"},
        {"--discovery-endpoints=http://h:1,u:p@g:2", "--discovery-endpoints=***"},
        {"--auth-token=jwt,sign-method=HS256,priv-key=k,ttl=1m,ttl2=x,k,",
         "--auth-token=jwt,sign-method=HS256,priv-key=***,ttl=1m,ttl2=***,***,***"},
        {"ETCD_ROOT_PASSWORD=p", "ETCD_ROOT_PASSWORD=***"},
        {"--auth-token=simple", NULL},
        {"--auth-token=", NULL},
        {"--discovery=", NULL},
        {"--discovery-user=ann", NULL},
        {"--key-file=/etc/k.pem", NULL},
        {"ETCD_PORT=tcp://10.0.0.1:2379", NULL},
        {"=", NULL},
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        char *got = settings_mask_word(rows[i][0]);

        cr_expect_str_eq(got, rows[i][rows[i][1] != NULL]);
        free(got);
    }
}
