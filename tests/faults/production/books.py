"""Checks what the programs of a rehearsal have reported. Pure: lines in, problems out.

All times are seconds on the machine's monotonic clock.
"""

import math
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate, pairwise
from typing import NamedTuple

from faults.workloads import hold_checks

LATE_SECONDS = 30
"""A call without an answer may take effect so long after its caller has given up."""
JOB_GAP_SECONDS_MAX = 4
RESTARTS = ("ConnectionLoss", "HoldLostBefore", "HoldLostMeanwhile", "SnapshotLost", "Reset")
"""Errors that a rolling restart excuses: kazoo's, those of a reset connection, a feed's reset."""
OUTAGES = (
    *RESTARTS,
    *("ConnectionLost", "ExpiredBefore", "ExpiredMeanwhile", "OutcomeUnknown", "Unreachable"),
    *("LockBusy", "Overloaded", "Conflict"),
    *("TimedOutBefore", "TimedOutMeanwhile", "TimedOutUnreachable"),
    *("SessionExpiredError", "LockTimeout", "KazooTimeoutError", "ThrottledOpError"),
    *("BadVersionError", "NoNodeError"),  # kazoo's holder has lost its session
)
"""Errors that a fault excuses."""


class Line(NamedTuple):
    """One report. The kinds:

    raise       a call raises a counter to ``count``; the call ``before`` had raised it last
    read        a call finds a counter at ``count``, to which the call ``before`` has raised it
    sure, end   a hold with the fence ``count`` is sure until ``end``; its work has ended
    killed      the process is about to be killed
    batch       a feed shows the counter as the call ``before`` has left it
    run         a job runs its occurrence ``call``
    add, flush  the key ``call`` of a merging value is raised; that is made durable
    settled     that key is at ``count`` in the end
    wrong       the program itself has seen a violation
    """

    kind: str
    team: str = ""
    subject: str = ""
    pid: int = 0
    begin: float = 0.0
    end: float = 0.0
    call: str = ""
    told: str = ""
    count: int | None = None
    before: str = ""
    edition: int = 0
    error: str = ""


class Loss(NamedTuple):
    """Writes that an operator gives up: those after a backup, or beside a mistaken delete.

    Attributes:
        kept: what was acknowledged before this time is kept.
        stopped: answers before this time came from the history that is given up.
        leased: until this time, a cache may serve its copy from that history.
        team, subject: whose writes; "" stands for all.
    """

    kept: float
    stopped: float
    leased: float = 0.0
    team: str = ""
    subject: str = ""

    def spares(self, line: Line) -> bool:
        resumed = max(self.stopped, self.leased * (line.subject == "cache"))
        return line.end < self.kept or line.begin > resumed

    def covers(self, line: Line) -> bool:
        return self.team in ("", line.team) and self.subject in ("", line.subject)


class Disturbance(NamedTuple):
    """A time in which calls may end with one of these errors."""

    begin: float
    end: float
    errors: Sequence[str] = OUTAGES

    def meets(self, begin: float, end: float) -> bool:
        return self.begin < end and begin < self.end


def check(
    lines: Sequence[Line], losses: Sequence[Loss], disturbances: Sequence[Disturbance]
) -> list[str]:
    """All violations of a whole run."""
    killed = [line for line in lines if line.kind == "killed"]
    subjects = defaultdict(list)
    for line in lines:
        subjects[line.team, line.subject].append(line)
    problems = []
    for (team, subject), own in subjects.items():
        lost = [loss for loss in losses if loss.covers(own[0])]
        found = [
            *(line.error for line in own if line.kind == "wrong"),
            *_check_errors(own, disturbances),
            *_check_holds([*own, *killed]),
            *_check_runs(own, disturbances),
            *_check_merging(own, lost),
        ]
        for seen in _histories(own, lost):
            found += [*_check_counter(seen, own), *_check_gaps(seen, [*own, *killed])]
        problems += [f"{team}, {subject}: {problem}" for problem in dict.fromkeys(found)]
    return problems


def _check_errors(lines: Iterable[Line], disturbances: Sequence[Disturbance]) -> Iterator[str]:
    for line in lines:
        name = line.error.partition(":")[0]
        is_contention = (line.subject, name) == ("cache", "BadVersion")
        if line.told and name and not is_contention:
            met = (it for it in disturbances if it.meets(line.begin, line.end))
            if not any(name in it.errors for it in met):
                yield f"no fault excuses this, at {line.end:.1f}: {line.error}"


