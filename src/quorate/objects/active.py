"""A class as its cluster runs it."""

from __future__ import annotations

from typing import Any

from quorate.errors import ClassMissing
from quorate.objects.wire import NO_CALL, RECORD_MARK


class ActiveClass:
    """One row of the replicated table of classes. A switch changes it in place.

    Attributes:
        version: rises with every switch to other code.
        fingerprint: of that code.
        shape: of the states that it saves (``values``).
        lineage: what conversions must know of earlier shapes; empty at feature level 1.
        since: time, date and seed of the switch, as the head of a call.
        kind: this node's code with that fingerprint, if it has any; not state.
    """

    def __init__(self, name: bytes, version: int = 0, fingerprint: int = 0) -> None:
        self.name, self.version, self.fingerprint = name, version, fingerprint
        self.shape = 0
        self.lineage = self.since = b""
        self.kind: Any = None

    def code(self) -> Any:
        """The code; raises ``ClassMissing`` if this node lacks it."""
        if self.kind is None:
            raise ClassMissing(self.why_missing())
        return self.kind

    def instance_type(self) -> Any:
        """The type of its new objects."""
        return _instance_type(is_audited=bool(self.lineage))

    def why_missing(self) -> str:
        """What an operator must do if ``kind`` is None."""
        return (
            f"the cluster runs {self.name.decode()} version {self.version}, and this node has "
            "never had that code. Copy the .py and .json files in code/ of another member's data "
            "directory into code/ of this one, and start it again (docs/objects.md#edits)"
        )


def running(kind: Any) -> ActiveClass:
    """An ``ObjectClass`` as a new cluster would run it; for objects outside a tree."""
    active = ActiveClass(kind.name.encode(), kind.version, kind.fingerprint)
    active.shape, active.lineage, active.since = kind.layout.shape, kind.layout.follow(b""), NO_CALL
    active.kind = kind
    return active


def load_instance(record: bytes, path: bytes, classes: dict[bytes, ActiveClass]) -> Any:
    """The object of a record.

    Raises:
        struct.error, RemoteProtocolError, KeyError: it is malformed, or its class is not active.
    """
    return _instance_type(is_audited=record.startswith(RECORD_MARK)).load(record, path, classes)


def _instance_type(*, is_audited: bool) -> Any:
    from quorate.objects.instance import Instance  # noqa: PLC0415 - loads msgspec
    from quorate.objects.level1.instance import Level1Instance  # noqa: PLC0415

    return Instance if is_audited else Level1Instance
