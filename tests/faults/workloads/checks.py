"""Checks of what clients were told against what the cluster holds. Each returns the violations.

They are pure functions, so that ``test_checks.py`` can give each a bad history.
A request is doubtful if it was never answered: it may have happened, once.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from quorate.checking.history import History
from quorate.checking.linearizability import check
from quorate.checking.models.catalogue import model_named
from quorate.checking.verdict import Answer, Budget

CONFIGURATIONS_MAX = 300_000
"""Some seconds of search at most; a history that needs more is counted as undecided."""


def check_history(history: History) -> tuple[list[str], bool]:
    """Whether the znodes of a history are linearizable, each alone; and whether that is decided."""
    verdict = check(history, model_named("znode"), budget=Budget(CONFIGURATIONS_MAX))
    if verdict.answer is not Answer.NOT_LINEARIZABLE:
        return [], verdict.answer is Answer.LINEARIZABLE
    shown = verdict.counterexample
    assert shown is not None
    model = model_named("znode")
    operations = "; ".join(
        f"client {found.process}: {model.describe_operation(found)}" for found in shown.operations
    )
    return [f"{shown.key} is not linearizable from {shown.before}: {operations}"], True


def check_versions(
    acknowledged: Sequence[int], doubtful: int, version: int, data: bytes | None
) -> list[str]:
    """A counter that clients raise with the version they expect, and what it ended as.

    Args:
        acknowledged: the version that each successful set was told.
        doubtful: how many sets had no answer.
        version: of the znode at the end.
        data: of the znode at the end; each set writes the version that it makes.
    """
    problems = []
    twice = [found for found, count in Counter(acknowledged).items() if count > 1]
    if twice:
        problems.append(f"versions {sorted(twice)[:5]} were each promised to two clients")
    if max(acknowledged, default=0) > version:
        problems.append(f"version {max(acknowledged)} was acknowledged, and {version} is there")
    if not len(acknowledged) <= version <= len(acknowledged) + doubtful:
        problems.append(
            f"version {version} after {len(acknowledged)} acknowledged and {doubtful} doubtful sets"
        )
    if data != b"%d" % version:
        problems.append(f"version {version} holds {data!r}")
    return problems


def check_sets(acknowledged: int, doubtful: int, version: int, data: bytes | None) -> list[str]:
    """Sets of one client, the n-th of which writes n."""
    problems = []
    if not acknowledged <= version <= acknowledged + doubtful:
        problems.append(
            f"{acknowledged} sets were answered, {doubtful} are in doubt, and {version} happened"
        )
    if data != b"%d" % version:
        problems.append(f"set {version} holds {data!r}: sets changed their order")
    return problems


def check_creates(
    acknowledged: Mapping[bytes, str], doubtful: set[bytes], found: Iterable[tuple[bytes, str]]
) -> list[str]:
    """Creates with a payload each: all that were acknowledged are there, under the promised name.

    Args:
        acknowledged: name by payload.
        doubtful: payloads of creates without an answer.
        found: payload and name of each znode there is.
    """
    problems = []
    promised = Counter(acknowledged.values())
    problems += [f"{name} was promised {n} times" for name, n in promised.items() if n > 1]
    there: dict[bytes, list[str]] = {}
    for payload, name in found:
        there.setdefault(payload, []).append(name)
    for payload, name in acknowledged.items():
        if there.get(payload) != [name]:
            problems.append(f"{payload!r} was acknowledged as {name}: found {there.get(payload)}")
    for payload in there.keys() - acknowledged.keys():
        if payload not in doubtful:
            problems.append(f"{payload!r} was written by nobody: {there[payload]}")
        elif len(there[payload]) > 1:
            problems.append(f"{payload!r} was created {len(there[payload])} times")
    return problems


def check_order(client: str, zxids: Mapping[int, int]) -> list[str]:
    """The czxids of one client's znodes by the order in which it sent the creates."""
    last = (0, 0)
    for serial in sorted(zxids):
        if zxids[serial] <= last[1]:
            before = f"create {last[0]}, which was sent before it, at {last[1]}"
            return [f"{client}: create {serial} took effect at {zxids[serial]}, and {before}"]
        last = serial, zxids[serial]
    return []


