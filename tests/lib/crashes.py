"""Finds unplanned deaths of daemons, and reports of sanitizers and valgrind, in a supervisor's log.

The supervisor restarts a daemon that dies, so a test's clients may never notice. A death is planned if this process
has signaled the daemon. An audit hook records those signals, so that tests can use os.kill() directly.
"""

import re
import signal
import sys

FAULT_SIGNALS = {signal.SIGSEGV, signal.SIGABRT, signal.SIGBUS, signal.SIGILL, signal.SIGFPE, signal.SIGSYS,
                 signal.SIGTRAP}
VALGRIND_MARKER = "VALGRIND-REPORT"
REPORT = re.compile(r"(?:ERROR|WARNING|SUMMARY): \w+Sanitizer|Sanitizer has encountered a fatal error|"
                    rf":\d+:\d+: runtime error: |== {VALGRIND_MARKER}|^valgrind: |Assertion .* failed|"
                    r"Main process exited, code=(?:dumped|killed, status=\d+/(?:SEGV|ABRT|BUS|ILL|FPE|SYS|TRAP))")
DEATH = re.compile(r"(?:\(pid (?P<pid>\d+)\)|The last time it) "
                   r"(?:was ended by signal (?P<signal>\d+)|ended with status (?P<status>\d+)(?P<reason>: )?)")
RESTART = re.compile("start(?:ing it|ed) again")

_signaled = set()


def _record_signal(event, args):
    # A stopped daemon may be killed by the supervisor's watchdog.
    if event == "os.kill" and args[1] in (signal.SIGKILL, signal.SIGSTOP, signal.SIGTERM, signal.SIGINT):
        _signaled.add(args[0])


sys.addaudithook(_record_signal)


def find(log, strict=False):
    """The lines that show a crash. Two deliberate ends count only if `strict`: an exit with a stated reason, such as
    a failed fsync, and a kill by a supervisor that is stopping."""
    found = []
    for line in log.splitlines():
        death = DEATH.search(line)
        if death is None:
            crashed = REPORT.search(line)
        elif death["signal"] and int(death["signal"]) in FAULT_SIGNALS:
            crashed = True
        elif death["reason"] or (death["signal"] and not RESTART.search(line)):
            crashed = strict and int(death["pid"] or 0) not in _signaled
        else:
            # The line about a series of deaths names no process.
            crashed = int(death["pid"]) not in _signaled if death["pid"] else death["status"] or not _signaled
        if crashed:
            found.append(line.strip())
    return found


def of_supervisor(process):
    """The same for the supervisor itself, whose death no log shows. `process` is a Popen object or None."""
    if process is not None and -(process.poll() or 0) in FAULT_SIGNALS:
        return [f"the supervisor (pid {process.pid}) was ended by {signal.Signals(-process.returncode).name}"]
    return []
