"""Which holds guard the writes of the running code: those of the blocks in its context.

A task, or a thread that gets a copy of the context, inherits them. It stays refused after the block
of a lost hold has ended. Only the context that entered the block is free again then, even if
another one ran the exit, as with fixtures and lifespans. A context variable's token tells that
context from its copies, since only that context can reset it.
"""

import os
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from contextvars import Context, ContextVar, Token, copy_context
from functools import partial
from typing import Any, Final

from quorate.client.core.guard import NOT_AWAITED, Block, Guard, refusal_of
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
        self._token: Token[None] | None = None

    def enter(self) -> None:
        """Guard the writes of the current context."""
        self._token = _ENTRY.set(None)
        _set([*_valid_blocks(), self])

    def exit(self) -> None:
        """Stop guarding the current context, and the one that has entered."""
        self.has_ended = True
        _set(each for each in _valid_blocks() if each is not self)

    def guards_caller(self) -> bool:
        """Whether it still guards the current context. After False, the caller must drop it."""
        if self.is_released and self not in _BEGUN.get():
            return False
        if self._pid != os.getpid():  # a forked child cannot follow the hold
            return False
        if self.has_ended and (token := self._token) is not None:
            try:
                _ENTRY.reset(token)
            except ValueError, RuntimeError:  # this context is a copy
                return True
            self._token = None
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


class ContextGuard(Guard):
    """The guard of a context.

    Attributes:
        engine: that of all its holds, if they are on quorate; its writes need no check. Else None.
    """

    blocks: tuple[EnteredBlock, ...]

    def __init__(self, blocks: tuple[EnteredBlock, ...]) -> None:
        super().__init__(blocks)
        engine = blocks[0].engine
        is_own = all(block.engine is engine and block.holder.core.is_own for block in blocks)
        self.engine: object = engine if is_own else None


GUARD: Final[ContextVar[ContextGuard | None]] = ContextVar("quorate_guard", default=None)
_ENTRY: Final[ContextVar[None]] = ContextVar("quorate_entry")
_BEGUN: Final[ContextVar[Sequence[Block]]] = ContextVar("quorate_begun", default=())


def _blocks() -> tuple[EnteredBlock, ...]:
    guard = GUARD.get()
    return () if guard is None else guard.blocks


def _valid_blocks() -> list[EnteredBlock]:
    return [block for block in _blocks() if block.guards_caller()]


def _set(blocks: Iterable[EnteredBlock]) -> None:
    kept = tuple(blocks)
    GUARD.set(ContextGuard(kept) if kept else None)


def require_holds(where: str) -> ContextGuard | None:
    """Return the caller's guard, if any; raise ``HoldLostBefore`` if it may not write."""
    blocks = _valid_blocks()
    if len(blocks) != len(_blocks()):
        _set(blocks)
    for block in blocks:
        if reason := NOT_AWAITED if block.is_released else block.doubt():
            raise refusal_of(where, block.holder, reason)
    return GUARD.get()


@contextmanager
def same_holds() -> Iterator[None]:
    """Refuse the writes made in here once a hold that guards the caller now is released."""
    begun = [*_BEGUN.get(), *(each for each in _blocks() if not each.is_released)]
    token = _BEGUN.set(begun)
    try:
        yield
    finally:
        begun.clear()  # for the tasks that a user's function has started meanwhile
        with suppress(ValueError):  # the collector closes a dropped coroutine in any context
            _BEGUN.reset(token)


def require_order(engine: Any, guard: ContextGuard | None, where: str, why: object = "") -> None:
    """For a write that cannot check a holder's znode: refuse it if another client has the hold."""
    for block in guard.blocks if guard else ():
        if block.engine is not engine and block.is_near(engine):
            raise UsageError(
                f"{where}: it was not done, because another client has the hold on "
                f"{shown_path(block.holder.parent)}, and this write cannot check it"
                f"{why and f' ({why})'}. Use the hold's client, or `with hold.outside():`"
            )


@contextmanager
def outside(holder: ContenderCore) -> Iterator[None]:
    """Take the block of one hold out of the current context, and then put it back."""
    blocks = _valid_blocks()
    lifted = [block for block in blocks if block.holder is holder]
    _set(block for block in blocks if block not in lifted)
    try:
        yield
    finally:
        _set([*_blocks(), *lifted])


def unguarded_context() -> Context:
    """A copy of the current context without its guard, for work that is no part of a block."""
    context = copy_context()
    context.run(GUARD.set, None)
    return context


def unguarded(call: Callable[[], object]) -> Callable[[], object]:
    """A callback that no hold guards, whichever context comes to call it."""
    return partial(unguarded_context().run, call)
