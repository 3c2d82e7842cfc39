"""Runs the seeded cluster and prints its addresses, until Ctrl+C: /usr/bin/python3 -m tests.console.serve

It uses the installation in CONCLAVE_PREFIX, or else the one that ./check has built.
"""

import contextlib
import os
import signal
import sys

from tests.console.servers import run_node
from tests.lib.places import OWN_PREFIX

if __name__ == "__main__":
    os.environ.setdefault("CONCLAVE_PREFIX", str(OWN_PREFIX))
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with contextlib.suppress(KeyboardInterrupt):
        sys.exit(run_node(serve=True))
