"""The blocking client's engine: the code that runs in the calling threads.

A session must send heartbeats while the program computes, or it loses its locks, so each client has
a thread (``thread_driver.py``). A caller posts its work to that thread, and waits for an
``Outcome``. If no other call is in progress, it may do the I/O itself instead (``lane.py``).

The thread is a daemon: a program can exit without closing its client, and the session then times
out. Threads do not survive ``fork``: a child's calls raise ``UsageError``.

Invariant: every call ends. A caller registers before it checks ``_is_over``, and closing sets that
flag before it fails the registered calls.
"""

from __future__ import annotations

import os
import ssl
import threading
import time
from collections.abc import Callable, Coroutine, Iterable
from contextlib import suppress
from functools import partial
from itertools import count
from typing import TYPE_CHECKING, Any, TypeVar

from quorate.client import feed_host
from quorate.client.core.calls import ParkedCall
from quorate.client.core.contender import ContenderCore
from quorate.client.core.effects import SessionSettings
from quorate.client.core.feed import FeedCore
from quorate.client.core.participant import Participant
from quorate.client.core.parties import PartyCore
from quorate.client.core.requests import Request
from quorate.client.core.session import SessionCore
from quorate.client.core.watching import Inbox, WatchInbox
from quorate.client.driver import FORKED, Driver, Loop
from quorate.client.environment import Environment
from quorate.client.errors import ClientClosed
from quorate.client.pairing import JOB_CONTENDER
from quorate.client.statements import NOTHING, Action
from quorate.client.sync.lane import Lane
from quorate.client.sync.loop_thread import LoopThread, Outcome, Task
from quorate.client.sync.thread_driver import ThreadDriver
from quorate.client.values import State
from quorate.errors import OutcomeUnknown, QuorateError, UsageError
from quorate.late_imports import late_import

if TYPE_CHECKING:
    from quorate.client.core.merging.replica import ReplicaCore
    from quorate.client.core.routing.router import Router

T = TypeVar("T")


