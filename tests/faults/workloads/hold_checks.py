"""Checks what the contenders for one lock reported. Pure: events in, problems out.

All times are seconds on the machine's monotonic clock. Holds are ordered by the time at which they
were first sure, never by their fences, so that a wrong fence cannot hide itself.
"""

from dataclasses import dataclass
from itertools import pairwise
from typing import NamedTuple

VACANT_SECONDS_MAX = 3.0
Span = tuple[float, float]


class Event(NamedTuple):
    """One report. The kinds:

    sure                the holder is sure, and would stay so until ``value`` if it were frozen
    end                 it stopped working; it has not released yet
    killed              the process is about to be killed; no path or fence
    accepted, refused   what the store that checks fences did with a write
    stored              a guarded transaction gave the lock's store znode the version ``value``
    """

    time: float
    kind: str
    pid: int
    path: str = ""
    fence: int = 0
    value: float = 0.0


@dataclass
class Hold:
    pid: int
    fence: int
    begin: float
    last_sure: float
    end: float

    def __str__(self) -> str:
        return f"process {self.pid} (fence {self.fence}, {self.begin:.3f} to {self.end:.3f})"


def holds(events: list[Event]) -> list[Hold]:
    """Each hold with the time in which its holder was sure, in the order of the grants."""
    found: dict[tuple[int, int], Hold] = {}
    killed: dict[int, list[float]] = {}  # process ids are reused in long runs
    for time, kind, pid, _, fence, value in events:
        if kind == "sure":
            hold = found.setdefault((pid, fence), Hold(pid, fence, time, time, value))
            hold.last_sure, hold.end = time, value
        elif kind == "end" and (pid, fence) in found:
            found[pid, fence].end = min(found[pid, fence].end, time)
        elif kind == "killed":
            killed.setdefault(pid, []).append(time)
    for hold in found.values():
        deaths = [time for time in killed.get(hold.pid, ()) if time > hold.begin - 10]
        hold.end = max(hold.last_sure, min([hold.end, *deaths]))
    return sorted(found.values(), key=lambda hold: hold.begin)


def late_writes(events: list[Event], writes: list[Event]) -> list[Event]:
    """The writes that follow a write of a later hold."""
    ranks = {(hold.pid, hold.fence): rank for rank, hold in enumerate(holds(events))}
    late, highest = [], 0
    for write in writes:
        rank = ranks.get((write.pid, write.fence), highest)  # lost before its first step
        if rank < highest:
            late.append(write)
        highest = max(highest, rank)
    return late


def vacancies(events: list[Event], run: Span, allowed: list[Span]) -> list[tuple[float, float]]:
    """For each time without a working holder: its seconds outside ``allowed``, and its start."""
    times = sorted(e.time for e in events if e.kind == "sure" and run[0] < e.time < run[1])
    found, allowed = [], sorted(allowed)
    for begin, end in pairwise([run[0], *times, run[1]]):
        seconds, covered = end - begin, begin
        for first, last in allowed:
            if first < end and last > covered:
                seconds -= min(last, end) - max(first, covered)
                covered = min(last, end)
        found.append((seconds, begin))
    return found


def check_exclusion(events: list[Event]) -> list[str]:
    """One holder is sure at a time, and fences rise."""
    problems = []
    for earlier, later in pairwise(holds(events)):
        if later.begin < earlier.end:
            problems.append(f"two sure holders: {earlier} and {later}")
        if later.fence <= earlier.fence:
            problems.append(f"the fence did not rise: {earlier}, then {later}")
    return problems


def check(
    events: list[Event],
    run: Span,
    allowed: list[Span],
    vacant_seconds_max: float = VACANT_SECONDS_MAX,
) -> list[str]:
    """All violations on one lock; ``allowed`` are the stated takeover times of the faults."""
    problems = check_exclusion(events)
    accepted = [event for event in events if event.kind == "accepted"]
    stored = sorted((event for event in events if event.kind == "stored"), key=lambda e: e.value)
    for store, writes in (("the fenced store", accepted), ("a transaction", stored)):
        problems += [f"{store} accepted a late write: {e}" for e in late_writes(events, writes)]
        if not writes:
            problems.append(f"{store} never accepted a write: nothing was tested")
    problems += [
        f"no holder: from {begin:.3f}, for {seconds:.1f} s beyond the stated times"
        for seconds, begin in vacancies(events, run, allowed)
        if seconds > vacant_seconds_max
    ]
    return problems
