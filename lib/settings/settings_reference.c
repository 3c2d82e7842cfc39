/* Prints the lists of docs/reference/settings.md, or with --sample the sample file: `make settings-docs`. */
#include <string.h>
#include "lib/settings/settings.h"

int main(int argc, char **argv)
{
    if (argc > 1 && strcmp(argv[1], "--sample") == 0)
        settings_print_sample(stdout);
    else
        settings_print_reference(stdout);
    return 0;
}
