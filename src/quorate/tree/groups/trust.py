"""What a group remembers of doubts about its map, and of losses (``reconciling.py``)."""

from typing import Final

from quorate.protocol.jute import INT, LONG, Reader
from quorate.protocol.reconciling import Doubt, Loss, encode_losses, read_losses

LOSSES_BYTES_MAX: Final = 256 << 10
_LOSS_BYTES: Final = 64


class Trust:
    """Replicated state of feature level 3; ``GroupReport`` describes the first attributes.

    Attributes:
        rejoined_floor: the zxid floor of its last restore, if some other group had no part in that.
        restored_zxid: see ``restored_below``.
        losses: the newest, oldest first.
    """

    def __init__(self) -> None:
        self.doubt = self.ballot = self.groups_heard = self.rejoined_floor = self.restored_zxid = 0
        self.losses: list[Loss] = []

    def reset(self, doubt: int) -> None:
        """Have this doubt, and forget what was promised and heard."""
        self.doubt, self.ballot, self.groups_heard = int(doubt), 0, 0

    @property
    def knows_outcomes(self) -> bool:
        """Whether it may answer for its transactions, and acknowledge those of others.

        A group on a wrong volume would deny what the right one has. A recovered one must not
        settle a change of the map, which no sound group does any more once it has promised.
        """
        return self.doubt == Doubt.NONE or self.ballot > 0

    def restored_below(self, floor: int) -> int:
        """No znode here went through a restore above this zxid; 0 if only the present one is sure.

        Jobs take a jump of the zxid for a restore, but it also jumps when another group is lost.
        """
        return self.restored_zxid and max(self.restored_zxid, floor)

    def take_in(self, own_zxid: int, source_zxid: int, source_below: int) -> None:
        """Let ``restored_below`` cover the znodes that a move brings."""
        if self.restored_zxid or source_below:
            self.restored_zxid = max(self.restored_zxid or own_zxid, source_below or source_zxid)

    def note(self, losses: list[Loss]) -> None:
        """Add losses; one that is noted again gets the new date."""
        texts = {each.text for each in losses}
        kept = [each for each in self.losses if each.text not in texts] + losses
        at, room = len(kept), LOSSES_BYTES_MAX
        while at and room > 0:
            at -= 1
            room -= _LOSS_BYTES + len(kept[at].text) + sum([len(path) for path in kept[at].paths])
        self.losses = kept[at:]

    def rows(self) -> list[bytes]:
        """For snapshots and the digest; none while it has its initial values."""
        zxids = (self.rejoined_floor, self.restored_zxid)
        if not (self.doubt or self.ballot or any(zxids) or self.losses):
            return []
        head = INT.pack(self.doubt) + LONG.pack(self.ballot) + INT.pack(self.groups_heard)
        return [head, *[LONG.pack(each) for each in zxids], encode_losses(self.losses)]

    def read(self, reader: Reader) -> None:
        """Take what ``rows`` made; raises ``RemoteProtocolError`` if it is malformed."""
        if reader.at < reader.end:
            self.doubt, self.ballot = reader.int32(), reader.int64()
            self.groups_heard, self.rejoined_floor = reader.int32(), reader.int64()
            self.restored_zxid, self.losses = reader.int64(), read_losses(reader)
