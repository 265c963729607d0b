"""A transaction before its commit: what it has read, what it will write, and when it runs again.

Concurrency control is optimistic. Reads take no locks; each leaves ``unchanged`` parts, which
precede the writes in the multi. So the commit succeeds only if all reads are true at that moment.

Invariants:
    * the first answer for a path is the only one that the transaction sees, and has its check
    * every added part precedes the caller's parts, and so compares with the state before them
"""

from typing import Any, Final, NamedTuple

from quorate.client.core import requests
from quorate.client.core.host_selector import Rng
from quorate.client.core.one_shot_watches import parent_of
from quorate.client.core.requests import Kind, Listing, Multi, Request
from quorate.client.errors import ClientClosed, TimedOut, Unreachable, Unsupported, shown_path
from quorate.client.values import Stat, Znode
from quorate.errors import OutcomeUnknown, Refused, UsageError
from quorate.protocol.groups import ABSENT_ZXID, ANY_ZXID
from quorate.protocol.zookeeper import MULTI_HEADER, OpCode
from quorate.protocol.zookeeper_client import HEADS_BYTES_MAX

BACKOFF_MS_MAX: Final = 256

_FINAL: Final = (OutcomeUnknown, Unreachable, TimedOut, ClientClosed, Unsupported)


def check_of(wire_path: bytes, path: str, znode: Znode | None) -> Request[None]:
    """Build the check that a read is still current. It uses zxids, as versions restart at 0."""
    if znode is None:
        return requests.unchanged(wire_path, path, ABSENT_ZXID, ANY_ZXID)
    return requests.unchanged(wire_path, path, znode.stat.mzxid, znode.stat.pzxid)


def condition_of(wire_path: bytes, path: str, seen: object) -> Request[None]:
    """Build the check for a write's ``if_unchanged`` argument, which is a Znode or a Stat."""
    stat = seen.stat if isinstance(seen, Znode) else seen
    if not isinstance(stat, Stat) or stat.mzxid < 0:
        raise UsageError(f"if_unchanged takes a Znode or a Stat, not {seen!r:.100}")
    return requests.unchanged(wire_path, path, stat.mzxid, ANY_ZXID)


def conditional(write: Request[Any], condition: Request[None]) -> Multi:
    """Combine a write and its check into a transaction whose errors name only the write."""
    multi = Multi([condition, write])
    multi.name, multi.path = write.name, write.path
    multi.labels = dict.fromkeys((0, 1), (write.name, None))
    return multi


def is_doubtful(error: BaseException) -> bool:
    """Whether inconsistent reads may have caused this exception of a transaction's function."""
    if isinstance(error, ExceptionGroup):
        return error.subgroup(_FINAL) is None
    return isinstance(error, Exception) and not isinstance(error, _FINAL)


class Part(NamedTuple):
    """A caller's write or check, with the data that it writes."""

    request: Request[Any]
    wire_path: bytes
    data: bytes


