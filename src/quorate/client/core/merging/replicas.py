"""Times a client's replicas of merging values, and relays their deltas during an outage.

A relay is a second session, which only nodes in read-only mode accept. So the first goes on
looking for a quorum, and the client's other calls never meet a node that has none.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Final

from quorate.client.core.effects import Effects
from quorate.client.core.merging.replica import ReplicaCore
from quorate.client.core.session import SessionCore, session_of
from quorate.client.values import State
from quorate.errors import RemoteProtocolError
from quorate.protocol.merging import Answer, Delta, encode_deltas
from quorate.protocol.zookeeper import OpCode

if TYPE_CHECKING:
    from quorate.client.core.routing.router import Router

REPEAT_MS: Final = 1_000
"""The interval at which a delta is relayed again, since a node or a peer may have lost it."""

RELAY_AFTER_MS: Final = 500
"""How long a session is disconnected before relaying starts; a failover takes less."""

RELAY_TIMEOUT_MS: Final = 4_000


@dataclass(slots=True)
class _Timers:
    due_ms: int
    connected_ms: int
    repeat_ms: int = 0
    is_asking: bool = False


class Replicas:
    """Runs the send intervals of a client's replicas, and relays deltas without a quorum.

    The engine calls ``tick`` at ``deadline_ms``, and performs the effects of ``take``.
    """

    def __init__(self) -> None:
        self._timers: dict[ReplicaCore, _Timers] = {}
        self._relays: dict[SessionCore, SessionCore] = {}  # by the session that is cut off
        self._due_ms: int | None = None

    def __iter__(self) -> Iterator[ReplicaCore]:
        return iter(list(self._timers))  # a copy, for any thread

    def add(self, replica: ReplicaCore, front: SessionCore | Router, now_ms: int) -> None:
        """Start a replica in the session or router ``front``, unless it was already started."""
        if replica not in self._timers and not replica.is_over:
            self._timers[replica], self._due_ms = _Timers(now_ms + replica.every_ms, now_ms), now_ms
            front.enter(replica, now_ms)

    def deadline_ms(self, other_ms: int | None) -> int | None:
        """Return the earlier of ``other_ms`` and the next ``tick``; None if ``other_ms`` is."""
        times = [other_ms, self._due_ms, *(each.deadline_ms for each in self._relays.values())]
        return None if other_ms is None else min(each for each in times if each is not None)

    def tick(self, front: SessionCore | Router, now_ms: int) -> None:
        """Wake the replicas whose interval has elapsed; relay the deltas of disconnected ones."""
        for replica, timers in list(self._timers.items()):
            if replica.is_over:
                del self._timers[replica]
            elif now_ms >= timers.due_ms:
                timers.due_ms = now_ms + replica.every_ms
                if replica.on_interval():
                    front.wake(replica, now_ms)
                if replica.core.state is State.CONNECTED:
                    timers.connected_ms = now_ms
                elif now_ms - timers.connected_ms >= RELAY_AFTER_MS and not timers.is_asking:
                    self._relay(replica, timers, now_ms)
        self._due_ms = min((timers.due_ms for timers in self._timers.values()), default=None)
        for relay in self._relays.values():
            relay.tick(now_ms)

    def take(self) -> list[tuple[SessionCore, Effects]]:
        """Return the I/O effects of the relay sessions, and end those no longer needed."""
        taken = []
        for core, relay in list(self._relays.items()):
            if core.state in (State.CONNECTED, State.CLOSED) or not self._timers:
                self._relays.pop(core).end()
            taken.append((relay, relay.take()._replace(states=[])))
        return taken

    def _relay(self, replica: ReplicaCore, timers: _Timers, now_ms: int) -> None:
        core, data = session_of(replica), replica.data
        if core not in self._relays:
            settings = core.settings._replace(timeout_ms=RELAY_TIMEOUT_MS, is_relay=True)
            self._relays[core] = SessionCore(settings, core.rng, now_ms)
            for credentials in core.traffic.credentials:
                self._relays[core].add_credentials(credentials)
        if self._relays[core].state is not State.CONNECTED:
            return
        repeats, given = now_ms >= timers.repeat_ms, list[Delta]()
        is_known = data.joined and not data.is_forgotten
        room_bytes = core.traffic.request_bytes_max // 4
        known = [delta for delta, _ in data.relayed.values()]
        # The deltas with the most unrelayed updates go first, since not all may fit.
        for each in sorted(data.pending, key=lambda d: d.relayed_revision - d.revision):
            known.append(Delta(data.replica, 0, each.number, each.revision))
            is_due = repeats or each.relayed_revision < each.revision
            if is_known and is_due and sum(len(d.lines) for d in given) < room_bytes:
                each.relayed_revision = each.revision
                given.append(data.encoded(each))
        body = encode_deltas(given) + encode_deltas(known)
        request = replica.read(OpCode.RELAY, data.version, body)
        request.for_task(partial(self._on_answer, replica, timers))
        timers.is_asking = True
        timers.repeat_ms = now_ms + REPEAT_MS if repeats else timers.repeat_ms
        self._relays[core].submit(request, now_ms)

    def _on_answer(self, replica: ReplicaCore, timers: _Timers, answer: object) -> None:
        timers.is_asking, core = False, replica.core
        if isinstance(answer, Answer) and core.state is not State.CONNECTED and not replica.is_over:
            with suppress(RemoteProtocolError):  # the session reports that, once it is back
                replica.learn(answer)
            if core.sibling is not None:
                core.sibling.touch()
