"""The exception hierarchy.

The branch answers the question that callers of a distributed system ask first: *did it happen?*

    QuorateError
    ├── UsageError                 invalid use; nothing happened; fix the call or setting
    │   ├── SettingsError          a flag, variable or file has an invalid value
    │   │   ├── InvalidClass       a class cannot be replicated; names field or line
    │   │   └── ClassMissing       this node lacks code that its cluster runs
    │   └── BadInput               an input file is invalid; names file and line
    ├── DidNotHappen               the operation did not happen; trying again is safe
    │   ├── Refused                the final answer of the service, or of a replicated class
    │   │   └── CallFailed         a call does not fit its class, or exceeds a limit
    │   ├── NotYet                 raised by a command, to make its caller wait
    │   ├── NotLeader              this node is not the leader; names the leader, if known
    │   ├── NoQuorum               too few members can be reached
    │   └── Overloaded             a bound was reached; try again later
    ├── OutcomeUnknown             may or may not have happened; retry only with the same identity
    ├── RemoteProtocolError        the other side broke the protocol; its connection is closed
    ├── StorageError               this node cannot trust or use its disk; it stops
    │   ├── DiskFailed             a write or fsync failed; what was in flight is unknown
    │   │   ├── DiskFull           no space left; other files are unaffected
    │   │   └── OutOfResources     no descriptors or memory left; not a disk fault
    │   ├── CorruptData            a checksum is wrong where a torn write cannot explain it
    │   │   └── UnknownFormat      written by another version of quorate; not damaged
    │   ├── Unreadable             a read failed with EIO; both DiskFailed and CorruptData
    │   └── WrongDirectory         foreign, copied or wiped data directory
    │       └── ReleaseTooOld      the cluster's feature level is too high for this release
    └── InvariantBroken            our bug: the node stops rather than give a wrong answer

Client errors (``NoNode``, ``ConnectionLost`` ...) are in ``client/errors.py``.

Invariant: no error of this tree is ever swallowed; the node answers, closes a connection or stops.
"""

from datetime import timedelta
from typing import Any


class QuorateError(Exception):
    """Root of the tree; never raised itself.

    Errors can be copied and pickled, so they pass unchanged through a process pool.
    """

    def __reduce__(self) -> tuple[Any, ...]:
        """Bypass ``__init__``, whose parameters differ from ``args`` in subclasses."""
        return _rebuild, (type(self), self.args), vars(self)


class UsageError(QuorateError, ValueError):
    """The caller asked for something impossible. It did not happen."""


class SettingsError(UsageError):
    """A flag, environment variable or settings file is wrong; the message says which and why."""


class InvalidClass(SettingsError):
    """A class cannot be replicated; the message names each field or line, and the remedy."""


class ClassMissing(SettingsError):
    """The cluster runs a version of a replicated class that this node does not have."""


class BadInput(UsageError):
    """An input file is invalid; nothing was done.

    Args:
        source: file name.
        line: line number from 1; 0 when no single line is to blame.
        reason: what was expected and what was found.
    """

    def __init__(self, source: str, line: int, reason: str) -> None:
        where = f"{source}:{line}" if line else source
        super().__init__(f"{where}: {reason}")
        self.source = source
        self.line = line


class DidNotHappen(QuorateError):
    """The operation did not happen and never will; trying again is safe."""


class Refused(DidNotHappen):
    """The service refused the operation. Nothing was changed, and a retry gives the same result.

    Replicated classes derive their own refusals from it. Those keep all arguments in ``args``.

    Args:
        reason: the error message.
        path: the znode that caused the error; "" if none.
        part: which part of a transaction was refused, from 0; None outside of one.
    """

    path: str = ""
    part: int | None = None

    def __init__(self, reason: Any = ..., path: Any = ..., part: Any = ..., *more: Any) -> None:
        given = [each for each in (reason, path, part, *more) if each is not ...]
        is_own = type(self).__module__ in (
            __name__,
            "quorate.client.errors",
            "quorate.merging.store",
        )
        super().__init__(*(given[:1] if is_own else given))
        if isinstance(path, str):
            self.path = path
        if isinstance(part, int):
            self.part = part


