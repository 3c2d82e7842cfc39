/* The password prompt of both APIs; see ctl.h. */
#include "ctl/ctl.h"

#include <stdio.h>
#include <unistd.h>
#include "lib/cli/password.h"

char *ctl_read_password(const char *prompt)
{
    const char *why;
    char *line =
        prompt != NULL ? password_ask(stdout, prompt, &why) : password_read(STDIN_FILENO, &why);

    if (why != NULL)
        ctl_die(CTL_EXIT_ERROR, "cannot read the password: %s", why);
    return line;
}
