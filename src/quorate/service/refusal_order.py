"""Keeps exactly-once writes in order when one is refused outside the log.

Such a refusal is not stored. If its reply is lost, the client sends the write again, and it may be
executed then. So no later numbered write may enter the log before the client has confirmed the
reply. One that comes sooner ends the connection, and the client sends it again.

Invariant: the replies to all requests before that write leave first, so every connection gets on.

See docs/reference/exactly-once.md.
"""

from quorate.protocol.integers import int32_at
from quorate.service.client import Client
from quorate.tree.sessions.once import serials_of


def note_refused(client: Client, frames: bytes) -> None:
    """These writes will be answered without the log."""
    at = 0
    while at < len(frames):
        client.refused_serial = max(client.refused_serial, serials_of(frames, at)[0])
        at += 4 + int32_at(frames, at)


def may_follow(client: Client, frames: bytes) -> bool:
    """Whether this request may enter the log behind a refusal; if not, no later one may."""
    at = 0
    while at < len(frames) and client.overtaking is None:
        serial, first_unanswered = serials_of(frames, at)
        if first_unanswered > client.refused_serial:
            client.refused_serial = 0
            break
        if serial > client.refused_serial:
            client.overtaking = frames
        at += 4 + int32_at(frames, at)
    return client.overtaking is None
