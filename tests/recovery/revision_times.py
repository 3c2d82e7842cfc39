"""A client of History/Times, a model that judges its responses, and wrong clocks for members."""

import dataclasses
import os
import sysconfig
import time

from tests.lib import Failure
from tests.lib.wire.protobuf import fields_of, msg

TIMES = "/conclavepb.History/Times"
FAKETIME = f"/usr/lib/{sysconfig.get_config_var('MULTIARCH')}/faketime/libfaketimeMT.so.1"
HOUR_S, YEAR_S = 3600, 365 * 86400
LATE_MS = 2500  # A mark is never wider.
SKEW_MS = 250  # of a clock that a member has from another


def now_ms():
    return time.time_ns() // 1_000_000


@dataclasses.dataclass
class Times:
    times_ms: list
    revisions: list
    now_ms: int
    oldest_ms: int
    compact_revision: int


def ask(client, revisions=(), times_ms=()):
    found = fields_of(client.call(TIMES, msg((1, list(revisions)), (2, list(times_ms)))))
    return Times(found.get(2, []), found.get(3, []), *(found.get(n, [0])[0] for n in (4, 5, 6)))


def set_clock(member, offset_s):
    """Sets the member's wall clock. The first call must precede its start."""
    path = f"{member.dir}/clock"
    with open(path + ".new", "w", encoding="ascii") as file:
        file.write(f"{offset_s:+d}\n")
    os.replace(path + ".new", path)
    member.environment |= {"LD_PRELOAD": FAKETIME, "FAKETIME_TIMESTAMP_FILE": path, "FAKETIME_NO_CACHE": "1",
                           "FAKETIME_DONT_FAKE_MONOTONIC": "1", "ASAN_OPTIONS": "verify_asan_link_order=0"}


class Model:
    """The acknowledged writes, each with the times between which it was made."""

    def __init__(self, skew_ms=0):
        self.writes, self.skew_ms = {}, skew_ms

    def put(self, client, **options):
        began = now_ms()
        revision = client.put("key", **options).header.revision
        self.writes[revision] = began, now_ms()
        return revision

    def check(self, who, client, moments, revisions=None):
        """Raises a Failure for a wrong response. Unknown is not wrong."""
        writes = dict(self.writes)
        revisions = sorted(writes)[-10000:] if revisions is None else revisions
        got = ask(client, revisions, moments)
        for revision, made in zip(revisions, got.times_ms, strict=True):
            began, ended = writes[revision]
            if made and not began - self.skew_ms <= made <= ended + LATE_MS + self.skew_ms:
                raise Failure(f"{who} dates revision {revision} {made}, but it was made from {began} to {ended}")
        for moment, current in zip(moments, got.revisions, strict=True):
            for revision, (began, ended) in writes.items() if current else ():
                if revision <= current and began > moment + self.skew_ms:
                    raise Failure(f"{who} has revision {current} at {moment}, but {revision} began at {began}")
                if revision > current and ended < moment - LATE_MS - self.skew_ms:
                    raise Failure(f"{who} has revision {current} at {moment}, but {revision} existed at {ended}")
        return got
