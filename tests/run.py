#!/usr/bin/python3
"""Runs the tests of one folder: run.py FOLDER [-j N] [-l] [name or part of it ...]

CONCLAVE_PREFIX is where Conclave is installed. See lib/README.md.
"""

import sys

from lib import runner

if __name__ == "__main__":
    sys.exit(runner.main(__doc__))
