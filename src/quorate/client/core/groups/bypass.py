"""Decides which requests and locks of blocking callers may bypass an idle router.

Such a request goes through the ``Shortcut`` of its group's main session. A new shard map arrives as
an event, so it ends the shortcut, as ``Moved`` does. The router then gets the request as of the
time when it was sent, and reroutes it if need be.

Invariants:
    * a request bypasses the router only if that would send it at once, with nothing ahead of it
    * a read never does after another session has heard something, since it needs a sync then
    * a write never does once the lease of a hold in another group may have run out
"""

from collections.abc import Callable
from typing import Any, Final

from quorate.client.core.groups.dispatch import Dispatch
from quorate.client.core.groups.sessions import Sessions
from quorate.client.core.recipes.participant import Participant
from quorate.client.core.requests import Kind, Request
from quorate.client.core.session import SessionCore
from quorate.protocol.extensions import Reads
from quorate.protocol.zookeeper import OpCode

_WRITE: Final = Kind.WRITE
_ASK: Final = int(OpCode.ASK)
_CALL: Final = int(OpCode.CALL)


class Bypass:
    """One period in which calling threads use the sessions of a router that does not change.

    They only add to sets of this object, which is atomic, and harmless if they then send nothing.

    Attributes:
        cores: the idle main sessions, by group.
    """

    def __init__(self, sessions: Sessions, dispatch: Dispatch) -> None:
        self.cores = {group: core for group, core in sessions.mains.items() if core.is_quiet}
        self._sessions, self._dispatch = sessions, dispatch
        self._used: set[SessionCore] = set()
        self._holding = {core for core in sessions.mains.values() if core.lease_keeper.holders}

    def core_for(self, subject: Request[Any] | Participant, now_ms: int) -> SessionCore | None:
        """The session for a request, or for a lock's next round trip; None: ask the router."""
        if isinstance(subject, Request):
            core = self.cores.get(self._dispatch.plain_group_of(subject))
            writes = subject.kind is _WRITE
            reads, is_ephemeral = not writes, subject.is_ephemeral or subject.opcode == _CALL
        else:
            core = self.cores.get(self._sessions.shards.owner_of(subject.wire_parent))
            writes = False  # a lock relies on no other hold
            reads = is_ephemeral = not subject.was_granted
            if core is not None:
                self._holding.add(core)
        if (
            core is None
            or (reads and _may_lag(core, subject) and self.needs_sync(core))
            or (writes and self._holding and self.may_have_lost_a_hold(core, now_ms))
            or (is_ephemeral and not self._sessions.by_core[core].has_declared)
        ):
            return None
        self._used.add(core)
        return core

    def needs_sync(self, core: SessionCore) -> bool:
        """Whether another session may have heard something since this one's last sync."""
        return not self._used <= {core} or self._sessions.by_core[core].needs_sync()

    def may_have_lost_a_hold(self, core: SessionCore, now_ms: int) -> bool:
        """Whether a reset has ended another session's lease. The router's deadline covers time."""
        for other in self._sessions.cores:
            if other is not core and other in self._holding and other.lease.left_ms(now_ms) <= 0:
                return True
        return False

    def end(self, replay: Callable[[], None]) -> None:
        """Update the router once the sessions have caught up; ``replay`` submits what is open."""
        used = [core for core in self.cores.values() if core in self._used]
        for core in used:
            self._dispatch.note_ephemerals(core)
        replay()  # first, or a sync would precede a read that has been sent
        for core in used:
            self._sessions.by_core[core].touch()
            self._sessions.by_core[core].note_receipt()


def _may_lag(core: SessionCore, subject: Request[Any] | Participant) -> bool:
    is_query = isinstance(subject, Request) and subject.opcode == _ASK
    return is_query or core.traffic.reads is not Reads.FRESH
