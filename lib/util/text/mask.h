/* Hides the passwords of URLs in text that is logged or shown. */
#ifndef CONCLAVE_UTIL_MASK_H
#define CONCLAVE_UTIL_MASK_H

#define MASK "***"

/* Takes an allocated text and returns one in which each "://name:password@" is "://name:***@". */
char *mask_url_passwords(char *text);

#endif
