/* The end of `conclave rescue` in a pod, whose settings cannot be edited (supervisor/rescue.h). */
#ifndef CONCLAVE_ADMIN_POD_REQUEST_H
#define CONCLAVE_ADMIN_POD_REQUEST_H

/* Leaves the request, and stops the member once this program has exited. Reports a failure. */
int request_rescue(const char *data_dir);

#endif
