"""Requests to replicated objects, and the wait for a parked call.

Values stay encoded here; ``objects/wire.py`` describes the bytes. A parked call is a participant,
so a caller that is interrupted cannot leave it behind.

Invariants:
    * WITHDRAWN means that the call has not happened and never will
    * the service forgets an answer only after this client has received it
"""

from collections.abc import Callable, Sequence
from typing import Any, Final

from quorate.client.core import requests
from quorate.client.core.recipes.participant import (
    ADOPTED,
    RETRY_MS,
    TRANSIENT,
    Participant,
    Stage,
    Steps,
    ask,
)
from quorate.client.core.requests import Kind, Request
from quorate.client.errors import Conflict, NoAuth, NoNode, Unsupported
from quorate.client.values import AclEntry
from quorate.errors import CallFailed, OutcomeUnknown, QuorateError
from quorate.objects.wire import (
    ABANDONED,
    DESCRIBE,
    FAILED,
    FORGET,
    INACTIVE,
    PARKED,
    REQUEST_HEAD,
    RESULT,
    WITHDRAW,
    WITHDRAWN,
)
from quorate.protocol.jute import INT
from quorate.protocol.zookeeper import ErrorCode, OpCode

ACTIVATION_MS: Final = 10_000
"""How long a call waits for a class that its node has, but the cluster does not run yet."""

GRANTING: Final = (b"acquire ", b"try_acquire ", b"request ")
"""How the calls of a shipped class begin whose answer is the only way to release what they got."""

_VALUES_OF_ERRORS: Final[dict[int, bytes]] = {ErrorCode.UNIMPLEMENTED: INACTIVE}  # no class at all
_CALL: Final = int(OpCode.CALL)
_ASK: Final = int(OpCode.ASK)
_WRITE: Final = Kind.WRITE


def _body(wire_path: bytes, name: bytes, asked: bytes, token: int, acl: bytes) -> bytes:
    head = REQUEST_HEAD.pack(token, len(name), len(acl))
    return b"".join((INT.pack(len(wire_path)), wire_path, head, name, acl, asked))


def command(
    wire_path: bytes, path: str, name: bytes, asked: bytes, token: int, acl: bytes = b""
) -> Request[bytes]:
    """Build a call of an object's command. ``token`` is unique; ``acl`` is for a new object."""
    part = (_CALL, _body(wire_path, name, asked, token, acl))
    request = Request("call", path, part, requests.raw_body, _WRITE)
    request.values_of_errors = _VALUES_OF_ERRORS
    return request


def query(wire_path: bytes, path: str, name: bytes, asked: bytes) -> Request[bytes]:
    """Build a call of an object's read-only method, which the client's node answers locally."""
    return Request("query", path, (_ASK, _body(wire_path, name, asked, 0, b"")), requests.raw_body)


def lack_of_class(name: bytes, described: bytes, waited_ms: int) -> CallFailed | None:
    """The error for an answer to ``DESCRIBE``; None if the class is active, or may soon be."""
    reason = described[1:].decode(errors="replace")
    if described[:1] == FAILED:
        return CallFailed(f"{name.decode()}: {reason}")
    if described[:1] == RESULT or waited_ms < ACTIVATION_MS:
        return None
    return CallFailed(f"{name.decode()} is not active: {reason or 'it is retired'}")


class Callee:
    """An object and its class, with the requests that help a command that was put off.

    Args:
        wire_path, path: of the object.
        name: of the class.
        acl: for missing parents.
    """

    def __init__(self, wire_path: bytes, path: str, name: bytes, acl: Sequence[AclEntry]) -> None:
        self._wire_path, self._path, self._name, self._acl = wire_path, path, name, acl

    def make_parents(self) -> list[Request[Any]]:
        """Create the object's ancestors. If that fails, so does the command."""
        names = self._wire_path.split(b"/")
        above = [b"/".join(names[:end]) for end in range(2, len(names))]
        creates: list[Request[Any]] = [
            requests.create(requests.create_part(each, b"", self._acl), each, self._path)
            for each in above
        ]
        for create in creates:
            create.for_task(lambda _: None)
        return creates

    def ask_for_class(self, waited_ms: int, fail: Callable[[QuorateError], None]) -> Request[Any]:
        """Ask the node about the class, and call ``fail`` if waiting for it is of no use."""

        def on_answer(answer: bytes | QuorateError) -> None:
            if isinstance(answer, QuorateError):  # such as Moved, which the command gets too
                if isinstance(answer, Unsupported):
                    fail(answer)
            elif error := lack_of_class(self._name, answer, waited_ms):
                fail(error)

        request = query(self._wire_path, self._path, self._name, DESCRIBE)
        request.for_task(on_answer)
        return request


