"""The holds that a write depends on, because it was made in their blocks.

A session applies its writes in order, and a holder's znode goes with that session or by a later
write of it. So a write that is first sent while its holds are kept, and only ever in their session,
takes effect before the next holder enters. ``groups/pins.py`` extends that to other groups.

Invariants:
    * a write is first sent only while each of its holds is kept, or ahead of its release
    * a lost hold keeps its znode until no command that it guards can wait in an object
"""

from typing import Any, Final

from quorate.client.core.lease import LEASE_ENDED
from quorate.client.core.recipes.calls import ParkedCall
from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.core.recipes.participant import RETRY_MS, Stage, Steps
from quorate.client.core.requests import Request
from quorate.client.errors import HoldLostBefore, shown_path, where_of

NOT_AWAITED: Final = "its block has ended without waiting for this write"


class Block:
    """The code that runs under one hold: a ``with`` block, a leader's term or a job's run.

    Attributes:
        holder: the contender that has the hold.
        verdict: for a hold that ends before its contender's does, as that of a run: why it was
            lost, or "" if it was released. None until then.
    """

    def __init__(self, holder: ContenderCore) -> None:
        self.holder = holder
        self.verdict: str | None = None

    @property
    def is_released(self) -> bool:
        """Whether the hold has ended without a loss, and so guards no further write."""
        if self.verdict is not None:
            return not self.verdict
        return self.holder.wants_out and not self.holder.lost

    @property
    def lost(self) -> str:
        """Why the block may not write; "" if it may."""
        if self.verdict is not None:
            return self.verdict
        holder = self.holder
        if holder.stage is Stage.HOLDING and not holder.is_sure(holder.core.now_ms):
            return LEASE_ENDED
        # A block that has left threads running keeps its znode for them.
        is_kept = holder.stage is Stage.HOLDING or holder.is_at_work or holder.wants_out
        return holder.lost or ("" if is_kept else "the session has expired")


class Guard:
    """The blocks that a write was made in, outermost first. Immutable."""

    def __init__(self, blocks: tuple[Block, ...]) -> None:
        self.blocks = blocks

    def refusal(self, request: Request[Any]) -> HoldLostBefore | None:
        """The error for a write that must not be sent, because one of its holds is lost."""
        for block in self.blocks:
            if reason := block.lost:
                return refusal_of(where_of(request.name, request.path), block.holder, reason)
        return None

    def holders(self) -> list[ContenderCore]:
        """The contenders that had their holds when the write was made."""
        return [block.holder for block in self.blocks]

    def released(self) -> list[ContenderCore]:
        """Those of them that have released their holds since."""
        return [block.holder for block in self.blocks if block.is_released]

    def is_kept_in(self, session: object) -> bool:
        """Whether all holds are in this session, and none has ended."""
        for block in self.blocks:
            holder = block.holder
            if holder.core is not session or holder.stage is not Stage.HOLDING or block.verdict:
                return False
            if holder.is_unclaimed:
                return False
        return True


def refusal_of(where: str, holder: ContenderCore, reason: str) -> HoldLostBefore:
    """The error for a write in the block of a lost hold."""
    return HoldLostBefore(
        f"{where}: it was not done, because the hold on {shown_path(holder.parent)} is lost: "
        f"{reason}. To write without that hold, use `with hold.outside():`"
    )


def withdraw(holder: ContenderCore, command: Request[bytes], token: int, root: str) -> Steps[None]:
    """For ``ContenderCore.writes``: after a loss, withdraw a command that an object may block."""
    if not holder.lost:
        return
    call = ParkedCall(command.path, token, b"", root=root)
    holder.scheduler.enter(call)
    while not call.was_granted and call.stage is not Stage.OUT:
        yield holder.core.now_ms + RETRY_MS
    holder.writes.pop(command, None)
