"""Real-time order for files whose lines are not chronological, such as concatenated client logs.

``pairing.py`` decides when timestamps replace the order of lines. Equal timestamps of different
processes say nothing about order, so such operations become concurrent.

Invariant: an operation precedes another only if their timestamps or their common process say so.
"""

from itertools import groupby, pairwise
from operator import attrgetter

from quorate.checking.history import UNKNOWN_RETURN, Operation
from quorate.checking.pace import Pace

_CALL, _IN_SEQUENCE, _RETURN = range(3)  # order among events with the same timestamp


def by_time(operations: list[Operation], pace: Pace) -> list[Operation]:
    """Renumber calls and returns by their timestamps, which never decrease within a process."""
    # If two processes each return and call again at one timestamp, no total order keeps both
    # sequences without inventing an order between the processes. The first keeps its sequence.
    in_sequence: dict[int, int | str] = {}
    returned_ns: dict[int | str, int] = {}
    for it in pace.each(operations):
        if returned_ns.get(it.process) == it.invoked_ns:
            in_sequence.setdefault(it.invoked_ns, it.process)
        returned_ns[it.process] = it.returned_ns

    # One integer per event: sorting cannot be interrupted, and integers sort fastest.
    count = 2 * len(operations)
    events = []
    for index, it in enumerate(pace.each(operations)):
        rank = _IN_SEQUENCE if in_sequence.get(it.invoked_ns) == it.process else _CALL
        events.append((it.invoked_ns * 3 + rank) * count + 2 * index)
        if it.returned != UNKNOWN_RETURN:
            rank = _IN_SEQUENCE if in_sequence.get(it.returned_ns) == it.process else _RETURN
            events.append((it.returned_ns * 3 + rank) * count + 2 * index + 1)
    events.sort()

    positions = [UNKNOWN_RETURN] * count
    calls = []
    for position, event in enumerate(pace.each(events)):
        slot = event % count
        positions[slot] = position
        if slot % 2 == 0:
            calls.append(slot)
    ordered = []
    for slot in pace.each(calls):
        it = operations[slot // 2]
        ordered.append(Operation(*it[:5], positions[slot], positions[slot + 1], *it[7:]))
    return ordered


def looks_concatenated(operations: list[Operation], pace: Pace) -> bool:
    """Whether several processes each make all their calls before the next one starts."""
    if any(b.invoked < a.returned != UNKNOWN_RETURN for a, b in pairwise(pace.each(operations))):
        return False
    seen = set()
    logs = 0
    for process, group in groupby(pace.each(operations), attrgetter("process")):
        if process in seen:
            return False
        seen.add(process)
        calls = list(group)
        # After an unknown outcome, the next process can be the same client.
        logs += len(calls) > 1 and not calls[-1].is_unknown
    return logs > 1