class ParkedCall(Participant):
    """Waits for a command that an object has blocked; withdraws it if the caller leaves.

    Args:
        path: the object's path.
        token: the call's number within the session.
        parked: its PARKED answer; empty to withdraw a call whose answer never came.
        abandons: the service should also end the permit or ticket that the call may have got.

    Attributes:
        answer: the final answer or WITHDRAWN, once ``was_granted``.
        refusal: set if the call was withdrawn because the caller may not read its answer.
    """

    def __init__(
        self, path: str, token: int, parked: bytes, *, root: str = "", abandons: bool = False
    ) -> None:
        super().__init__(path, "", root=root)
        self.answer = b""
        self.refusal: NoAuth | None = None
        self.wants_out = not parked
        self._is_removed = False
        self._token = token
        self._adopter = 0
        self._class = ABANDONED if abandons else b""
        self._name = parked[1:].decode()

    def run(self) -> Steps[None]:
        """Wait for the answer or withdraw the call; then let the service delete the answer."""
        while self.stage is not Stage.OUT:
            try:
                yield from self._take_part()
                self._set_stage(Stage.OUT)
            except TRANSIENT:
                yield self.core.now_ms + RETRY_MS
            except QuorateError as error:
                if self.wants_out or self.answer or isinstance(error, NoNode):
                    self._give_up("its session has ended, or its znode was deleted")
                else:
                    self.refusal = error if isinstance(error, NoAuth) else None
                    self.wants_out = True
        self._unwatch(keep=())

    def _take_part(self) -> Steps[None]:
        while not self.answer and not self.wants_out:
            read = requests.get(*self._at(self._name))
            self._watch(self._name, read)
            (child,) = yield from self._read([read])
            if child is None:
                raise NoNode(self._name)
            if self.core.sibling is not None and child.stat.ephemeral_owner != self.core.session.id:
                self._ask_for_claim(child.stat.ephemeral_owner)
            if child.data[:1] == PARKED:
                yield None
            else:
                self._finish(child.data)
        if not self.answer:
            answer = yield from self._send(WITHDRAW)
            self._is_removed = answer == WITHDRAWN
            self._finish(answer)
        if not self._is_removed:  # also if the service has put WITHDRAWN into the child
            yield from self._send(FORGET)

    def _send(self, asked: bytes) -> Steps[bytes]:
        while True:
            try:
                return (yield from ask(command(*self._at(), self._class, asked, self._token)))
            except Conflict:  # the call has moved here, and is not claimed yet
                self._ask_for_claim(ADOPTED)
                yield self.core.now_ms + RETRY_MS

    def _ask_for_claim(self, owner: int) -> None:
        """Have the router claim the moved call, once per owner, so a failed claim cannot loop."""
        if owner != self._adopter:
            self.scheduler.ask_for_claim()
        self._adopter = owner

    def _finish(self, answer: bytes) -> None:
        self.answer = answer
        self._unwatch(keep=())
        self._set_stage(Stage.HOLDING)

    def wind_down(self, error: QuorateError) -> None:
        """The client is closing: withdraw the call; if unanswered, its outcome is unknown."""
        self.end(error)
        self.wants_out = True

    def end(self, error: QuorateError) -> None:
        """Stop because the client is closed; an unanswered call fails with ``OutcomeUnknown``."""
        self._give_up(str(error))

    def _give_up(self, reason: str) -> None:
        if not self.answer:
            self.error = OutcomeUnknown(
                f"call {self.parent}: it was waiting, and may or may not have happened; {reason}"
            )
        self._set_stage(Stage.OUT)
