"""Finds the ``__enter__`` to which an ``__exit__`` belongs, when many callers share one lock.

Python passes nothing from one to the other, and the thread does not tell: a web framework runs the
halves of a dependency in whichever threads of its pool are free. The stack does. Both halves run in
the frame of the generator, or else of the function, that contains the ``with`` statement,
or in methods of one ``ExitStack``.

Invariant: a block is never given up while it may still run. An exit that matches no block is only
counted, and the remaining blocks end together when there are as many such exits as blocks.
"""

from __future__ import annotations

import asyncio
import inspect
import os
import sys
import threading
from collections.abc import Iterator
from contextlib import AsyncExitStack, ExitStack
from contextvars import ContextVar
from types import FrameType
from typing import Any, Final, Generic, NamedTuple, TypeVar

from quorate.client.core.contender import ContenderCore

T = TypeVar("T")

JOB_CONTENDER: Final[ContextVar[ContenderCore | None]] = ContextVar("quorate_run", default=None)
"""In the run of a job, which is a block without ``with``: the contender that holds for it."""

_GENERATOR: Final = inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR
_OWN_MODULES: Final = (__name__, "recipes.blocks")
_POOLS: Final = ("concurrent.futures.thread", "multiprocessing.pool")
_ENTERED: Final[ContextVar[tuple[_Block[Any], ...]]] = ContextVar("quorate_blocks", default=())
_MUTEX: Final = [threading.RLock()]  # reentrant for signal handlers, and replaced in a forked child

if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=lambda: _MUTEX.__setitem__(0, threading.RLock()))


class _Block(Generic[T]):
    """One open block.

    Attributes:
        keys: its task, its ``ExitStack`` and the frames of the generators around it.
        function: the frame of the function that entered it. A pool's main loop is one too, so it
            counts only together with the caller and its context.
        stays_in_thread: it began outside any task, generator or thread pool.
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
                self.function = each
                is_movable = is_movable or _runs_in_a_pool(each)
                break
            elif stack := _exit_stack(each):
                self.keys.append(stack)
        self.stays_in_thread = not is_movable


class Exit(NamedTuple, Generic[T]):
    """What an ``__exit__`` does.

    Attributes:
        possible: the values of the blocks that it may belong to.
        ended: the values of the blocks that end with it.
        blocks: those blocks.
    """

    possible: list[T]
    ended: list[T]
    blocks: list[_Block[T]]


class Pairing(Generic[T]):
    """The open blocks of one context manager, each with a value. Thread-safe.

    In every method, ``caller`` is the task or thread.
    """

    def __init__(self) -> None:
        self._open: dict[_Block[T], None] = {}
        self._by_key: dict[object, _Block[T]] = {}
        self._unmatched = 0

    def is_inside(self, caller: object) -> bool:
        """Whether the caller runs within one of the blocks. A forked child does not."""
        block = self._find(caller)
        return block is not None and block.caller == caller and block.pid == os.getpid()

    def enter(self, value: T, caller: object) -> None:
        """Record a block."""
        block = _Block(value, caller)
        try:
            with _MUTEX[0]:
                self._open[block] = None
                self._by_key.update(dict.fromkeys(block.keys, block))
            _ENTERED.set((*(each for each in _ENTERED.get() if each.function), block))
        except BaseException:  # from a signal handler
            with _MUTEX[0]:
                self._forget(block)
            raise

    def exit(self, caller: object, decided: list[Exit[T]]) -> Exit[T]:
        """End the caller's block. ``decided`` is empty at first.

        If a signal handler interrupts this, call it again with the same list: the exit counts once.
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
        """The count of unmatched exits after that of this block, and what it ends."""
        unmatched = self._unmatched
        ended = possible = [block] if block else []
        if block is None or unmatched:
            pid = os.getpid()  # a parent's other threads do not end their blocks here
            others = [each for each in self._open if each.pid == pid and each is not block]
            possible = possible or others
            unmatched += block is None
            if unmatched >= len(others):
                ended, unmatched = ended + others, 0
        values = [each.value for each in possible], [each.value for each in ended]
        return unmatched, Exit(*values, ended)

    def _find(self, caller: object) -> _Block[T] | None:
        if not self._open:
            return None
        own = [each for each in _ENTERED.get() if each in self._open and each.caller == caller]
        entered = {each.function: each for each in own}
        for each in _stack():
            if block := self._by_key.get(_exit_stack(each) or each) or entered.get(each):
                return block
        bound = (each for each in reversed(own) if each.stays_in_thread)
        return self._by_key.get(caller) or next(bound, None)

    def _forget(self, block: _Block[T]) -> None:
        self._open.pop(block, None)
        for key in block.keys:
            if self._by_key.get(key) is block:
                del self._by_key[key]
        # Contexts may keep the block for long; they must not keep the program's variables.
        vars(block).pop("value", None)
        block.keys, block.function, block.caller = [], None, None


def _stack() -> Iterator[FrameType]:
    """The caller's frames, from the innermost, without those of the machinery here."""
    frame: FrameType | None = sys._getframe(3)  # noqa: SLF001 - beyond its caller and that one's
    while frame is not None:
        if not str(frame.f_globals.get("__name__")).endswith(_OWN_MODULES):
            yield frame
        frame = frame.f_back


def _exit_stack(frame: FrameType) -> object:
    """The stack whose method runs in this frame, if any."""
    owner = frame.f_locals.get("self") if frame.f_globals.get("__name__") == "contextlib" else None
    return owner if isinstance(owner, (ExitStack, AsyncExitStack)) else None


def _runs_in_a_pool(frame: FrameType | None) -> bool:
    while frame is not None:
        if frame.f_globals.get("__name__") in _POOLS:
            return True
        frame = frame.f_back
    return False


def _is_wrapper(frame: FrameType) -> bool:
    """Whether a function only enters the block on behalf of its caller."""
    is_contextlib = frame.f_globals.get("__name__") == "contextlib"
    return is_contextlib or frame.f_code.co_name in ("__enter__", "__aenter__")
