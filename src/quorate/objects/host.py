"""A node's local, unreplicated state for objects: code, timers, audit state and log events."""

from collections import deque
from collections.abc import Callable, Iterable
from traceback import format_exception
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from quorate.errors import InvalidClass
from quorate.late_imports import late_import
from quorate.objects.active import ActiveClass, not_given
from quorate.objects.throttle import Throttle
from quorate.objects.timers import Timers
from quorate.objects.wire import PARKED, method_of
from quorate.tracebacks import described

if TYPE_CHECKING:
    from quorate.objects.classes import ObjectClass

REPORTS_MAX: Final = 60
FAILURES_MAX: Final = 10
"""The most ``call_failed`` events that may be queued; formatting a traceback is slow."""
STEPS_PER_LOG_BYTE: Final = 4


class AuditHashes(NamedTuple):
    """This node's hashes of the objects of the audit that began at ``zxid``."""

    zxid: int
    paths: tuple[bytes, ...]
    hashes: list[bytes]


class Host:
    """Runs users' code for one replica.

    Args:
        classes: the classes that the node was started with, which it *offers* to the cluster.
        find_kept: loads an earlier version from the data directory, by name and fingerprint.
            It is also given ``is_level_1=True`` if that is a fingerprint of feature level 1.

    Attributes:
        classes: the offered code, by name.
        instances: the objects as of the last whole transaction; other threads may read it.
        timers: when parked calls should be tried again.
        query_throttle: delays expensive queries on this node.
        unsealed: by path, the zxid of the last call that no audit has confirmed.
        outdated: paths of the objects that await their conversion.
        unconverted: those of them that a runner converts, and no audit.
        doubts: by path, since which zxid this node's copy may be wrong.
        foreign_until_ms: calls up to this log time first ran under other Python or library
            versions.
        marked: this node's hashes for the audit in progress.
        is_calling: a command, query or conversion runs now.
        has_run_old_calls: this node has itself run a command of a user's class, as only data from
            below feature level 3 makes it do.
        on_old_calls: is told the name of the class before the first of those.
        reports: events and their fields, for the node's log.
        waiting_for: by class, why it is not active, or not at the offered code.
        time_ms, date_ms: this node's estimate of the log's clock, for queries.
        wants_snapshot: neither a restart nor a new member should replay what was just applied.
        replay_bytes: the cost of replaying recent calls, as an equivalent number of log bytes.
        observer: gets path, call, answer, session and token of every command; for tests.
        tick_observer: gets the runs that the node proposes at each tick; for tests.
    """

    def __init__(
        self,
        classes: Iterable[ObjectClass] = (),
        find_kept: Callable[..., ObjectClass | None] | None = None,
    ) -> None:
        self.classes: dict[bytes, ObjectClass] = {}
        for kind in classes:
            if self.classes.setdefault(kind.name.encode(), kind) is not kind:
                raise InvalidClass(
                    f"two classes are named {kind.name}; rename one, or give only the newest"
                )
        self.instances: dict[bytes, Any] = {}
        self.timers = Timers()
        self.query_throttle = Throttle()
        self.unsealed: dict[bytes, int] = {}
        self.outdated: dict[bytes, None] = {}
        self.unconverted: dict[bytes, None] = {}
        self.doubts: dict[bytes, int] = {}
        self.foreign_until_ms = -1
        self.marked: AuditHashes | None = None
        self.is_calling = self.has_run_old_calls = False
        self.on_old_calls: Callable[[str], None] | None = None
        self.reports: deque[tuple[str, dict[str, object]]] = deque(maxlen=REPORTS_MAX)
        self.waiting_for: dict[bytes, str] = {}
        self.time_ms = self.date_ms = self.replay_bytes = 0
        self.wants_snapshot = False
        self.observer: Callable[[bytes, bytes, bytes, int, int], None] | None = None
        self.tick_observer: Callable[[list[Any]], None] | None = None
        self.find_kept = find_kept

    @property
    def has_code(self) -> bool:
        """Whether this node was started with any class, or can load one from its disk."""
        return bool(self.classes) or self.find_kept is not None

    def forget_objects(self) -> None:
        """Drop what is known about the objects of a tree that is being replaced."""
        self.timers, self.marked = Timers(), None
        self.unsealed, self.outdated, self.unconverted, self.doubts = {}, {}, {}, {}

    # ---- code ----------------------------------------------------------------------------------

    def bind(self, active: ActiveClass) -> None:
        """Set ``active.kind`` to this node's copy of the code that the cluster runs.

        It is None if the node has only another version of the class: the node then waits for the
        cluster to switch to that version. A class of feature level 1 cannot wait.

        Raises:
            ClassMissing: the node lacks the code and cannot wait for a switch.
        """
        name, fingerprint = active.name, active.fingerprint
        if not active.lineage:
            with late_import():
                from quorate.migration.level1.switches import find_class  # noqa: PLC0415 - old data

            active.kind = find_class(self, name, active.version, fingerprint).owner
            return
        active.kind = _version_among(self.classes.get(name), fingerprint)
        if active.kind is None and self.find_kept is not None:
            active.kind = _version_among(self.find_kept(name, fingerprint), fingerprint)
        if active.kind is None and name not in self.classes:
            raise not_given(name, active.version)

    # ---- calls ---------------------------------------------------------------------------------

    def note_old_call(self, name: bytes) -> None:
        """This node is about to run a command of a user's class, and nothing could end it."""
        if not self.has_run_old_calls and self.on_old_calls is not None:
            self.on_old_calls(name.decode())
        self.has_run_old_calls = True

    def command(
        self, instance: Any, path: bytes, call: bytes, size_max: int, steps_used: int
    ) -> bytes:
        """Run a command."""
        self.is_calling = True
        answer: bytes = instance.command(call, size_max, steps_used)
        self.is_calling = False
        self.replay_bytes += 1 + instance.steps // STEPS_PER_LOG_BYTE
        if instance.error is not None:
            self._note_error(instance, path, call, answer)
        return answer

    def query(self, instance: Any, path: bytes, call: bytes) -> bytes:
        """Run a query."""
        self.is_calling = True
        answer: bytes = instance.query(call)
        self.is_calling = False
        if instance.error is not None:
            self._note_error(instance, path, call, answer)
        return answer

    def _note_error(self, instance: Any, path: bytes, call: bytes, answer: bytes) -> None:
        error, instance.error = instance.error, None  # its traceback would form a cycle
        is_bug = answer != PARKED and not instance.history.kind.is_deliberate(error)
        if is_bug and [each[0] for each in self.reports.copy()].count("call_failed") < FAILURES_MAX:
            frames = error.__traceback__.tb_next if error.__traceback__ is not None else None
            text = described(error, lambda it: format_exception(type(it), it, frames, limit=-5))
            self.report("call_failed", instance, path, call, error=text[-4_000:])

    def report(self, event: str, instance: Any, path: bytes, call: bytes, **more: str) -> None:
        """Queue an event about a call for the node to log."""
        method = f"{instance.name.decode()}.{method_of(call)}"
        self.reports.append((event, {"method": method, "path": path.decode(), **more}))


def _version_among(newest: ObjectClass | None, fingerprint: int) -> ObjectClass | None:
    versions = newest.versions() if newest else ()
    return next((kind for kind in versions if kind.fingerprint == fingerprint), None)
