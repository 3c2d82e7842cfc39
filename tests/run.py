#!/usr/bin/python3
"""The entry to the runner in lib/runner. ./check starts it once Python and its packages are installed."""

import os
import sys

sys.path[0] = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
# Files of root would be in the way of the checkout's owner.
sys.dont_write_bytecode = os.geteuid() != os.stat(sys.path[0]).st_uid
sys.pycache_prefix = os.environ["PYTHONPYCACHEPREFIX"] = os.path.join(sys.path[0], "build/pycache")
# The prefix hides the system's bytecode, so a program that may write none would compile its libraries at each start.
os.environ["PYTHONDONTWRITEBYTECODE"] = "1" if sys.dont_write_bytecode else ""

from tests.lib.runner.main import main  # noqa: E402

sys.exit(main())