class Draft:
    """The reads and parts of one run of a transaction.

    Args:
        request_bytes_max: the checks of its reads must fit into one request.

    Attributes:
        parts: the caller's writes and checks, in order.
        checks: the ``unchanged`` checks that validate the reads.
    """

    def __init__(self, request_bytes_max: int) -> None:
        self.parts: list[Part] = []
        self.checks: list[Request[None]] = []
        self.request_bytes_max = request_bytes_max
        self._bytes = HEADS_BYTES_MAX + MULTI_HEADER.size
        self._conditions: dict[int, Request[None]] = {}  # by the number of their part
        self._znodes: dict[bytes, Znode | None] = {}
        self._names: dict[bytes, list[str] | None] = {}
        self._writes: dict[bytes, list[Part]] = {}  # to each path, and of its children
        self._sequential_parents: dict[bytes, None] = {}  # their new children have no name yet

    def add(
        self,
        request: Request[Any],
        wire_path: bytes,
        data: bytes = b"",
        if_unchanged: object = None,
        *,
        sequential: bool = False,
    ) -> None:
        """Append a caller's write or check; later reads in the transaction see the write."""
        if if_unchanged is not None:
            self._conditions[len(self.parts)] = condition_of(wire_path, request.path, if_unchanged)
        part, parent = Part(request, wire_path, data), parent_of(wire_path)
        self.parts.append(part)
        if request.kind is not Kind.WRITE:
            return
        if sequential:
            self._sequential_parents[parent] = None
        else:
            self._writes.setdefault(wire_path, []).append(part)
        if request.opcode != OpCode.SET_DATA and parent != wire_path:
            self._writes.setdefault(parent, []).append(part)

    # ---- reads ---------------------------------------------------------------------------------

    def needs(self, wire_path: bytes, path: str, is_listing: bool) -> Request[Any] | None:
        """The request for a read, or None if it was read before. Pass its answer to ``learn``."""
        if is_listing:
            return None if wire_path in self._names else requests.listing(wire_path, path)
        return None if wire_path in self._znodes else requests.get(wire_path, path)

    def learn(self, read: Request[Any], wire_path: bytes, found: Znode | Listing | None) -> None:
        """Record the first answer for a path (None: no such znode), and add its check."""
        is_listing = read.opcode == OpCode.GET_CHILDREN2
        if wire_path in (self._names if is_listing else self._znodes):
            return
        if isinstance(found, Listing):
            self._require(found.checks)
            self._names[wire_path] = found.names
            return
        self._require([check_of(wire_path, read.path, found)])
        if is_listing:
            self._names[wire_path] = None
        else:
            self._znodes[wire_path] = found

    def _require(self, checks: list[Request[None]]) -> None:
        size = self._bytes + sum(MULTI_HEADER.size + len(check.body) for check in checks)
        if size > self.request_bytes_max:
            raise UsageError(
                f"this transaction reads too much: the checks of more than {len(self.checks):,} "
                f"reads do not fit into one request of {self.request_bytes_max:,} bytes "
                "(request_max); split it into several"
            )
        self._bytes = size
        self.checks += checks

    def znode(self, wire_path: bytes) -> Znode | None:
        """A znode as it was read, with this transaction's writes applied; None if it is missing."""
        znode = self._znodes[wire_path]
        for part in self._writes.get(wire_path, ()):
            znode = _after(znode, part, is_of_child=part.wire_path != wire_path)
        return znode

    def children(self, wire_path: bytes) -> list[str] | None:
        """The children as read, with this transaction's writes applied; None: no such znode."""
        if wire_path in self._sequential_parents:
            raise UsageError(
                f"children {shown_path(wire_path.decode())}: a sequential znode has no name before "
                "the commit; list the children before you create it"
            )
        read = self._names[wire_path]
        names = None if read is None else dict.fromkeys(read)
        for request, written, _ in self._writes.get(wire_path, ()):
            is_delete, name = request.opcode == OpCode.DELETE, written.rpartition(b"/")[2].decode()
            if written == wire_path:
                if request.opcode != OpCode.SET_DATA:
                    names = None if is_delete else {}
            elif names is not None and is_delete:
                names.pop(name, None)
            elif names is not None:
                names[name] = None
        return None if names is None else sorted(names)

    # ---- the commit ----------------------------------------------------------------------------

    def multi(self, guard: Request[None] | None = None) -> Multi:
        """Build the commit. Errors number the caller's parts from 0, and added checks below 0."""
        # The guard comes first, or the next holder's changes would show as other errors.
        added = [*([guard] if guard else ()), *self.checks, *self._conditions.values()]
        multi = Multi([*added, *(part.request for part in self.parts)], -len(added))
        for position, number in enumerate(self._conditions, len(added) - len(self._conditions)):
            multi.labels[position] = (self.parts[number].request.name, number)
        multi.is_bound = guard is not None
        if not self.parts:
            multi.kind = Kind.READ
        return multi

    def validation(self) -> Multi:
        """Build a transaction that writes nothing, and fails if any read is no longer current."""
        multi = Multi(self.checks, -len(self.checks) - len(self._conditions))
        multi.kind = Kind.READ
        return multi

    def is_stale(self, error: BaseException) -> bool:
        """Whether this error of ``multi`` or ``validation`` says that a read is no longer true."""
        if not isinstance(error, Refused) or error.part is None:
            return False
        return -len(self.checks) <= error.part + len(self._conditions) < 0

    def is_of_guard(self, error: BaseException) -> bool:
        """Whether the commit failed at its ``guard``, the check that a lock is still held."""
        return isinstance(error, Refused) and error.part == (
            -1 - len(self.checks) - len(self._conditions)
        )


def created_stat(part: Part, zxid: int = 0, date_ms: int = 0, session_id: int = -1) -> Stat:
    """The Stat of a znode as this part creates it; the defaults stand for what is not known yet."""
    owner = session_id * part.request.is_ephemeral
    return Stat(zxid, zxid, date_ms, date_ms, 0, 0, 0, owner, len(part.data), 0, zxid)


def _after(znode: Znode | None, part: Part, *, is_of_child: bool) -> Znode | None:
    """Predict a znode after a write to it or its child; arbitrary if the write would be refused."""
    opcode = part.request.opcode
    if not is_of_child and opcode != OpCode.SET_DATA:
        return None if opcode == OpCode.DELETE else Znode(part.data, created_stat(part))
    if znode is None:
        return None
    data, stat = znode
    if is_of_child:
        children = stat.num_children + (-1 if opcode == OpCode.DELETE else 1)
        return Znode(data, stat._replace(cversion=stat.cversion + 1, num_children=children))
    return Znode(part.data, stat._replace(version=stat.version + 1, data_length=len(part.data)))


class Reruns:
    """Backoff for a transaction that conflicts. Without it, n writers need n * n / 2 runs.

    Attributes:
        runs: how many runs have ended in a conflict.
    """

    def __init__(self, rng: Rng, now_ms: int, limit_ms: int) -> None:
        self.runs = 0
        self._rng, self._began_ms, self._limit_ms = rng, now_ms, limit_ms
        self._due_ms = now_ms + limit_ms
        self._backoff_ms = 1

    def pause_ms(self, now_ms: int) -> int | None:
        """How long to wait before the next run; None if the time is over.

        It gives up a little early, as a commit that the deadline cuts off has an unknown outcome.
        """
        self.runs += 1
        margin_ms = min(2 * (now_ms - self._began_ms), self._limit_ms // 10)
        left_ms = self._due_ms - margin_ms - now_ms
        if left_ms <= 0:
            return None
        pause_ms = min(self._rng.randrange(self._backoff_ms), left_ms)
        self._began_ms = now_ms + pause_ms
        self._backoff_ms = min(4 * self._backoff_ms, BACKOFF_MS_MAX)
        return pause_ms
