"""What tests need. See README.md."""

import importlib
import os

from .checks import Failure, Skip, expect, expect_in, hold, throughout, until
from .definition import options, part
from .places import BUILD, TESTS, TOP, released_build

# gRPC polls a channel whose calls fail at once only this often. With its default of 5 s, such a channel never gets
# through a handshake while a client keeps trying.
os.environ.setdefault("GRPC_CLIENT_CHANNEL_BACKUP_POLL_INTERVAL_MS", "20")

# These load gRPC, which the small client programs of some searches start too often to afford.
_ON_DEMAND = {"Client": "client", "RpcError": "client", "error_of": "client", "Cluster": "cluster", "Target": "harness",
              "pb": "harness", "start_together": "harness"}

__all__ = ["BUILD", "TESTS", "TOP", "Failure", "Skip", "expect", "expect_in", "hold", "options", "part", "released_build",
           "throughout", "until"]


def __getattr__(name):
    if name not in _ON_DEMAND:
        raise AttributeError(f"{__name__} has no {name}")
    return getattr(importlib.import_module(f".{_ON_DEMAND[name]}", __name__), name)
