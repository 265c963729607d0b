"""Framing: splits the byte stream from the service into length-prefixed frames.

Frames are returned with their prefix. A reply that spans many chunks is assembled only once.

Invariant: a length is checked before buffering, and at most one frame plus one chunk is buffered.
"""

from typing import Final

from quorate.errors import RemoteProtocolError
from quorate.protocol.jute import INT

FRAME_BYTES_MAX: Final = 256 << 20
"""Largest reply accepted, unless the node announces larger ones."""

_unpack_size: Final = INT.unpack_from


class Frames:
    """The receive buffer of one connection."""

    __slots__ = ("_needed_bytes", "_partial", "size_bytes_max")

    def __init__(self) -> None:
        self.size_bytes_max = FRAME_BYTES_MAX
        self._partial = bytearray()
        self._needed_bytes = 4

    @property
    def is_empty(self) -> bool:
        """Whether no partial frame is buffered."""
        return not self._partial

    def receive(self, chunk: bytes) -> list[bytes]:
        """Return the frames that this chunk completes.

        Raises:
            RemoteProtocolError: a length is out of range; close the connection.
        """
        if self._partial:
            self._partial += chunk
            if len(self._partial) < self._needed_bytes:
                return []
            chunk = bytes(self._partial)
            self._partial.clear()
        frames = []
        at, end = 0, len(chunk)
        while at < end:
            if end - at < 4:
                self._keep_partial(chunk[at:], 4)
                break
            (size,) = _unpack_size(chunk, at)
            if not 0 <= size <= self.size_bytes_max:
                raise RemoteProtocolError(f"an answer of {size} bytes")
            stop = at + 4 + size
            if stop > end:
                self._keep_partial(chunk[at:], stop - at)
                break
            frames.append(chunk[at:stop])
            at = stop
        return frames

    def _keep_partial(self, beginning: bytes, needed_bytes: int) -> None:
        self._partial += beginning
        self._needed_bytes = needed_bytes
