"""The rare inputs of a replica, as events for ``Replica.control``.

Most are the engine's own (``consensus/engine.py``). Frequent inputs are methods of the replica.
"""

from typing import NamedTuple, TypeAlias

from quorate.consensus.engine import (
    ChangeMembership,
    DiskSpace,
    HardStatePersisted,
    LogRead,
    SnapshotRead,
    SnapshotSaved,
    TransferLeadership,
    WasBusy,
)


class LinkOpened(NamedTuple):
    """A peer's link is up; earlier messages may have been lost. The rest is from its hello."""

    peer: int
    incarnation: int = 0


class LinkClosed(NamedTuple):
    """The operating system closed the link to this peer."""

    peer: int


class LinkFailed(NamedTuple):
    """Why the link to this peer does not come up, for the status of every node."""

    peer: int
    reason: str


class LinkBusy(NamedTuple):
    """More of a message from this peer has arrived, but not its end."""

    peer: int
    channel: int


class FilesLost(NamedTuple):
    """Files of the data directory have vanished, or are all back."""

    is_lost: bool


class SnapshotFailed(NamedTuple):
    """The snapshot of ``Turn.save_snapshot`` does not fit on the disk; it is retried later."""


class NoteIncarnation(NamedTuple):
    """If this node leads, write into the log that this incarnation of another node was in use.

    It is an empty batch in that node's name: from then on no batch of an older incarnation is
    applied, and every later leader knows that the id was used.
    """

    node: int
    incarnation: int


ReplicaControl: TypeAlias = (
    LinkOpened
    | LinkClosed
    | LinkFailed
    | LinkBusy
    | DiskSpace
    | FilesLost
    | HardStatePersisted
    | SnapshotSaved
    | SnapshotFailed
    | SnapshotRead
    | LogRead
    | TransferLeadership
    | ChangeMembership
    | NoteIncarnation
    | WasBusy
)
