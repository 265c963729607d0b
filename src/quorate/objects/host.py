"""A node's local, unreplicated state for objects: code, timers, audit state and log events."""

from collections import deque
from collections.abc import Callable, Iterable
from hashlib import blake2b
from traceback import format_exception
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeAlias

from quorate.errors import ClassMissing, InvalidClass
from quorate.objects.active import ActiveClass
from quorate.objects.throttle import Throttle
from quorate.objects.timers import Timers
from quorate.objects.wire import PARKED, failed, method_of
from quorate.tracebacks import described

if TYPE_CHECKING:
    from quorate.objects.classes import ObjectClass
    from quorate.objects.level1.classes import Level1Class

REPORTS_MAX: Final = 60
FAILURES_MAX: Final = 10
"""The most ``call_failed`` events that may be queued; formatting a traceback is slow."""
STEPS_PER_LOG_BYTE: Final = 4

Running: TypeAlias = tuple[str, bytes, bytes, bytes]


def call_id(path: bytes, call: bytes) -> str:
    """Return a short id of a call that is the same on every node and after a restart."""
    return blake2b(path + call, digest_size=6).hexdigest()


def run_query(instance: Any, call: bytes) -> bytes:
    """Run a query on an object and return the encoded answer; the default ``Host.run_query``."""
    answer: bytes = instance.query(call)
    return answer


class AuditHashes(NamedTuple):
    """This node's hashes of the objects of the audit that began at ``zxid``."""

    zxid: int
    paths: tuple[bytes, ...]
    hashes: list[bytes]


class Host:
    """Runs users' code for one replica.

    Args:
        classes: the classes that the node was started with, which it *offers* to the cluster.
        skipped: the ``call_id`` of each command that an operator has told the node not to run.
        find_kept: loads an earlier version from the data directory, by name and fingerprint.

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
        running: what runs now (command, query or upgrade), class, path and call; for a watchdog.
        label: if set, wraps each command; it is given ``running``, the function and its arguments.
        run_query: a hook for recordings, since a query's timeout is not reproducible.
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
        skipped: Iterable[str] = (),
        find_kept: Callable[[bytes, int], ObjectClass | None] | None = None,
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
        self.running: Running | None = None
        self.label: Callable[..., bytes] | None = None
        self.run_query: Callable[[Any, bytes], bytes] = run_query
        self.reports: deque[tuple[str, dict[str, object]]] = deque(maxlen=REPORTS_MAX)
        self.waiting_for: dict[bytes, str] = {}
        self.time_ms = self.date_ms = self.replay_bytes = 0
        self.wants_snapshot = False
        self.observer: Callable[[bytes, bytes, bytes, int, int], None] | None = None
        self.tick_observer: Callable[[list[Any]], None] | None = None
        self.find_kept = find_kept
        self._skipped = tuple(skipped)

    @property
    def has_code(self) -> bool:
        """Whether this node was started with any class, or can load one from its disk."""
        return bool(self.classes) or self.find_kept is not None

    def forget_objects(self) -> None:
        """Drop what is known about the objects of a tree that is being replaced."""
        self.timers, self.marked = Timers(), None
        self.unsealed, self.outdated, self.unconverted, self.doubts = {}, {}, {}, {}

    # ---- code ----------------------------------------------------------------------------------

    def _find(self, name: bytes, fingerprint: int, pick: Callable[[ObjectClass], Any]) -> Any:
        """Return the first ``pick(version)`` with this fingerprint; try code on disk last."""

        def among(newest: ObjectClass | None) -> Any:
            kinds = map(pick, newest.versions() if newest else ())
            return next((each for each in kinds if each and each.fingerprint == fingerprint), None)

        found = among(self.classes.get(name))
        if found is None and self.find_kept is not None:
            return among(self.find_kept(name, fingerprint))
        return found

    def bind(self, active: ActiveClass) -> None:
        """Set ``active.kind`` to this node's copy of the code that the cluster runs.

        At feature level 2 it is None if the node has only another version of the class: the node
        then waits for the cluster to switch to that version.

        Raises:
            ClassMissing: the node lacks the code and cannot wait for a switch.
        """
        if not active.lineage:
            active.kind = self.level1(active.name, active.version, active.fingerprint).owner
            return
        active.kind = self._find(active.name, active.fingerprint, lambda kind: kind)
        if active.kind is None and active.name not in self.classes:
            raise _not_given(active.name, active.version)

    def level1(
        self, name: bytes, version: int, fingerprint: int, conversion: int = 0
    ) -> Level1Class:
        """Return the given version of a class, adapted to run at feature level 1.

        Raises:
            ClassMissing: this node does not have it, and must stop.
        """

        def pick(kind: ObjectClass) -> Level1Class | None:
            old = kind.level1 if kind.version == version else None
            return old if old is not None and conversion in (0, old.conversion) else None

        found: Level1Class | None = self._find(name, fingerprint, pick)
        if found is not None:
            return found
        if name not in self.classes:
            raise _not_given(name, version)
        raise ClassMissing(
            f"the cluster's data needs {name.decode()} version {version} as release 7f81bcd ran "
            "it, and this node has other code. Upgrade quorate on all nodes first, with the class "
            "as it was; then edit it (docs/operations/compatibility.md#upgrading)"
        )

    # ---- calls ---------------------------------------------------------------------------------

    def command(
        self, instance: Any, path: bytes, call: bytes, size_max: int, steps_used: int
    ) -> bytes:
        """Run a command, unless the operator has said to skip it."""
        if self._skipped and call_id(path, call) in self._skipped:
            self.wants_snapshot = True
            instance.refused_bytes = instance.steps = 0
            self.report("call_skipped", instance, path, call, id=call_id(path, call))
            return failed("it did not return, and an operator has skipped it; nothing changed")
        self.running = ("command", instance.name, path, call)
        if (label := self.label) is None:
            answer: bytes = instance.command(call, size_max, steps_used)
        else:
            answer = label(self.running, instance.command, call, size_max, steps_used)
        self.running = None
        self.replay_bytes += 1 + instance.steps // STEPS_PER_LOG_BYTE
        if instance.error is not None:
            self._note_error(instance, path, call, answer)
        return answer

    def query(self, instance: Any, path: bytes, call: bytes) -> bytes:
        """Run a query."""
        self.running = ("query", instance.name, path, call)
        answer = self.run_query(instance, call)
        self.running = None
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


def _not_given(name: bytes, version: int) -> ClassMissing:
    return ClassMissing(
        f"the cluster's data needs {name.decode()} version {version}, which this node does not "
        "have. Add the class to --objects (docs/guides/objects.md#edits)"
    )
