"""Matches each ``__exit__`` of a shared lock object with its ``__enter__``.

Many callers can be inside ``with semaphore:`` at once. Each such *block* has its own hold, but
Python passes nothing from ``__enter__`` to ``__exit__``. This module uses the call stack: both run
below the frame that has the ``with`` statement, or below methods of one ``ExitStack``.

For example, a pool may run the two halves of ``with semaphore: yield`` in any of its threads:

    1. Thread 1 starts generator A, which enters. Hold A is recorded under A's frame.
    2. Thread 1 starts generator B, which enters. A's frame is not on the stack, so this is not
       refused as nesting. Hold B is recorded under B's frame.
    3. Thread 2 resumes B, which exits. B's frame is on the stack, so hold B is released.

``statements.py`` reports a statement that has ended without its exit; its block is then forgotten.

This relies on details of CPython:
    * A generator keeps one frame object, whichever thread resumes it.
    * Frames of ``contextlib`` and of thread pools can be recognised by their module's name.
    * Signal handlers run at calls and backward jumps, not between plain assignments (``exit``).

Rejected alternatives:
    * Matching by thread or task alone would refuse step 2, and find no block in step 3.
    * A context variable alone fails because each half may run in another context.
    * Releasing the oldest or the newest hold can release that of a block which still runs.

Invariant: a block's hold is never released while the block may still run. An exit that matches no
block is only counted; the remaining blocks end together when there are as many such exits as
blocks.
"""

import asyncio
import inspect
import os
import sys
import threading
from collections.abc import Iterator
from contextlib import AsyncExitStack, ExitStack, suppress
from contextvars import ContextVar
from functools import partial
from operator import attrgetter
from types import FrameType
from typing import Any, Final, NamedTuple

from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.hooks.statements import Statement
from quorate.errors import UsageError

JOB_CONTENDER: Final[ContextVar[ContenderCore | None]] = ContextVar("quorate_run", default=None)
"""While a job's function runs: the contender that holds the job's lock. Otherwise None."""

_GENERATOR: Final = inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR
_OWN_MODULES: Final = (__name__, "recipes.blocks", "hooks.statements")
_IS_OPEN: Final = attrgetter("function")
_POOLS: Final = ("concurrent.futures.thread", "multiprocessing.pool")
_STEPPERS: Final = ("anyio._backends._asyncio", "starlette.concurrency")
"""Their threads run each call in a copy of the context, and then drop it with the guard."""
_UNGUARDED: Final = (
    "FastAPI's thread pool cannot enter a lock's block, directly or in a plain generator: if the "
    "block outlasts that step, its writes have no guard. Put the whole block into a function "
    "without `yield`, or use `async with` and the client of quorate.connect in an `async def` "
    "dependency"
)
_ENTERED: Final[ContextVar[tuple[_Block[Any], ...]]] = ContextVar("quorate_blocks", default=())
_MUTEX: Final = [threading.RLock()]  # reentrant for signal handlers, and replaced in a forked child

if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=lambda: _MUTEX.__setitem__(0, threading.RLock()))


class _Block[T]:
    """One execution of a ``with`` statement that was entered and has not exited yet.

    Attributes:
        keys: objects that identify the block: its task, ``ExitStack`` and generator frames.
        function: the frame of the nearest ordinary function. Several blocks may share it, as with a
            pool's main loop, so it matches only in the same thread or task and the same context.
        stays_in_thread: the block began outside any task, generator or thread pool, so an exit in
            the same thread matches it if no frame does.
    """

    def __init__(self, value: T, caller: object) -> None:
        self.value, self.caller, self.pid = value, caller, os.getpid()
        self.keys: list[object] = [caller] if asyncio.isfuture(caller) else []
        self.function: FrameType | None = None
        is_movable = bool(self.keys)
        for each in _stack():
            if each.f_code.co_flags & _GENERATOR:
                self.keys.append(each)
                is_movable = True
            elif not _is_wrapper(each):
                if _is_stepper(each):
                    raise UsageError(_UNGUARDED)
                self.function = each
                is_movable = is_movable or _runs_in_a_pool(each)
                break
            elif stack := _exit_stack(each):
                self.keys.append(stack)
        self.stays_in_thread = not is_movable


class Exit[T](NamedTuple):
    """The result of matching one ``__exit__`` call with the open blocks.

    Attributes:
        possible: the value of the matching block; without a match, those of all open blocks.
        ended: the values of the blocks that end now, whose holds the caller must release.
        blocks: the blocks that end now.
    """

    possible: list[T]
    ended: list[T]
    blocks: list[_Block[T]]


