"""A message to an actor, before it is stored."""

from typing import NamedTuple

from quorate.client.core.actors.host import Host
from quorate.client.core.actors.identity import Description
from quorate.protocol.actor_records import Letter, encode_letter


class Message(NamedTuple):
    """An encoded call for the actor ``key``.

    ``receipt`` stands for its idempotency key, if it has one, and then it has a ``fingerprint``.
    """

    cls: Description
    key: str
    asked: bytes
    delay_ms: int = 0
    receipt: bytes = b""
    trace: bytes = b""
    fingerprint: bytes = b""

    def letter(self, host: Host, date_ms: int = 0) -> bytes:
        """The data of its znode, if it is sent at this date, or else now."""
        name, date_ms = (self.receipt or host.unique(12)).hex(), date_ms or host.date_ms()
        due_ms = self.delay_ms and date_ms + self.delay_ms
        return encode_letter(Letter(name, self.asked, date_ms, due_ms=due_ms), self.trace)
