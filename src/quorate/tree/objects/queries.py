"""Queries of users' classes: the tree checks them, and notes the state that a runner must ask."""

from typing import Any

from quorate.objects.active import ActiveClass
from quorate.objects.wire import CALL_HEAD
from quorate.objects.work import Carried, ClassRow
from quorate.tree.objects.znodes import method_key


class Held:
    """An object's state at one instant; cheap, since its changes are only appended to.

    Args:
        is_saved: hold it as one base, which code with other fields can read.

    Attributes:
        chain, count: the list of its changes, whose identity stands for its base, and its length.
    """

    def __init__(self, instance: Any, *, is_saved: bool = False) -> None:
        has_changes = instance.is_stored and not (is_saved or instance.is_outdated)
        self._base: bytes
        self._head = (0, 0, 0)
        if not instance.is_audited:
            self._base = instance.record()
        else:
            self._base = instance.history.base if has_changes else instance.base()
            history = instance.history
            self._head = (history.shape, history.version, instance.clock_offset_ms)
        self.chain: list[bytes] = instance.history.calls
        self.count = len(self.chain) if has_changes else 0
        self.size_bytes = len(self._base)

    def whole(self) -> Carried:
        """All of the state, for a runner that has none of it."""
        shape, version, offset_ms = self._head
        return Carried(shape, version, offset_ms, self._base, self.chain[: self.count])


def row_of(active: ActiveClass) -> ClassRow:
    """What a runner must know of a class."""
    row: ClassRow | None = active.row
    if row is None or row.version != active.version or row.lineage is not active.lineage:
        fields = (active.fingerprint, active.shape, active.since, active.lineage, active.behaviour)
        row = active.row = ClassRow._make((active.name, active.version, *fields))
    return row


class Query:
    """A query that waits for a runner.

    Attributes:
        held: the object as the query must see it; None if it does not exist.
        zxid: of that state.
        is_present: it is not a query in a view.
        connection, session_id, xid: of the request.
        reply: the frame, once there is an answer.
    """

    def __init__(
        self,
        path: bytes,
        active: ActiveClass,
        instance: Any,
        call: bytes,
        zxid: int,
        is_present: bool,
    ) -> None:
        self.path, self.row, self.call = path, row_of(active), call
        self.method = method_key(active.name, call[CALL_HEAD.size :])
        self.held = None if instance is None else Held(instance)
        self.zxid, self.is_present = zxid, is_present
        self.connection = self.session_id = self.xid = 0
        self.reply = b""