class Pairing[T]:
    """The open ``with`` blocks of one context manager, each with a value such as its hold.

    Thread-safe. In every method, ``caller`` identifies the current task or thread.
    """

    def __init__(self) -> None:
        self._open: dict[_Block[T], None] = {}
        self._by_key: dict[object, _Block[T]] = {}
        self._unmatched = 0
        self._over: list[_Block[T]] = []  # their statements have ended without an exit

    def is_inside(self, caller: object) -> bool:
        """Whether the caller is inside an open block that it has entered in this process."""
        block = self._find(caller)
        return block is not None and block.caller == caller and block.pid == os.getpid()

    def enter(self, value: T, caller: object, statement: Statement | None = None) -> None:
        """Record that the caller enters a block. The block's ``exit`` will return ``value``.

        Raises:
            UsageError: the block's context would end before the block does.
        """
        block = _Block(value, caller)
        if statement is not None:
            statement.also_on_end(partial(self._over.append, block))
        try:
            with _MUTEX[0]:
                self._open[block] = None
                self._by_key.update(dict.fromkeys(block.keys, block))
            _ENTERED.set((*filter(_IS_OPEN, _ENTERED.get()), block))
        except BaseException:  # from a signal handler
            with _MUTEX[0]:
                self._forget(block)
            raise

    def exit(self, caller: object, decided: list[Exit[T]]) -> Exit[T]:
        """Record that the caller leaves its block, and return which blocks end as a result.

        Pass an empty list as ``decided``; the result is stored there. If a signal handler raises
        during this call, repeat the call with the same list, so that the exit counts only once.
        """
        with _MUTEX[0]:
            while not decided:
                before = self._unmatched
                unmatched, decision = self._decide(self._find(caller))
                if self._unmatched == before:  # else a handler has ended a block meanwhile
                    self._unmatched = unmatched  # no handler can run between these three lines
                    decided.append(decision)
            for block in decided[0].blocks:
                self._forget(block)
        return decided[0]

    def _decide(self, block: _Block[T] | None) -> tuple[int, Exit[T]]:
        """Compute an exit from ``block`` (None: no match), and the new count of unmatched exits."""
        unmatched = self._unmatched
        if block is not None and not unmatched:
            return 0, Exit([block.value], [block.value], [block])
        ended = possible = [block] if block else []
        pid = os.getpid()  # blocks that a fork has copied may never exit in the child
        others = [each for each in self._open if each.pid == pid and each is not block]
        possible = possible or others
        unmatched += block is None
        if unmatched >= len(others):
            ended, unmatched = ended + others, 0
        values = [each.value for each in possible], [each.value for each in ended]
        return unmatched, Exit(*values, ended)

    def _find(self, caller: object) -> _Block[T] | None:
        """The open block that the caller is in, matched by stack frame, task or thread."""
        if self._over:
            self._forget_those_over()
        if not self._open:
            return None
        own = [it for it in filter(self._open.__contains__, _ENTERED.get()) if it.caller == caller]
        entered = {each.function: each for each in own}
        for each in _stack():
            if block := self._by_key.get(_exit_stack(each) or each) or entered.get(each):
                return block
        bound = (each for each in reversed(own) if each.stays_in_thread)
        return self._by_key.get(caller) or next(bound, None)

    def _forget_those_over(self) -> None:
        with _MUTEX[0]:
            for block in self._over.copy():
                self._forget(block)
                with suppress(ValueError):  # a signal handler has done it
                    self._over.remove(block)

    def _forget(self, block: _Block[T]) -> None:
        self._open.pop(block, None)
        for key in block.keys:
            if self._by_key.get(key) is block:
                del self._by_key[key]
        # Contexts may keep the block for long; they must not keep the program's variables.
        vars(block).pop("value", None)
        block.keys, block.function, block.caller = [], None, None


def _stack() -> Iterator[FrameType]:
    """The frames of the call stack, innermost first, except those of ``_OWN_MODULES``."""
    frame: FrameType | None = sys._getframe(3)  # noqa: SLF001 - the first three are ours
    while frame is not None:
        if not str(frame.f_globals.get("__name__")).endswith(_OWN_MODULES):
            yield frame
        frame = frame.f_back


def _exit_stack(frame: FrameType) -> object:
    """The ``ExitStack`` or ``AsyncExitStack`` whose method runs in ``frame``, or None."""
    owner = frame.f_locals.get("self") if frame.f_globals.get("__name__") == "contextlib" else None
    return owner if isinstance(owner, (ExitStack, AsyncExitStack)) else None


def _runs_in_a_pool(frame: FrameType | None) -> bool:
    while frame is not None:
        if frame.f_globals.get("__name__") in _POOLS:
            return True
        frame = frame.f_back
    return False


def _is_stepper(frame: FrameType) -> bool:
    is_in_a_task = frame.f_code.co_flags & inspect.CO_COROUTINE  # as in anyio's runner of tests
    return frame.f_globals.get("__name__") in _STEPPERS and not is_in_a_task


def _is_wrapper(frame: FrameType) -> bool:
    """Whether ``frame`` is of ``contextlib`` or an ``__enter__``, and so enters for its caller."""
    name = frame.f_code.co_name
    if frame.f_globals.get("__name__") == "contextlib":
        return name != "inner"  # a decorator, which has a whole ``with`` statement
    return name in ("__enter__", "__aenter__")
