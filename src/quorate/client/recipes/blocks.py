"""The ``async with`` blocks of a lock: each releases its own hold, and reports its loss."""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import NamedTuple, TypeVar

from quorate.client.caller import Interruption, current
from quorate.client.core.recipes.participant import Participant, Stage
from quorate.client.engine import Engine
from quorate.client.errors import HoldLost, HoldLostMeanwhile, shown_path
from quorate.client.guards import EnteredBlock
from quorate.client.hooks.pairing import Exit, Pairing
from quorate.client.hooks.statements import Statement, watched_exit
from quorate.client.recipes.hold import Hold
from quorate.errors import UsageError

H = TypeVar("H", bound=Hold | None)


class _Block(NamedTuple):
    hold: Hold
    interruption: Interruption
    guard: EnteredBlock

    @property
    def lost(self) -> str:
        """Why the hold was lost, or "". A loss while only leftover threads run does not count.

        Reporting that loss would make an elected leader repeat work that it has finished.
        """
        return "" if self.interruption.was_sure_at_exit else self.hold.lost


class Blocks:
    """The base of ``Lock`` and ``IfFree``: tracks each ``with`` block, and releases its hold."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._pairing: Pairing[_Block | None] = Pairing()

    async def _begin(
        self, attempt: Callable[[object, Statement], Awaitable[H]], statement: Statement
    ) -> H:
        """Acquire with ``attempt`` and record the block; return the hold, or None if not free.

        ``attempt`` must not be a C callable such as ``functools.partial``. Python runs signal
        handlers when one returns, and without a statement an exception there would leak the hold.
        """
        caller = current()
        if self._pairing.is_inside(caller):  # it would wait for itself
            raise UsageError(
                f"the caller already holds {shown_path(self._path)}; locks are not reentrant"
            )
        hold = await attempt(caller, statement)
        try:  # no call may come before this: a signal handler can raise in any
            block = None
            if isinstance(hold, Hold):
                block = _Block(hold, Interruption(hold), EnteredBlock(hold.engine, hold.contender))
                statement.on_end(block.interruption.giving_up())
                statement.also_on_end(partial(setattr, block.guard, "has_ended", True))
                block.guard.enter()
            self._pairing.enter(block, caller, statement)
        except BaseException:
            if isinstance(hold, Hold):
                hold.engine.abandon(hold.contender)
            raise
        return hold

    @watched_exit
    async def __aexit__(self, _kind: object, error: BaseException | None, _: object) -> None:
        """Release the caller's hold; raise if it was lost."""
        decided: list[Exit[_Block | None]] = []
        caller = None
        try:  # covers every call, since a signal handler can raise in any
            caller = current()
            possible, ended, _ = self._pairing.exit(caller, decided)
            blocks = [block for block in ended if block]
            interrupted = [block.interruption.end(error) for block in blocks]
            for block in blocks:
                block.guard.exit()
                await _release(block)
        except BaseException:
            for block in filter(None, self._pairing.exit(caller or current(), decided).ended):
                block.guard.has_ended = True
                block.interruption.give_up()
            raise
        # The release has checked the lease once more.
        if lost := next((block.lost for block in possible if block and block.lost), ""):
            reason = f"the hold on {shown_path(self._path)} was lost during its block: {lost}"
            if error is None or any(interrupted):
                raise HoldLostMeanwhile(reason) from error
            if not isinstance(error, HoldLost):
                error.add_note(reason)


async def is_leaving(engine: Engine, participant: Participant) -> bool:
    """Whether a participant was told to leave, if only by the end of its statement or client."""
    if participant.stage is Stage.OUT and participant.core.is_closing:
        return True
    return participant.wants_out or await engine.until(
        participant, lambda: participant.wants_out, engine.due(0)
    )


async def _release(block: _Block) -> None:
    hold, engine = block.hold, block.hold.engine
    await block.interruption.wait_for_threads()
    if hold.lost:
        engine.abandon(hold.contender)
    else:
        await hold.release()
    if engine.closer is hold.contender:
        await engine.stop()
