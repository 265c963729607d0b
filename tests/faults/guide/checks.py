"""Reads the journal that ``billing.py`` writes, and finds what breaks the guide's promises."""

import itertools
import re
from collections import Counter
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import NamedTuple

from quorate.protocol import job_record

STALL_SECONDS = 1.0
"""A run that makes no step for so long was paused, if only by a busy machine."""
_DATE = r"([-\d]+[ T][:\d]+\+00:00)"


@dataclass
class Run:
    """One execution of some work. Times are monotonic; ``due`` is a second since 1970, or 0."""

    work: str
    due: int
    pid: int
    started: float
    last_step: float
    has_ended: bool = False
    has_stalled: bool = False


class Pause(NamedTuple):
    pids: Collection[int]
    started: float
    ended: float


class Journal:
    def __init__(self, path: Path) -> None:
        self.path = path
        path.touch()
        self._offset = 0
        self._runs: dict[tuple[str, ...], Run] = {}

    def runs(self, work: str) -> list[Run]:
        """The runs so far, in the order in which they began."""
        with self.path.open("rb") as file:
            file.seek(self._offset)
            lines, newline, _ = file.read().rpartition(b"\n")
        self._offset += len(lines + newline)
        for line in lines.decode().splitlines():
            name, due, pid, started, now, kind = line.split()
            new = Run(name, int(due), int(pid), float(started), float(started))
            run = self._runs.setdefault((pid, started), new)
            run.has_stalled |= float(now) - run.last_step > STALL_SECONDS
            run.last_step, run.has_ended = float(now), kind == "end"
        runs = (run for run in self._runs.values() if run.work == work)
        return sorted(runs, key=lambda run: run.started)


def _second(date: str) -> int:
    return int(datetime.fromisoformat(date).timestamp())


def _logged_as_missed(log: str) -> set[int]:
    lines = re.findall(rf"missed (\d+) occurrences?, (?:the first )?due at {_DATE}", log)
    return {_second(first) + number for count, first in lines for number in range(int(count))}


def only_counted(log: str, runs: list[Run], missed: int) -> set[int]:
    """The occurrences that only ``missed``, the count in the job's record, reports.

    A claim raises the count, and then its process logs and works. One that is killed in between
    leaves no line for the occurrences just before its claim.
    """
    started, found = {run.due for run in runs if run.due}, set()
    known = started | reported(log)
    claims = map(_second, re.findall(rf"run due at {_DATE} was interrupted: \S+ died", log))
    for due in set(claims) - started:
        found.update(range(max((each for each in known if each < due), default=due) + 1, due))
    return found if len(found) <= missed - len(_logged_as_missed(log)) else set()


def reported(log: str) -> set[int]:
    """The occurrences that the programs have logged or recorded as not completed."""
    found = set(map(_second, re.findall(rf"run due at {_DATE} (?:was interrupted|failed)", log)))
    found |= _logged_as_missed(log)
    for after, before in re.findall(rf"no run was completed between {_DATE} and {_DATE}", log):
        found.update(range(_second(after) + 1, _second(before)))
    records = [job_record.decode(text.encode()) for text in re.findall(r"record: ({.*})", log)]
    for old, new in itertools.pairwise(sorted(records, key=lambda each: each.last.due_ms)):
        first, after = old.last.due_ms // 1000, new.last.due_ms // 1000
        if new.error != old.error:
            found.update(range(first, after))
        elif new.missed - old.missed >= (new.last.due_ms - old.last.due_ms) // 1000 - 1:
            found.update(range(first + 1, after))
    return found


class Verdict(NamedTuple):
    problems: list[str]
    figures: str


def check(runs: list[Run], pauses: Iterable[Pause], excused: Collection[int]) -> Verdict:
    """Check the runs of one work, whose occurrences are whole seconds.

    Args:
        runs: in the order in which they began.
        pauses: what the test has paused.
        excused: the occurrences that the programs have reported as missed, interrupted or failed.
    """

    def was_paused(run: Run) -> bool:
        # A process that is paused just before its work begins it when it continues.
        return run.has_stalled or any(
            run.pid in each.pids
            and each.started <= run.last_step
            and run.started <= each.ended + STALL_SECONDS
            for each in pauses
        )

    overlaps = [(a, b) for a, b in itertools.combinations(runs, 2) if b.started < a.last_step]
    problems = [
        f"overlap: {a} and {b}" for a, b in overlaps if not (was_paused(a) or was_paused(b))
    ]
    figures = f"{len(runs)} runs, {sum(not run.has_ended for run in runs)} cut short, "
    figures += f"{len(overlaps) - len(problems)} overlaps with a pause, {len(problems)} without"
    starts = Counter(run.due for run in runs if run.due)
    ended = {run.due for run in runs if run.due and run.has_ended}
    if ended:
        occurrences = set(range(min(starts), max(ended) + 1))
        twice = [due for due, count in starts.items() if count > 1]
        silent = sorted(occurrences - ended - set(excused))
        problems += [f"twice: occurrence {due}" for due in twice]
        problems += [f"skipped in silence: occurrence {due}" for due in silent]
        figures += f"; {len(occurrences)} occurrences, {len(occurrences - set(starts))} missed, "
        figures += f"{len(silent)} in silence, {len(twice)} twice"
    return Verdict(problems, figures)