class Engine(Environment):
    """Runs a client's sessions for blocking callers. ``Driver`` documents the methods."""

    def __init__(self, settings: SessionSettings, tls: ssl.SSLContext | None = None) -> None:
        self._driver = ThreadDriver(settings, tls)
        self.connect_through = self._driver.connect_through
        self.forget = self._driver.forget
        self.warn_if_open = self._driver.warn_if_open
        self._thread: LoopThread | None = None
        self._pid = 0  # of the process that has opened it
        self._is_over = self._has_replicas = False
        self._end_calls = count()
        self._waiting: set[Outcome[Any]] = set()

    @property
    def core(self) -> SessionCore:
        """The session's state; callers must only read it."""
        return self._driver.core

    @property
    def cores(self) -> list[SessionCore]:
        return self._driver.cores

    @property
    def front(self) -> SessionCore | Router:
        return self._driver.front

    @property
    def router(self) -> Router | None:
        return self._driver.router

    @property
    def is_forked(self) -> bool:
        # uWSGI forks without Python's hooks, and a lane would write to the parent's socket.
        return self._driver.is_forked or self._pid not in (0, os.getpid())

    @property
    def closer(self) -> ContenderCore | None:
        return self._driver.closer

    @property
    def loop(self) -> Loop:
        return self._driver.loop

    def start(self) -> None:
        if self._thread is not None:
            raise UsageError("this client was opened before; make another one")
        self._pid = os.getpid()
        self._thread = LoopThread(self._on_end)
        try:
            self._post(self._driver.begin_on, self._thread)
            self._run(self._driver.open)
        except BaseException:
            self._end_thread()
            raise

    def stop(self) -> None:
        if self._thread is not None and not self.is_forked:
            with suppress(ClientClosed):
                if not self._run(
                    partial(self._driver.stop, threading.get_ident(), JOB_CONTENDER.get())
                ):
                    return
            self._end_thread()

    def call(self, request: Request[T]) -> T:
        outcome: Outcome[T] = Outcome()
        request.future = outcome
        if lane := self._lane(request):
            try:
                if (answer := lane.call(request)) is not None:
                    return answer[0] if answer else self._wait_for_core(outcome)
            except BaseException:
                if not outcome.done():
                    self._post(self._driver.give_up, request)
                raise
        return self._wait(outcome, self._driver.submit, self._driver.give_up, request)

    def call_all(self, requests: Iterable[Request[T]]) -> list[T | QuorateError]:
        return self._run(partial(self._driver.call_all, requests))

    def next(self, inbox: Inbox[T], due_ms: int | None = None) -> T | None:
        is_over = False
        while True:
            is_over |= inbox.is_over  # read first: the loop thread may add a last item meanwhile
            with suppress(IndexError):
                return inbox.items.popleft()
            if is_over:
                return None
            try:
                self._run(partial(self._driver.wait_for_item, inbox, due_ms))
            except ClientClosed:
                is_over = True

    def with_driver(self, work: Callable[[Driver], Coroutine[Any, Any, T]]) -> T:
        return self._run(partial(work, self._driver))

    def wait_for_feed(self, feed: FeedCore, due_ms: int | None, *, for_batch: bool) -> None:
        self._run(partial(feed_host.wait, self._driver, feed, due_ms, for_batch))

    def sleep(self, duration_ms: int) -> None:
        time.sleep(duration_ms / 1000)

    def listen(self) -> Inbox[State]:
        return self._run(partial(_as_coroutine, self._driver.listen))

    def watch(self, inbox: WatchInbox, path: str, due_ms: int | None = None) -> None:
        self._run(partial(self._driver.watch, inbox, path, due_ms))

    def enter(self, participant: Participant, due_ms: int | None) -> bool:
        try:
            lane, holds = self._lane(participant), None
            if lane is not None and isinstance(participant, ContenderCore):
                holds = lane.acquire(participant, due_ms)
            if holds:
                self._note_lock()
            wait = self._driver.enter if holds is None else self._driver.wait_for_grant
            return holds or self._run(partial(wait, participant, due_ms))
        except BaseException:  # Ctrl-C may come just after the grant
            self.abandon(participant)
            raise

    def leave(self, participant: Participant) -> None:
        try:
            lane = self._lane(participant)
            if lane and isinstance(participant, ContenderCore) and lane.release(participant):
                self._note_lock()
                return
            if not self.is_forked:
                with suppress(ClientClosed):
                    self._run(partial(self._driver.leave, participant))
        except BaseException:
            self.abandon(participant)
            raise

    def detach(self, participant: Participant) -> None:
        self._post(self._driver.detach, participant)

    def share(self, replica: ReplicaCore) -> None:
        with late_import():  # loads msgspec
            from quorate.client.sync.exits import flush_at_exit  # noqa: PLC0415

        self._has_replicas = True
        self._run(partial(_as_coroutine, partial(self._driver.share, replica)))
        flush_at_exit(replica, self.with_driver)

    def if_blocking(self, call: Callable[[], T], _advice: str) -> T:
        return call()

    def finish(self, call: ParkedCall, due_ms: int | None) -> None:
        try:
            self._run(partial(self._driver.finish, call, due_ms))
        except ClientClosed:
            raise OutcomeUnknown(f"call {call.parent}: the client was closed meanwhile") from None

    def pass_barrier(self, party: PartyCore, due_ms: int | None) -> None:
        try:
            self._run(partial(self._driver.pass_barrier, party, due_ms))
        except QuorateError:
            raise
        except BaseException as interruption:  # Ctrl-C cannot be put off as a cancellation can
            with suppress(QuorateError):
                error = self._run(partial(self._driver.conclude, party))
                if error is None:
                    interruption.add_note(f"barrier {party.parent}: this party has passed")
                elif isinstance(error, OutcomeUnknown):
                    interruption.add_note(f"barrier {party.parent}: the others may pass")
            raise

    def abandon(self, participant: Participant) -> None:
        self._post(self._driver.abandon, participant)

    def posting(self, work: Callable[[Driver], object]) -> Action:
        """The action wakes nobody: the client's thread finds the work before it does any other."""
        if self._thread is None or self._is_over or self.is_forked:
            return NOTHING
        return partial(self._thread.posts.append, partial(work, self._driver))

    def wake(self, participant: Participant) -> None:
        self._post(self._driver.wake, participant)

    def until(
        self, participant: Participant, is_reached: Callable[[], bool], due_ms: int | None
    ) -> bool:
        with suppress(ClientClosed):
            self._run(partial(self._driver.until, participant, is_reached, due_ms))
        return is_reached()

    def on_lost(self, contender: ContenderCore, call: Callable[[], object]) -> None:
        """When the hold is lost, run ``call`` in a new thread, where it may use the client."""
        start = threading.Thread(target=call, name="quorate-on-lost", daemon=True).start
        try:
            self._run(partial(_as_coroutine, partial(self._driver.on_lost, contender, start)))
        except ClientClosed:
            if contender.lost:
                start()

    def refute(self, contender: ContenderCore, error: QuorateError | None) -> None:
        self._run(partial(self._driver.refute, contender, error))

    # ---- in the caller's thread ----------------------------------------------------------------

    def _lane(self, subject: Request[Any] | Participant) -> Lane | None:
        """The lane for a request or a lock, if the calling thread may do its own I/O now.

        It may not while work is queued for the client's thread: its request would overtake that.
        """
        thread = self._thread
        if thread is None or thread.posts or thread.ident == threading.get_ident():
            return None
        if self._has_replicas and self._driver.interrupted_update():
            return None
        return None if self.is_forked else self._driver.lane or self._driver.lane_for(subject)

    def _note_lock(self) -> None:
        if (router := self._driver.router) is not None:
            router.bypassed_locks += 1  # no thread switch comes between these bytecodes

    def _wait_for_core(self, outcome: Outcome[T]) -> T:
        """Wait for a request that began in this thread and that the client's thread took over.

        The request may have been sent, so if that thread has ended, its outcome is unknown.
        """
        if self.is_forked:
            raise UsageError(FORKED)
        self._waiting.add(outcome)
        try:
            if self._driver.loop.is_closed() and not outcome.done():
                raise OutcomeUnknown("the client's thread has ended during this call")
            return outcome.result()
        finally:
            self._waiting.discard(outcome)

    def _run(self, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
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
        """Post ``begin(argument)`` and wait for ``outcome``; if interrupted, post ``cancel``."""
        if self.is_forked:
            raise UsageError(FORKED)
        if self._has_replicas and (path := self._driver.interrupted_update()):
            raise UsageError(  # the client's thread would wait for that update
                f"a signal handler that has interrupted a call on {path} cannot wait for the "
                "client; let it only set a flag, and use the client after the handler"
            )
        self._waiting.add(outcome)
        try:
            if self._is_over:
                raise ClientClosed("this client is closed")
            if self._thread is None:
                raise UsageError("this client is not open; use `with`, or call its open()")
            if self._thread.ident == threading.get_ident():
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
            self._thread.call_soon_threadsafe(partial(call, argument))

    def _end_thread(self) -> None:
        assert self._thread is not None
        if next(self._end_calls):
            return
        self._is_over = True
        self._thread.release()

    # ---- in the loop's thread ------------------------------------------------------------------

    def _start_task(self, work: Callable[[], Coroutine[Any, Any, T]], outcome: Outcome[T]) -> None:
        assert self._thread is not None
        if not self._is_over:
            Task(self._thread, work(), outcome).step()

    def _cancel_task(self, outcome: Outcome[Any]) -> None:
        assert self._thread is not None
        if outcome in self._thread.tasks:
            self._thread.tasks[outcome].cancel()

    def _on_end(self, thread: LoopThread) -> None:
        """As the client's thread ends, close the sockets and fail the calls that still wait."""
        if thread is self._thread:  # a lazy client may have started two
            self._is_over = True
            self._driver.end()
            for outcome in self._waiting.copy():
                if not outcome.done():
                    outcome.set_exception(ClientClosed("this client is closed"))


async def _as_coroutine(call: Callable[[], T]) -> T:
    return call()