class GuardedWrite(NamedTuple):
    """A write that a lock's holder made together with a check of its lock."""

    version: int  # of the guarded znode, after the write
    fence: int  # czxid of the holder's znode
    holder: str


def check_fences(writes: Iterable[GuardedWrite]) -> list[str]:
    """Writes under a lock, by the versions they made: one holder after the other.

    The service lets a write through while the holder's znode exists, and the next holder comes in
    only when that is gone. So a smaller fence behind a larger one means two holders at once.
    """
    problems = []
    last = GuardedWrite(0, 0, "nobody")
    for write in sorted(writes):
        if write.version == last.version:
            problems.append(f"version {write.version} was made by {last.holder} and {write.holder}")
        if write.fence < last.fence:
            problems.append(
                f"{write.holder} wrote with fence {write.fence} after {last.holder} with "
                f"{last.fence}: two held the lock"
            )
        elif write.fence == last.fence and write.holder != last.holder:
            problems.append(f"fence {write.fence} belongs to {last.holder} and {write.holder}")
        last = write
    return problems


def check_queue(
    put: set[bytes],
    doubtful_put: set[bytes],
    taken: Sequence[bytes],
    doubtful_taken: set[bytes],
    left: Iterable[bytes],
) -> list[str]:
    """Items that were put, taken and left: each is taken once at most, and none vanishes."""
    left = set(left)
    problems = [f"{item!r} was taken {n} times" for item, n in Counter(taken).items() if n > 1]
    lost = put - set(taken) - left - doubtful_taken
    strange = (set(taken) | left) - put - doubtful_put
    problems += [f"{item!r} was put, and nobody took it" for item in sorted(lost)]
    problems += [f"{item!r} was never put" for item in sorted(strange)]
    problems += [f"{item!r} was taken and is still there" for item in sorted(set(taken) & left)]
    return problems


class WatchAccount:
    """Events on one connection against the number of changes that its reads show.

    A read shows how often the watched thing changed. Events stand before any answer that shows
    their change, so between two reads there are exactly as many events as changes.
    """

    def __init__(self, name: str) -> None:
        self.name = name
        self._seen: int | None = None

    def begin(self) -> None:
        """A new connection: persistent watches miss what happened in between."""
        self._seen = None

    def read(self, changes: int, events: int) -> list[str]:
        """A read showed this many changes ever; so many events came since the last one."""
        before, self._seen = self._seen, changes
        if before is None or changes - before == events:
            return []
        return [f"{self.name}: {changes - before} changes and {events} events"]


def check_one_shot(armed: int, seen: int, has_fired: bool) -> list[str]:
    """A one-shot watch set at version ``armed``; then a read shows version ``seen``."""
    if seen < armed:
        return [f"version {seen} was read after version {armed}"]
    if (seen > armed) == has_fired:
        return []
    if has_fired:
        return [f"an event came, and version {seen} is the old one"]
    return [f"version {seen} was read, and no event came for the watch set at {armed}"]


def check_ephemerals(
    acknowledged: int, doubtful: int, children_changes: int, left: Sequence[str]
) -> list[str]:
    """A directory of ephemerals whose sessions are all over: each came once and went once.

    Args:
        acknowledged: creates that were answered.
        doubtful: creates that were not.
        children_changes: creates and deletes together, as the directory's ``cversion`` tells.
        left: names that are still there.
    """
    problems = [f"{name} is there, and its session is over" for name in left]
    gone = children_changes - len(left)
    if gone % 2 or not acknowledged <= gone // 2 <= acknowledged + doubtful:
        problems.append(
            f"{acknowledged} ephemerals and {doubtful} doubtful ones came and went with "
            f"{children_changes} changes"
        )
    return problems


def check_sums(balances: Iterable[Sequence[int]], total: int) -> list[str]:
    """What reads of all accounts at once gave: a transfer leaves the sum as it is."""
    return [
        f"accounts {list(found)} do not make {total}" for found in balances if sum(found) != total
    ]


def check_replicas(by_node: Mapping[Any, Any]) -> list[str]:
    """What each node holds after ``sync``, when nobody writes: the same."""
    if len(set(by_node.values())) <= 1:
        return []
    return [f"nodes hold different things: {dict(by_node)}"]
