/*
 * Transparent huge pages for the heap of this process, if the system has them. They halve the time of a
 * random access to a very large heap, but would waste too much of a small one. Any thread.
 */
#ifndef CONCLAVE_UTIL_HUGE_PAGES_H
#define CONCLAVE_UTIL_HUGE_PAGES_H

/* The heap grows by huge pages from now on. */
void huge_pages_enable(void);
/* The kernel's advice does not extend to what the heap gains later, so whoever allocates most has to
 * call this each time. It costs a comparison. */
void huge_pages_follow(void);

#endif
