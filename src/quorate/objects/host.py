"""What one node knows about objects beyond the replicated state: code, timers and reports."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from hashlib import blake2b
from traceback import format_exception
from typing import TYPE_CHECKING, Final

from quorate.errors import ClassMissing, InvalidClass
from quorate.objects.instance import Instance
from quorate.objects.wire import PARKED, failed, method_of

if TYPE_CHECKING:
    from quorate.objects.classes import ObjectClass

REPORTS_MAX: Final = 20


def call_id(path: bytes, call: bytes) -> str:
    """Names one call, alike on every node and after every restart."""
    return blake2b(path + call, digest_size=6).hexdigest()


class Host:
    """Runs users' code for one replica.

    Attributes:
        classes: the code that this node has, by name and version.
        instances: the objects as of the last whole transaction; other threads may read it.
        due_ms: by path, the log time at which parked calls should be tried again.
        running: what runs now (command, query or upgrade), class, path and call; for a watchdog.
        reports: events and their fields, for the node's log.
        waiting_for: by class, why it is not active, or not at its newest version.
        time_ms, date_ms: this node's estimate of the log's clock, for queries.
        wants_snapshot: a restart should not have to replay what was just applied.
        observer: gets path, call, answer, session and token of every command; for tests.
    """

    def __init__(self, classes: Iterable[ObjectClass] = (), skipped: Iterable[str] = ()) -> None:
        self.classes: dict[bytes, dict[int, ObjectClass]] = {}
        for kind in classes:
            versions = {each.version: each for each in kind.versions()}
            if self.classes.setdefault(kind.name.encode(), versions) != versions:
                raise InvalidClass(
                    f"two classes are named {kind.name}; rename one, or give only the newest"
                )
        self.instances: dict[bytes, Instance] = {}
        self.due_ms: dict[bytes, int] = {}
        self.running: tuple[str, bytes, bytes, bytes] | None = None
        self.reports: deque[tuple[str, dict[str, object]]] = deque(maxlen=REPORTS_MAX)
        self.waiting_for: dict[bytes, str] = {}
        self.time_ms = self.date_ms = 0
        self.wants_snapshot = False
        self.observer: Callable[[bytes, bytes, bytes, int, int], None] | None = None
        self._skipped = tuple(skipped)

    def require(self, name: bytes, version: int, fingerprint: int, conversion: int = 0) -> None:
        """Check that this node has exactly the code that the cluster runs.

        Raises:
            ClassMissing: it has not, and must stop.
        """
        versions = self.classes.get(name, {})
        kind = versions.get(version)
        if kind is not None:
            if kind.fingerprint == fingerprint and conversion in (0, kind.conversion):
                return
            remedy = (
                "and this node has different code under that version. Restore the code, and make "
                "the change a new version with @quorate.upgrades; in development, delete the data"
            )
        elif not versions:
            remedy = "which this node does not have. Add the class to --objects"
        elif max(versions) < version:
            remedy = (
                f"and this node has only version {max(versions)}. A class cannot be downgraded: "
                "install the newer code"
            )
        else:
            remedy = "which this node no longer has. Put it back, named in @quorate.upgrades"
        raise ClassMissing(
            f"the cluster's data needs {name.decode()} version {version}, {remedy} "
            "(docs/objects.md#upgrades)"
        )

    def command(self, instance: Instance, path: bytes, call: bytes, size_max: int) -> bytes:
        """Run a command, unless the operator has said to skip it."""
        if self._skipped and call_id(path, call) in self._skipped:
            self.wants_snapshot = True
            instance.refused_bytes = 0
            self._report("call_skipped", instance, path, call, id=call_id(path, call))
            return failed("it did not return, and an operator has skipped it; nothing changed")
        self.running = ("command", instance.name, path, call)
        answer = instance.command(call, size_max)
        self.running = None
        if instance.error is not None:
            self._note_error(instance, path, call, answer)
        return answer

    def query(self, instance: Instance, path: bytes, call: bytes) -> bytes:
        """Run a query."""
        self.running = ("query", instance.name, path, call)
        answer = instance.query(call)
        self.running = None
        if instance.error is not None:
            self._note_error(instance, path, call, answer)
        return answer

    def _note_error(self, instance: Instance, path: bytes, call: bytes, answer: bytes) -> None:
        error, instance.error = instance.error, None  # its traceback would form a cycle
        assert error is not None
        is_bug = answer != PARKED and not instance.pair[0].is_deliberate(error)
        if is_bug and len(self.reports) < REPORTS_MAX // 2:
            frames = error.__traceback__.tb_next if error.__traceback__ is not None else None
            text = "".join(format_exception(type(error), error, frames, limit=-5))
            self._report("call_failed", instance, path, call, error=text[-4_000:].rstrip())

    def _report(
        self, event: str, instance: Instance, path: bytes, call: bytes, **more: str
    ) -> None:
        method = f"{instance.name.decode()}.{method_of(call)}"
        self.reports.append((event, {"method": method, "path": path.decode(), **more}))