def _check_holds(lines: Iterable[Line]) -> list[str]:
    return hold_checks.check_exclusion(
        [
            hold_checks.Event(it.begin, it.kind, it.pid, "", it.count or 0, it.end)
            for it in lines
            if it.kind in ("sure", "end", "killed")
        ]
    )


def _check_runs(lines: Iterable[Line], disturbances: Sequence[Disturbance]) -> Iterator[str]:
    runs = [line for line in lines if line.kind == "run"]
    for due, count in Counter(run.call for run in runs).items():
        if count > 1:
            yield f"the occurrence {due} ran {count} times"
    for begin, end in pairwise(sorted(run.begin for run in runs)):
        if end - begin > JOB_GAP_SECONDS_MAX and not any(
            it.meets(begin, end) for it in disturbances
        ):
            yield f"no fault excuses that it did not run from {begin:.1f} to {end:.1f}"


def _is_kept(line: Line, losses: Iterable[Loss]) -> bool:
    return all(loss.spares(line) for loss in losses)


def _check_merging(lines: Sequence[Line], losses: Sequence[Loss]) -> Iterator[str]:
    added = Counter(line.call for line in lines if line.kind == "add")
    flushed = Counter(
        it.call for it in lines if (it.kind, it.told) == ("flush", "done") and _is_kept(it, losses)
    )
    settled = {line.call: line.count for line in lines if line.kind == "settled"}
    for key in {**added, **settled}:
        if not flushed[key] <= (count := settled.get(key) or 0) <= added[key]:
            yield f"{key} is {count}, after {added[key]} additions of which {flushed[key]} are safe"


def _histories(lines: Sequence[Line], losses: Sequence[Loss]) -> Iterator[list[Line]]:
    """The answers up to each loss, and those up to the end, without what was lost before."""
    seen = [line for line in lines if line.told == "done" and line.count is not None]
    for number, end in enumerate([*(loss.stopped for loss in losses), math.inf]):
        yield [line for line in seen if line.end < end and _is_kept(line, losses[:number])]


def _check_counter(seen: Sequence[Line], lines: Iterable[Line]) -> Iterator[str]:
    """A counter is linearizable if each count has one call, and counts follow real time."""
    failed = {line.call for line in lines if line.told == "failed"}
    calls: dict[int, str] = {}
    counts: dict[str, int] = {}
    for line in seen:
        known = [(line.count - (line.kind == "raise"), line.before)]
        for count, call in known + [(line.count, line.call)] * (line.kind == "raise"):
            if calls.setdefault(count, call) != call:
                yield f"a write is lost: both {calls[count]} and {call} have made the count {count}"
            if counts.setdefault(call, count) != count:
                yield f"{call} has happened twice, for the counts {counts[call]} and {count}"
            if call in failed:
                yield f"{call} has happened, though its caller was told that it had not"
    ended = sorted((line.end, line.count) for line in seen)
    highest = [0, *accumulate((count for _, count in ended), max)]
    for line in seen:
        known_count = highest[bisect_left(ended, (line.begin,))]
        if (found := line.count - (line.kind == "raise")) < known_count:
            yield f"{line.call} found {found} at {line.end:.1f}, but {known_count} was known before"


def _check_gaps(seen: Sequence[Line], lines: Iterable[Line]) -> Iterator[str]:
    """Each count that no answer explains needs a call of its own that may have made it."""
    named = {line.before for line in seen} | {line.call for line in seen}
    unanswered = [
        (line.begin - LATE_SECONDS * (line.kind == "killed"), line.end + LATE_SECONDS)
        for line in lines
        if line.kind == "killed"
        or (line.kind == "raise" and line.told != "failed" and line.call not in named)
    ]
    for low, high in pairwise(sorted(seen, key=lambda it: (it.count, it.kind != "raise", it.end))):
        if (missing := high.count - low.count - 1 - (high.kind == "raise")) > 0:
            calls = sum(begin < high.end and low.begin < end for begin, end in unanswered)
            if missing > calls:
                yield f"a call has happened twice: {calls} calls explain no step to {high.count}"
