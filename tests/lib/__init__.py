"""What a test of real processes needs. See README.md."""

import os
import sys

TESTS = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
sys.path += [os.path.join(TESTS, "cluster"), os.path.join(TESTS, "server")]

import wire  # noqa: E402
from harness import Failure, Target, pb, until  # noqa: E402
from outcomes import Skip, released_build  # noqa: E402

from .checks import expect, throughout  # noqa: E402
from .client import Client, RpcError, error_of  # noqa: E402
from .cluster import Cluster  # noqa: E402
from .runner import options  # noqa: E402

__all__ = ["Client", "Cluster", "Failure", "RpcError", "Skip", "Target", "error_of", "expect", "options", "pb",
           "released_build", "throughout", "until", "wire"]
