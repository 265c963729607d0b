"""The blocking client's engine: the asyncio engine on an event loop in a background thread.

A session must send heartbeats while the program computes, or it loses its locks; blocking sockets
in the caller's thread could not do that. The cost is two thread switches per request.

The thread is a daemon: a program can exit without closing its client, and the session then times
out. Threads do not survive ``fork``: a child's calls raise ``UsageError``.

Invariant: every call ends. A caller registers before it checks ``_is_over``, and closing sets that
flag before it fails the registered calls.
"""

from __future__ import annotations

import asyncio
import ssl
import threading
import time
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from functools import partial
from itertools import count
from typing import Any, TypeVar

from quorate.client.core.calls import ParkedCall
from quorate.client.core.contender import ContenderCore
from quorate.client.core.effects import SessionSettings
from quorate.client.core.groups import PartyCore
from quorate.client.core.participant import Participant
from quorate.client.core.requests import Request
from quorate.client.core.session import SessionCore
from quorate.client.core.watching import Inbox, WatchInbox
from quorate.client.engine import FORKED
from quorate.client.engine import Engine as AsyncEngine
from quorate.client.errors import ClientClosed
from quorate.client.sync.loop_thread import LoopThread, Outcome, loop_thread
from quorate.client.values import State
from quorate.errors import OutcomeUnknown, QuorateError, UsageError

T = TypeVar("T")


