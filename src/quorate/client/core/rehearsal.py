"""Runs a contender's first attempt in a calling thread, through a ``Shortcut``.

A signal handler may interrupt that thread anywhere, so it must change nothing that is shared. It
runs the ordinary steps of ``ContenderCore`` on a private copy, the *understudy*. If the understudy
gets the lock, the contender takes over its attributes in one step. If it wants any further request,
it is dropped: the core starts the contender itself, and is given the same replies.

Nothing here decides who holds.

Invariants:
    * a hold passes to the core (``ContenderCore.resume``) long before its lease needs renewal
    * any event but its grant, or that of its own release, ends the shortcut, so none is missed
"""

from typing import Any, Final, cast

from quorate.client.core.recipes.contender import Changes, ContenderCore
from quorate.client.core.recipes.participant import Participant
from quorate.client.core.requests import Request
from quorate.client.core.shortcut import Position, Shortcut
from quorate.protocol.jute import INT, encode_buffer
from quorate.protocol.lock_grants import GRANTED, VERDICT_EVENT, Ruling
from quorate.protocol.zookeeper import EVENT_STATE, EventType, Xid, encode_request

_DELETED: Final = int(EventType.DELETED)
_GRANT_EVENT: Final = VERDICT_EVENT + GRANTED
_EVENT_XID: Final = int(Xid.EVENT)
_EVENT_BYTES: Final = INT.size + EVENT_STATE.size


class _Backstage:
    """As much of a ``Scheduler`` and its watches as an understudy needs: nobody hears of it."""

    @property
    def one_shots(self) -> _Backstage:
        return self

    def add(self, _wire_path: bytes, _watcher: Participant, _name: str) -> None:
        pass

    def report(self, _participant: Participant) -> None:
        pass

    def wake(self, _participant: Participant) -> None:
        pass


def may_rehearse(shortcut: Shortcut, contender: ContenderCore, now_ms: int) -> bool:
    """Whether one round trip can get this lock, with most of the core's lease still ahead."""
    lease = shortcut.core.lease
    is_plain = type(contender) is ContenderCore and contender.asks_node and not contender.delay_ms
    return shortcut.has_locks and is_plain and now_ms - lease.proved_ms < lease.span_ms // 4


class Rehearsal:
    """The create of a contender's znode, its question to the node, and the wait for the grant.

    Attributes:
        data: the bytes to send; empty if the core must send them.
    """

    def __init__(
        self, shortcut: Shortcut, at: Position, contender: ContenderCore, now_ms: int
    ) -> None:
        self._shortcut, self._at, self._contender, self._sent_ms = shortcut, at, contender, now_ms
        self._read_bytes = 0
        core = shortcut.core
        contender.attach(core, core.participants)
        self._understudy = contender.understudy()
        self._understudy.attach(core.copy_at(now_ms), cast("Any", _Backstage()))
        self._steps = self._understudy.first_attempt()
        self._asked = cast("list[Request[Any]]", next(self._steps))
        create, question = self._asked
        create.sent_ms = now_ms
        self.data = shortcut.encode_write(at, create)
        if self.data:
            self.data += encode_request(at.xid + 2, question.opcode, question.body)

    def advance(self, data: bytes, now_ms: int) -> bool:
        """Go on with all bytes so far, which include both replies; True if it waits for more."""
        understudy = self._understudy
        understudy.core.now_ms = now_ms
        if not self._read_bytes:
            answers = self._decode(data, now_ms)
            if answers is None:
                return False
            understudy.on_ruling(answers[1])
            if not self._sleeps_after(answers):
                return False
        if len(data) == self._read_bytes:
            return True
        path = understudy.wire_path
        if size := _size_of_event(data[self._read_bytes :], _GRANT_EVENT, path):
            self._read_bytes += size
            understudy.on_ruling(Ruling(GRANTED, understudy.path.rpartition("/")[2]))
            self._sleeps_after(None)
        return False

    def _decode(self, data: bytes, now_ms: int) -> list[Any] | None:
        """The values of both requests; None unless both have plainly succeeded."""
        answers: list[Any] = []
        for request in self._asked:
            start = self._read_bytes
            self._read_bytes += 4 + int.from_bytes(data[start : start + 4])
            frame = data[start : self._read_bytes]
            answer = self._shortcut.decode(self._at, request, frame, self._sent_ms, now_ms)
            if answer is None or answer[2] is not None:
                return None
            self._at = answer[0]
            answers.append(answer[1])
        return answers

    def _sleeps_after(self, answers: Any) -> bool:
        try:
            return self._steps.send(answers) is None
        except StopIteration:
            return False

    def finish(self, data: bytes) -> tuple[Position, Changes] | None:
        """If the understudy holds: the next position, and the contender's new attributes."""
        self._steps.close()  # a finalizer would swallow the exception of a signal handler
        understudy, after, core = self._understudy, self._at, self._shortcut.core
        is_all = len(data) == self._read_bytes and understudy.core.now_ms < after.until_ms
        if not (understudy.was_granted and is_all):
            return None
        understudy.attach(core, core.participants)
        after.holds = (*after.holds, self._contender)
        after.until_ms = min(after.until_ms, self._sent_ms + core.lease.span_ms // 16)
        return after, vars(understudy)


def after_release(
    shortcut: Shortcut,
    at: Position,
    contender: ContenderCore,
    delete: Request[None],
    data: bytes,
    now_ms: int,
) -> Position | None:
    """The next position, if ``data`` is the event of the holder's watch and the delete's reply."""
    size = _size_of_event(data, _DELETED, contender.wire_path)
    answer = shortcut.decode(at, delete, data[size:], delete.sent_ms, now_ms) if size else None
    if answer is None or answer[2] is not None:
        return None
    after = answer[0]
    after.holds = tuple([each for each in after.holds if each is not contender])
    if not after.holds:
        after.until_ms = shortcut.start.until_ms
    return after


def _size_of_event(data: bytes, event_type: int, wire_path: bytes) -> int:
    """The size of the frame with which ``data`` begins if that is this event; otherwise 0."""
    path = encode_buffer(wire_path)
    size = _EVENT_BYTES + len(path)
    if data[_EVENT_BYTES:size] != path or int.from_bytes(data[:4]) != size - 4:
        return 0
    xid, _, _, found_type, _ = EVENT_STATE.unpack_from(data, 4)
    return size if xid == _EVENT_XID and found_type == event_type else 0
