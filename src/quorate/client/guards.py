"""Which holds guard the writes of the running code: those of the blocks in its context.

A task, or a thread that gets a copy of the context, inherits them. It stays refused after the block
of a lost hold has ended. Only the task or thread that entered the block is free again then, even if
another one ran the exit, as with fixtures and lifespans.

A block can outlive its context: FastAPI runs each step of a plain generator in a copy that it then
drops. Such a block is *stray*. Nothing tells its writes from others, so the loss of its hold
refuses all writes of its client until it exits.
"""

import asyncio
import os
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from contextvars import Context, ContextVar, copy_context
from functools import partial
from typing import Any, Final
from weakref import ref

from quorate.client.core.guard import Block, Guard, refusal_of
from quorate.client.core.lease import LEASE_ENDED
from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.core.recipes.participant import Stage
from quorate.client.errors import shown_path
from quorate.errors import UsageError


class EnteredBlock(Block):
    """A block, with what only its caller's side knows.

    Attributes:
        engine: of the client that has the hold.
        has_ended: its exit has run, in whichever context.
        strangers: by id, the engines of clients that cannot see the holder's znode.
        lines: by the id of another client's engine, the lock that orders its calls.
    """

    def __init__(self, engine: Any, holder: ContenderCore) -> None:
        super().__init__(holder)
        self.engine, self.has_ended = engine, False
        self.strangers: dict[int, object] = {}
        self.lines: dict[int, Any] = {}
        self._pid = os.getpid()
        self._enterer: ref[object] | None = None
        self._watch: ref[_Mark] | None = None

    def enter(self) -> None:
        """Guard the writes of the current context."""
        _set([*_valid_blocks(), self])

    def expect_exit(self) -> None:
        """Prepare for an exit that may come from any context, or after the current one is gone."""
        self._enterer, mark = ref(_caller()), _Mark(self)
        self._watch = ref(mark, partial(self.engine.strays.__setitem__, self))
        _MARKS.set((*[each for each in _MARKS.get() if not each.block.has_ended], mark))

    def exit(self) -> None:
        """Stop guarding the current context, and the task or thread that has entered."""
        self.has_ended, self._watch = True, None
        self.engine.strays.pop(self, None)
        _MARKS.set(tuple(each for each in _MARKS.get() if each.block is not self))
        _set(each for each in _valid_blocks() if each is not self)

    def guards_caller(self) -> bool:
        """Whether it still guards the current context. After False, the caller must drop it."""
        if self.is_released or self._pid != os.getpid():  # a forked child cannot follow the hold
            return False
        if self.has_ended and (enterer := self._enterer) is not None and enterer() is _caller():
            self._enterer = None  # a copy of the context may run in that thread later
            return False
        return True

    def is_near(self, engine: Any) -> bool:
        """Whether that client is known to use the cluster of the hold."""
        own = self.engine.core.settings.endpoints
        return engine is self.engine or not set(own).isdisjoint(engine.core.settings.endpoints)

    def doubt(self) -> str:
        """Why the block may not write, even just after a process pause; "" if it may."""
        holder = self.holder
        is_sure = holder.is_sure(self.engine.now_ms())
        if is_sure or holder.stage is not Stage.HOLDING or self.verdict is not None:
            return self.lost
        return LEASE_ENDED


class _Mark:
    """Only contexts refer to it, so it dies with the last one that has its block."""

    def __init__(self, block: EnteredBlock) -> None:
        self.block = block


class ContextGuard(Guard):
    """The guard of a context.

    Attributes:
        engine: that of all its holds, if they are on quorate; its writes need no check. Else None.
    """

    blocks: tuple[EnteredBlock, ...]

    def __init__(self, blocks: tuple[EnteredBlock, ...], strays: tuple[Block, ...] = ()) -> None:
        super().__init__(blocks, strays)
        engine = blocks[0].engine if blocks else None
        is_own = all(block.engine is engine and block.holder.core.is_own for block in blocks)
        self.engine: object = engine if is_own else None


GUARD: Final[ContextVar[ContextGuard | None]] = ContextVar("quorate_guard", default=None)
_MARKS: Final[ContextVar[tuple[_Mark, ...]]] = ContextVar("quorate_marks", default=())
_LEFT: Final[ContextVar[tuple[ContenderCore, ...] | None]] = ContextVar("quorate_left", default=())
"""The holds that the code has stepped outside of. None: it is no part of any stray block."""


def _caller() -> object:
    try:
        return asyncio.current_task() or threading.current_thread()
    except RuntimeError:  # no event loop
        return threading.current_thread()


def _blocks() -> tuple[EnteredBlock, ...]:
    guard = GUARD.get()
    return () if guard is None else guard.blocks


def _valid_blocks() -> list[EnteredBlock]:
    return [block for block in _blocks() if block.guards_caller()]


def _set(blocks: Iterable[EnteredBlock]) -> None:
    kept = tuple(blocks)
    GUARD.set(ContextGuard(kept) if kept else None)


def _strays(engine: Any) -> list[EnteredBlock]:
    strays: list[EnteredBlock] = list(engine.strays)  # any thread may add one
    for block in strays:
        if block.has_ended:
            engine.strays.pop(block, None)
    if (left := _LEFT.get()) is None:
        return []
    return [
        it for it in strays if not it.has_ended and it.holder not in left and it.guards_caller()
    ]


def require_holds(engine: Any, where: str) -> ContextGuard | None:
    """Return the guard of a write, if it has one; raise ``HoldLostBefore`` if it is refused."""
    blocks, strays = _valid_blocks(), _strays(engine)
    if len(blocks) != len(_blocks()):
        _set(blocks)
    for block in (*blocks, *strays):
        if reason := block.doubt():
            raise refusal_of(where, block.holder, reason)
    return ContextGuard(tuple(blocks), tuple(strays)) if strays else GUARD.get()


def require_order(engine: Any, guard: ContextGuard | None, where: str) -> None:
    """For a write that cannot check a holder's znode: refuse it if another client has the hold."""
    for block in guard.blocks if guard else ():
        if block.engine is not engine and block.is_near(engine):
            raise UsageError(
                f"{where}: it was not done, because another client has the hold on "
                f"{shown_path(block.holder.parent)}, and this write could take effect after its "
                "loss. Make it with the hold's client, or in `with hold.outside():`"
            )


@contextmanager
def outside(holder: ContenderCore) -> Iterator[None]:
    """Take the block of one hold out of the current context, and then put it back."""
    blocks, left = _valid_blocks(), _LEFT.get()
    lifted = [block for block in blocks if block.holder is holder]
    _set(block for block in blocks if block not in lifted)
    _LEFT.set(None if left is None else (*left, holder))
    try:
        yield
    finally:
        _LEFT.set(left)
        _set([*_blocks(), *lifted])


def unguarded_context() -> Context:
    """A copy of the current context without its guard, for work that is no part of a block."""
    context = copy_context()
    context.run(_leave_all)
    return context


def _leave_all() -> None:
    GUARD.set(None)
    _MARKS.set(())
    _LEFT.set(None)


def unguarded(call: Callable[[], object]) -> Callable[[], object]:
    """A callback that no hold guards, whichever context comes to call it."""
    return partial(unguarded_context().run, call)