class CallFailed(Refused):
    """A call of a replicated object does not fit the cluster's class, or exceeds a limit."""


class NotYet(DidNotHappen):
    """Raised by a command to make its caller wait. It is tried again after every change.

    Args:
        retry_ms: also try again after this long; a ``timedelta`` needs feature level 3.
    """

    retry_ms: int | None = None
    _took_timedelta = False

    def __init__(self, *args: object, retry_ms: float | timedelta | None = None) -> None:
        super().__init__(*args)
        if isinstance(retry_ms, timedelta):
            retry_ms, self._took_timedelta = retry_ms / timedelta(milliseconds=1), True
        if retry_ms is not None:
            self.retry_ms = max(1, -int(-retry_ms // 1))


class NotLeader(DidNotHappen):
    """Only the leader can do this. ``leader`` is the node to ask, 0 when unknown."""

    def __init__(self, leader: int = 0) -> None:
        where = f"ask node {leader}" if leader else "no leader is known yet; try again"
        super().__init__(f"this node does not lead: {where}")
        self.leader = leader


class NoQuorum(DidNotHappen):
    """Too few members answer; nothing was decided."""


class Overloaded(DidNotHappen):
    """A buffer reached its bound; the operation was refused before it was accepted."""


class OutcomeUnknown(QuorateError):
    """It may or may not have happened. Retry only with the same identity (applied once)."""


class RemoteProtocolError(QuorateError):
    """The other side sent bytes that no correct peer or client sends. Close its connection."""


class StorageError(QuorateError):
    """This node cannot use its disk. It stops; the other nodes continue."""


class DiskFailed(StorageError):
    """A read, write or fsync failed. What was in flight may or may not be on disk.

    After a failed fsync the kernel may have dropped the pages, so it is never retried.
    """


class DiskFull(DiskFailed):
    """No space or quota is left. The file may be partly written.

    A caller that can discard the file (an unfinished snapshot) may retry later. For the WAL it is
    fatal, so the node checks free space first (``Store.has_capacity``).
    """


class OutOfResources(DiskFailed):
    """The process or machine is out of file descriptors or memory.

    Nothing was read or written, and the disk is not at fault: a reader may retry later.
    """


class CorruptData(StorageError):
    """Stored bytes are damaged where a torn write cannot be the reason.

    Args:
        path: file name inside the data directory.
        offset: byte offset of the damage.
        reason: what was expected and what was found, and what to do.
    """

    def __init__(self, path: str, offset: int, reason: str) -> None:
        super().__init__(f"{path} is damaged at byte {offset}: {reason}")
        self.path = path
        self.offset = offset


class Unreadable(CorruptData, DiskFailed):
    """A read failed with EIO: treated as corruption if peers have the data, else as a failure.

    Args:
        path: file name inside the data directory.
        offset: byte offset of the failed read.
        reason: additional detail.
    """

    def __init__(self, path: str, offset: int, reason: str = "") -> None:
        more = f"; {reason}" if reason else ""
        message = f"cannot read {path} at byte {offset}: Input/output error (EIO){more}"
        StorageError.__init__(self, message)
        self.path = path
        self.offset = offset


class UnknownFormat(CorruptData):
    """A file in a format that this version does not know. It is intact: never repair it."""


class WrongDirectory(StorageError):
    """The data directory belongs to another node or cluster, was copied, or was wiped."""


class WasRemoved(WrongDirectory):
    """The node of this directory was removed from its cluster, and never takes part again."""


class ReleaseTooOld(WrongDirectory):
    """The cluster's feature level is above what this release can apply; the message names one."""


class InvariantBroken(QuorateError, AssertionError):
    """An internal invariant was violated: a bug in quorate. The node stops."""


def _rebuild(kind: type[QuorateError], args: tuple[Any, ...]) -> QuorateError:
    """Create an error without calling its ``__init__``."""
    return kind.__new__(kind, *args)
