"""Prints one generated page of the manual. `make docs` writes all of them.

usage: python3 -m docgen metrics | limits | doctor-checks
       python3 -m docgen commands PREFIX    (PREFIX has the installed programs)
"""

import subprocess
import sys

from docgen import commands, doctor_checks, limits, metrics
from docgen.source import SourceError

FROM_SOURCES = {"metrics": metrics.make_page, "limits": limits.make_page, "doctor-checks": doctor_checks.make_page}


def main(words: list[str]) -> None:
    try:
        if len(words) == 2 and words[0] == "commands":
            print(commands.make_page(words[1]))
        elif len(words) == 1 and words[0] in FROM_SOURCES:
            print(FROM_SOURCES[words[0]]())
        else:
            sys.exit(__doc__)
    except (SourceError, commands.HelpError, OSError, subprocess.TimeoutExpired) as error:
        sys.exit(f"docgen: {error}")


main(sys.argv[1:])
