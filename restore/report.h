/* What conclave-restore says on stderr: sentences for people, or named fields for a program. */
#ifndef CONCLAVE_RESTORE_REPORT_H
#define CONCLAVE_RESTORE_REPORT_H

enum report_kind { REPORT_PROGRESS, REPORT_WARNING, REPORT_ERROR };

/* From now on a report is one line: {"progress": TEXT}, {"warning": TEXT} or {"error": TEXT}. */
void report_as_json(void);
/* Any thread. */
void report(enum report_kind kind, const char *text);

#endif