class Engine:
    """A blocking wrapper around ``quorate.client.engine.Engine``, which documents the methods."""

    def __init__(self, settings: SessionSettings, tls: ssl.SSLContext | None = None) -> None:
        self._engine = AsyncEngine(settings, tls)
        self._engine.has_own_thread = True
        self.connect_through = self._engine.connect_through
        self.forget = self._engine.forget
        self.warn_if_open = self._engine.warn_if_open
        self._thread: LoopThread | None = None
        self._is_over = False
        self._closers = count()
        self._waiting: set[Outcome[Any]] = set()
        self._tasks: dict[Outcome[Any], asyncio.Future[Any]] = {}  # used by the loop's thread only

    @property
    def core(self) -> SessionCore:
        """The session's state; callers must only read it."""
        return self._engine.core

    @property
    def is_forked(self) -> bool:
        return self._engine.is_forked

    @property
    def closer(self) -> ContenderCore | None:
        return self._engine.closer

    def start(self) -> None:
        if self._thread is not None:
            raise UsageError("this client was opened before; make another one")
        self._thread = loop_thread()
        try:
            self._run(self._engine.start)
        except BaseException:
            self._end_thread()
            raise

    def stop(self) -> None:
        if self._thread is not None and not self.is_forked:
            with suppress(ClientClosed):
                if not self._run(partial(self._engine.stop, threading.get_ident())):
                    return
            self._end_thread()

    def call(self, request: Request[T]) -> T:
        outcome: Outcome[T] = Outcome()
        request.future = outcome
        return self._wait(outcome, self._engine.submit, self._engine.give_up, request)

    def call_all(self, requests: Iterable[Request[T]]) -> list[T | QuorateError]:
        return self._run(partial(self._engine.call_all, requests))

    def next(self, inbox: Inbox[T], due_ms: int | None = None) -> T | None:
        is_over = False
        while True:
            is_over |= inbox.is_over  # read first: the loop thread may add a last item meanwhile
            with suppress(IndexError):
                return inbox.items.popleft()
            if is_over:
                return None
            try:
                self._run(partial(self._engine.filled, inbox, due_ms))
            except ClientClosed:
                is_over = True

    def sleep(self, duration_ms: int) -> None:
        time.sleep(duration_ms / 1000)

    def listen(self) -> Inbox[State]:
        return self._run(partial(_called, self._engine.listen))

    def watch(self, inbox: WatchInbox, path: str, due_ms: int | None = None) -> None:
        self._run(partial(self._engine.watch, inbox, path, due_ms))

    def enter(self, participant: Participant, due_ms: int | None) -> bool:
        try:
            return self._run(partial(self._engine.enter, participant, due_ms))
        except BaseException:  # Ctrl-C may come just after the grant
            self.abandon(participant)
            raise

    def leave(self, participant: Participant) -> None:
        self.abandon(participant)  # first, because the wait may be interrupted
        if not self.is_forked:
            with suppress(ClientClosed):
                self._run(partial(self._engine.leave, participant))

    def detach(self, participant: Participant) -> None:
        self._post(self._engine.detach, participant)

    def finish(self, call: ParkedCall, due_ms: int | None) -> None:
        try:
            self._run(partial(self._engine.finish, call, due_ms))
        except ClientClosed:
            raise OutcomeUnknown(f"call {call.parent}: the client was closed meanwhile") from None

    def meet(self, party: PartyCore, due_ms: int | None) -> None:
        try:
            self._run(partial(self._engine.meet, party, due_ms))
        except QuorateError:
            raise
        except BaseException as interruption:  # Ctrl-C cannot be put off as a cancellation can
            with suppress(QuorateError):
                error = self._run(partial(self._engine.conclude, party))
                if error is None:
                    interruption.add_note(f"barrier {party.parent}: this party has passed")
                elif isinstance(error, OutcomeUnknown):
                    interruption.add_note(f"barrier {party.parent}: the others may pass")
            raise

    def abandon(self, participant: Participant) -> None:
        self._post(self._engine.abandon, participant)

    def wake(self, participant: Participant) -> None:
        self._post(self._engine.wake, participant)

    def until(
        self, participant: Participant, is_reached: Callable[[], bool], due_ms: int | None
    ) -> bool:
        with suppress(ClientClosed):
            self._run(partial(self._engine.until, participant, is_reached, due_ms))
        return is_reached()

    def on_lost(self, contender: ContenderCore, call: Callable[[], object]) -> None:
        """Call this in a thread of its own, where it may block and use the client."""
        start = threading.Thread(target=call, name="quorate-on-lost", daemon=True).start
        try:
            self._run(partial(_called, partial(self._engine.on_lost, contender, start)))
        except ClientClosed:
            if contender.lost:
                start()

    def refute(self, contender: ContenderCore, error: QuorateError | None) -> None:
        self._run(partial(self._engine.refute, contender, error))

    # ---- in the caller's thread ----------------------------------------------------------------

    def _run(self, work: Callable[[], Awaitable[T]]) -> T:
        """Run a coroutine function on the loop and wait for its result."""
        outcome: Outcome[T] = Outcome()
        return self._wait(outcome, partial(self._start_task, work), self._cancel_task, outcome)

    def _wait(
        self,
        outcome: Outcome[T],
        begin: Callable[[Any], None],
        cancel: Callable[[Any], None],
        argument: object,
    ) -> T:
        if self.is_forked:
            raise UsageError(FORKED)
        self._waiting.add(outcome)
        try:
            if self._is_over:
                raise ClientClosed("this client is closed")
            if self._thread is None:
                raise UsageError("this client is not open; use `with`, or call its open()")
            if self._thread.is_current:
                raise UsageError("the client's own thread cannot wait for it; use another thread")
            self._post(begin, argument)
            return outcome.result()
        except BaseException:
            if not outcome.done():
                self._post(cancel, argument)
            raise
        finally:
            self._waiting.discard(outcome)

    def _post(self, call: Callable[[Any], None], argument: object) -> None:
        if self._thread is not None and not self.is_forked:
            with suppress(RuntimeError):  # the loop is closed, and has failed the registered calls
                self._thread.loop.call_soon_threadsafe(call, argument)

    def _end_thread(self) -> None:
        assert self._thread is not None
        if next(self._closers):
            return
        self._is_over = True
        drained: Outcome[None] = Outcome()
        self._post(partial(self._start_task, self._drain, is_last=True), drained)
        drained.result()
        self._thread.release()

    # ---- in the loop's thread ------------------------------------------------------------------

    def _start_task(
        self, work: Callable[[], Awaitable[T]], outcome: Outcome[T], *, is_last: bool = False
    ) -> None:
        if is_last or not self._is_over:
            task = self._tasks[outcome] = asyncio.ensure_future(work())
            task.add_done_callback(partial(self._end_task, outcome))

    def _cancel_task(self, outcome: Outcome[Any]) -> None:
        if outcome in self._tasks:
            self._tasks[outcome].cancel()

    def _end_task(self, outcome: Outcome[T], task: asyncio.Future[T]) -> None:
        del self._tasks[outcome]
        error = ClientClosed("this client is closed") if task.cancelled() else task.exception()
        if outcome.done():
            return
        if error is None:
            outcome.set_result(task.result())
        else:
            outcome.set_exception(error)

    async def _drain(self) -> None:
        """Let the calls of other threads finish, and fail those that came too late."""
        if tasks := {*self._tasks.values()} - {asyncio.current_task()}:
            _, late = await asyncio.wait(tasks, timeout=1)
            for task in late:
                task.cancel()
        await asyncio.sleep(0)  # transports close in the next iteration
        for outcome in self._waiting.copy():
            if not outcome.done():
                outcome.set_exception(ClientClosed("this client is closed"))


async def _called(call: Callable[[], T]) -> T:
    return call()
