# Written by tools/sync_twin.py from client/recipes/objects.py: change that one.
"""Handles of replicated objects (docs/objects.md)."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import wraps
from typing import TYPE_CHECKING, Any, Concatenate, Final, Generic, ParamSpec, TypeVar, cast

from quorate.client.address import encode_path
from quorate.client.core import calls, requests
from quorate.client.errors import NoNode, TimedOutBefore, Unsupported, shown_path
from quorate.client.sync.engine import Engine
from quorate.client.values import OPEN_ACL, AclEntry
from quorate.errors import CallFailed, DidNotHappen, OutcomeUnknown, QuorateError, UsageError
from quorate.objects.wire import (
    DESCRIBE,
    FAILED,
    INACTIVE,
    LATER,
    PARKED,
    RESULT,
    UNSURE,
    WITHDRAWN,
)

if TYPE_CHECKING:
    from quorate.client.sync.client import Client
    from quorate.objects.interface import Method

P = ParamSpec("P")
R = TypeVar("R")
T = TypeVar("T")

ACTIVATION_MS: Final = 10_000
"""How long a call waits for a class that its node has, but the cluster does not run yet."""

_POLL_MS: Final = 25
_PAUSE_MIN_MS: Final = 25
_PAUSE_MAX_MS: Final = 1_000


class ObjectLink:
    """Sends encoded calls to one object and returns their final answers."""

    def __init__(
        self,
        client: Client,
        engine: Engine,
        path: str,
        root: str,
        *,
        reads: str = "linearizable",
        acl: Sequence[AclEntry] = OPEN_ACL,
        timeout_ms: float | None = None,
    ) -> None:
        if reads not in ("linearizable", "local"):
            raise UsageError(f'reads is "linearizable" or "local", not {reads!r}')
        engine.due(timeout_ms)  # refuses a wrong value now
        self.path = path
        self._client, self._engine, self._root = client, engine, root
        self._wire_path = encode_path(path, root)
        self._is_local, self._timeout_ms = reads == "local", timeout_ms
        self._acl = acl
        self._wire_acl = b"" if acl is OPEN_ACL else requests.encode_acl(acl)
        self._answer_bytes = 0  # a decaying maximum, for flow control

    def command(self, name: bytes, asked: bytes) -> bytes:
        """Send the encoded command ``asked`` to the class ``name``; wait for its final answer."""
        engine, due_ms, pause_ms = self._engine, self._begin(), _PAUSE_MIN_MS
        while True:
            token = next(engine.core.call_tokens)
            request = calls.command(self._wire_path, self.path, name, asked, token, self._wire_acl)
            request.due_ms = due_ms
            request.answer_bytes += self._answer_bytes
            try:
                answer = engine.call(request)
            except NoNode:
                parent = self.path.rpartition("/")[0] or "/"
                if self.path == "/":
                    raise
                self._client.ensure(parent, acl=self._acl, timeout_ms=self._engine.left(due_ms))
                continue
            except (DidNotHappen, UsageError):
                raise
            except BaseException:  # withdraw it: if it is parked, it could still run later
                if request.sendings or not request.is_settled:
                    engine.detach(calls.ParkedCall(self.path, token, b"", root=self._root))
                raise
            size, decayed = len(answer), self._answer_bytes * 63 // 64
            self._answer_bytes = size if size > decayed else decayed  # noqa: FURB136 - no call
            tag = answer[:1]
            if tag == RESULT:
                return answer
            if tag == PARKED:
                answer = self._wait_while_parked(token, answer, due_ms)
                tag = answer[:1]
            if tag == INACTIVE:
                pause_ms = self._wait_to_retry(name, answer, pause_ms, due_ms)
            elif tag == UNSURE:
                engine.detach(calls.ParkedCall(self.path, token, b"", root=self._root))
                raise OutcomeUnknown(
                    f"call {shown_path(self.path)}: the node's copy is under repair"
                )
            elif tag not in (calls.ANSWERS_FULL, WITHDRAWN):
                return answer

    def _wait_while_parked(self, token: int, answer: bytes, due_ms: int | None) -> bytes:
        """Wait for the answer to a command that blocks on the nodes; WITHDRAWN: send it again."""
        parked = calls.ParkedCall(self.path, token, answer, root=self._root)
        self._engine.finish(parked, due_ms)
        if parked.refusal is not None and parked.answer[:1] in (WITHDRAWN, FAILED):
            raise parked.refusal
        if parked.answer == WITHDRAWN and self._engine.left(due_ms) == 0:
            raise TimedOutBefore(f"call {shown_path(self.path)}: still waiting after timeout_ms")
        return parked.answer

    def query(self, name: bytes, asked: bytes) -> bytes:
        """Send the encoded query ``asked`` to the class ``name``; return the encoded answer."""
        due_ms, pause_ms = self._begin(), _PAUSE_MIN_MS
        while (answer := self._ask(name, asked, due_ms))[:1] == INACTIVE:
            pause_ms = self._wait_to_retry(name, answer, pause_ms, due_ms)
        return answer

    def _ask(self, name: bytes, asked: bytes, due_ms: int | None) -> bytes:
        request = calls.query(self._wire_path, self.path, name, asked)
        request.due_ms = due_ms
        if self._is_local:
            return self._engine.call(request)
        both: list[requests.Request[Any]] = [requests.sync(self._wire_path, self.path), request]
        both[0].due_ms = due_ms
        answers = self._engine.call_all(both)
        for answer in answers:
            if isinstance(answer, QuorateError):
                raise answer
        return cast("bytes", answers[1])

    def _wait_to_retry(self, name: bytes, answer: bytes, pause_ms: int, due_ms: int | None) -> int:
        """Back off after a throttled call, or wait for an inactive class; return the next pause."""
        if not answer.startswith(LATER):
            self._wait_for_class(name, due_ms)
            return pause_ms
        next_ms = min(2 * pause_ms, _PAUSE_MAX_MS)
        drawn_ms = self._engine.random.randint(next_ms // 2, next_ms)
        left_ms = self._engine.left(due_ms)
        self._engine.sleep(drawn_ms if left_ms is None else min(drawn_ms, left_ms))
        if left_ms is not None and (drawn_ms >= left_ms or self._engine.left(due_ms) == 0):
            reason = answer[len(LATER) :].decode(errors="replace")
            raise TimedOutBefore(
                f"call {shown_path(self.path)}: not run within timeout_ms: {reason}"
            )
        return next_ms

    def _wait_for_class(self, name: bytes, due_ms: int | None) -> None:
        until_ms = self._engine.now_ms() + ACTIVATION_MS
        while (answer := self._ask(name, DESCRIBE, due_ms))[:1] != RESULT:
            reason = answer[1:].decode(errors="replace")
            if answer[:1] == FAILED:
                raise CallFailed(f"{name.decode()}: {reason}")
            if self._engine.now_ms() >= until_ms:
                raise CallFailed(f"{name.decode()} is not active: {reason or 'it is retired'}")
            self._engine.sleep(_POLL_MS)

    def _begin(self) -> int | None:
        """Check that the service supports objects; return the deadline for a new call."""
        if self._engine.core.is_foreign:  # ZooKeeper would close the connection
            raise Unsupported(
                f"call {shown_path(self.path)}: this service has no replicated objects", self.path
            )
        return None if self._timeout_ms is None else self._engine.due(self._timeout_ms)


class Handle(Generic[T]):
    """A proxy with the commands and queries of a replicated object. Made by ``Client.object``."""

    def __init__(self, link: ObjectLink, cls: type[T]) -> None:
        from quorate.objects.interface import interface_of  # noqa: PLC0415 - loads msgspec

        self.__link, self.__interface = link, interface_of(cls)
        for name, method in self.__interface.methods.items():
            setattr(self, name, _stub(link, self.__interface.name.encode(), method))

    def __repr__(self) -> str:
        return f"<{self.__interface.name} at {self.__link.path}>"

    def call(
        self, method: Callable[Concatenate[T, P], R], /, *args: P.args, **kwargs: P.kwargs
    ) -> R:
        """Call a method, with static type checking: ``handle.call(Stock.take, "apple")``."""
        name = self.__interface.method_for(method).name
        return cast("R", getattr(self, name)(*args, **kwargs))

    if not TYPE_CHECKING:  # type checkers would accept every name

        def __getattr__(self, name):
            raise AttributeError(
                f"{name} is not a command or query; the fields of a replicated object are on the "
                "nodes, so read them with a query"
            )

        def __setattr__(self, name, value):
            if not callable(value) and not name.startswith("_"):
                raise AttributeError(f"only a command can change {name} of a replicated object")
            super().__setattr__(name, value)


def _stub(link: ObjectLink, name: bytes, method: Method) -> Callable[..., Any]:
    send = link.query if method.is_query else link.command

    @wraps(method.function.__get__(link))  # bound, so that the signature has no ``self``
    def stub(*args: Any, **kwargs: Any) -> Any:
        answer = send(name, asked := method.encode(args, kwargs))
        if answer[:1] == FAILED and (asked := method.plain_fallback(asked, answer, args, kwargs)):
            answer = send(name, asked)
        return method.read(answer)

    return stub
