"""Whether a member is healthy: the one place that decides.

A member is *healthy* if it is

* **durable**: it has what it acknowledged, and stores what it is sent;
* **current**: it follows a leader, and has stored and applied what was committed an interval ago;
* **making progress**: writes are committed.

``reporter.py`` gathers the *signs* against each member: from this node, from the member's report,
and from the leader's. Status, ``/ready``, DNS, metrics and placement read the result here, and
``tolerance.py`` counts the same signs, without patience. To add a kind of ill health, give it a
line in ``CONDITIONS``, and a sign in ``Reporter._own_signs``.

Invariants:
    * a member is healthy only after a moment without any sign; a new process begins unhealthy
    * an election or a burst of load that is over within the patience changes nothing
    * a member that is current is unready only while a healthy one can take its clients
"""

from collections.abc import Collection, Mapping
from typing import Final

REPAIRING: Final = "repairing"
FILES_LOST: Final = "files_lost"
DISK_FULL: Final = "disk_full"
DISK_STALLED: Final = "disk_stalled"
LEADERLESS: Final = "leaderless"
ABSENT: Final = "absent"
STUCK: Final = "stuck"
LAGGING: Final = "lagging"
UNREPORTED: Final = "unreported"
BLOCKED: Final = "blocked"

JUST_STARTED: Final = "this node has just started"
"""How a node begins to say that it waits for its peers (``consensus/raft/start_wait.py``)."""

CONDITIONS: Final = {
    REPAIRING: "cannot vote until its damaged disk is repaired",
    FILES_LOST: "has lost files of its data directory, and has not written them again yet",
    DISK_FULL: "has a full disk",
    DISK_STALLED: "has a disk that does not finish its writes",
    LEADERLESS: "has no leader",
    ABSENT: "does not answer the leader",
    STUCK: "answers the leader, but stores nothing that it is sent",
    LAGGING: "is behind the leader",
    UNREPORTED: "has not reported its links and its disk lately",
    BLOCKED: "cannot commit writes, because too few voters store them",
}
"""Why a member is not healthy. A cause stands before its effects."""

READABLE: Final = (FILES_LOST, DISK_FULL, DISK_STALLED, BLOCKED)
"""With these a member may still be current, and so answer reads."""
FAILING: Final = (FILES_LOST, DISK_FULL, DISK_STALLED, STUCK)
"""These are the member's own, and it is not getting over them: another machine would help."""

_PATIENCE_INTERVALS: Final = {
    DISK_STALLED: 2,
    LEADERLESS: 1,
    ABSENT: 2,
    STUCK: 2,
    LAGGING: 2,
    UNREPORTED: 2,
    BLOCKED: 2,
}
"""How long the signs that load and elections cause must last. Any other counts at once."""


def diagnose(signs: Collection[str]) -> str:
    """The condition that these signs amount to; empty if there is none."""
    for kind in CONDITIONS:
        if kind in signs:
            return kind
    return UNREPORTED if any(signs) else ""  # one that only a later release knows


def describe(node: int, condition: str) -> str:
    """The reason, for people."""
    return f"node {node} {CONDITIONS.get(condition, 'is not healthy')}"


def is_ready(*, is_current: bool, is_any_healthy: bool) -> bool:
    """Whether clients should be sent to a member that serves, but is not healthy.

    If no member with data is healthy, turning all away would only end the reads too.
    """
    return is_current and not is_any_healthy


class Health:
    """The condition of each member, as one node knows it.

    Attributes:
        conditions: of the members that are not healthy.
        unready: those of them that clients should avoid.
    """

    def __init__(self, interval_ms: int) -> None:
        self.conditions: dict[int, str] = {}
        self.unready: list[int] = []
        self._interval_ms = interval_ms
        self._well_ms: dict[int, int] = {}  # when each last showed no sign
        self._current_ms: dict[int, int] = {}  # the same, apart from the ``READABLE`` signs

    def observe(
        self, signs: Mapping[int, list[str]], witnesses: Collection[int], now_ms: int
    ) -> None:
        """Judge every member by the signs against it."""
        self._well_ms = {node: at for node, at in self._well_ms.items() if node in signs}
        self._current_ms = {node: at for node, at in self._current_ms.items() if node in signs}
        conditions, stale = {}, {}
        for node, found in signs.items():
            if condition := self._lasting(node, found, self._well_ms, now_ms):
                conditions[node] = condition
            others = [sign for sign in found if sign not in READABLE]
            stale[node] = self._lasting(node, others, self._current_ms, now_ms)
        is_any = any(node not in conditions and node not in witnesses for node in signs)
        self.conditions = conditions
        self.unready = [
            node
            for node in conditions
            if not is_ready(is_current=not stale[node], is_any_healthy=is_any)
        ]

    def outlasts_election(self, node: int) -> bool:
        """Whether a member that does not serve for lack of a leader is still ready."""
        return node in self._current_ms and node not in self.unready

    def _lasting(self, node: int, signs: list[str], free_ms: dict[int, int], now_ms: int) -> str:
        """The condition by the signs that have outlasted their patience."""
        if not signs:
            free_ms[node] = now_ms
            return ""
        if node in free_ms:
            intervals = (now_ms - free_ms[node]) // self._interval_ms
            signs = [sign for sign in signs if intervals >= _PATIENCE_INTERVALS.get(sign, 0)]
        return diagnose(signs)
