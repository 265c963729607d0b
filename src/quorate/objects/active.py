"""The replicated record of which code the cluster currently runs for each class."""

from functools import cache
from typing import TYPE_CHECKING, Any

from quorate.errors import ClassMissing
from quorate.late_imports import late_import
from quorate.objects.declare import FIRST_BEHAVIOUR, LATEST_BEHAVIOUR
from quorate.objects.wire import NO_CALL, RECORD_MARK

if TYPE_CHECKING:
    from quorate.migration.behaviour import Verdict


class ActiveClass:
    """One row of the replicated table of classes. Activating other code updates it in place.

    Attributes:
        version: incremented each time the cluster switches to other code for the class.
        fingerprint: the hash that identifies the active code.
        shape: the hash of the fields and annotations of that code (``Layout.shape``).
        lineage: the encoded history of earlier shapes, for conversions; empty at feature level 1.
        since: log time, date and random seed of the last switch, packed as ``wire.CALL_HEAD``.
        behaviour: 1 if it has run at feature level 1 and has not declared 2 since; needs a lineage.
        kind: this node's ``ObjectClass`` with that fingerprint, or None; not replicated.
        has_session_leases: that code is, or inherits from, a class whose leases follow sessions.
        is_in_runner: this is a runner's copy of the row, so no other node repeats its calls.
        row: the cache of ``tree.objects.queries.row_of``.
    """

    def __init__(self, name: bytes, version: int = 0, fingerprint: int = 0) -> None:
        self.name, self.version, self.fingerprint = name, version, fingerprint
        self.shape, self.behaviour = 0, LATEST_BEHAVIOUR
        self.lineage = self.since = b""
        self.kind: Any = None
        self.row: Any = None
        self.is_in_runner = self.has_session_leases = False

    def code(self) -> Any:
        """Return the active ``ObjectClass``; raise ``ClassMissing`` if this node lacks it."""
        if self.kind is None:
            raise ClassMissing(self.why_missing())
        return self.kind

    def layout(self) -> Any:
        """Return the ``Layout`` of the active code that applies in this process."""
        return self.code().layout if self.is_in_runner else self.code().node_layout

    def instance_type(self) -> Any:
        """Return ``Instance``, or ``Level1Instance`` if the class runs at feature level 1."""
        return _instance_type(is_audited=bool(self.lineage))

    def verdict(self) -> Verdict | None:
        """Return what the active code may still do if the class has behaviour 1; else None."""
        if self.behaviour != FIRST_BEHAVIOUR or self.kind is None:
            return None
        with late_import():
            from quorate.migration.behaviour import verdict_on  # noqa: PLC0415 - old data

        return verdict_on(self.kind)

    def why_missing(self) -> str:
        """Return the error message for an operator whose node lacks the active code."""
        return (
            f"the cluster runs {self.name.decode()} version {self.version}, and this node has "
            "never had that code. Copy the .py and .json files in code/ of another member's data "
            "directory into code/ of this one, and start it again (docs/guides/objects.md#edits)"
        )


def not_given(name: bytes, version: int) -> ClassMissing:
    """Return the error for a node that has no code at all of a class that its data needs."""
    return ClassMissing(
        f"the cluster's data needs {name.decode()} version {version}, which this node does not "
        "have. Add the class to --objects (docs/guides/objects.md#edits)"
    )


def running(kind: Any) -> ActiveClass:
    """Activate an ``ObjectClass`` as a new cluster would, to run objects without a tree."""
    active = ActiveClass(kind.name.encode(), kind.version, kind.fingerprint)
    active.shape, active.lineage, active.since = kind.layout.shape, kind.layout.follow(b""), NO_CALL
    active.kind, active.is_in_runner = kind, not kind.is_shipped
    return active


def load_instance(record: bytes, path: bytes, classes: dict[bytes, ActiveClass]) -> Any:
    """Restore a replicated object from the bytes that its ``record`` method returned.

    Raises:
        struct.error, RemoteProtocolError, KeyError: the record is malformed or its class inactive.
    """
    kind = _instance_type(is_audited=record.startswith(RECORD_MARK))
    if kind.is_audited and kind.is_stored_in(record):
        kind = stored_type()
    return kind.load(record, path, classes)


def import_instance(active: ActiveClass, path: bytes, asked: bytes, call: bytes, zxid: int) -> Any:
    """Call ``imported.imported``."""
    with late_import():  # loads msgspec
        from quorate.objects.imported import imported  # noqa: PLC0415

    return imported(active, path, asked, call, zxid)


@cache
def stored_type() -> Any:
    """Return ``StoredInstance``."""
    with late_import():  # loads msgspec
        from quorate.objects.stored import StoredInstance  # noqa: PLC0415

    return StoredInstance


def _instance_type(*, is_audited: bool) -> Any:
    with late_import():  # loads msgspec
        if is_audited:
            from quorate.objects.instance import Instance  # noqa: PLC0415

            return Instance
        from quorate.migration.level1.instance import Level1Instance  # noqa: PLC0415 - old data

    return Level1Instance
