"""Removes passwords and SASL responses from the bytes of clients before they are recorded.

The payload of every ``auth`` and ``sasl`` request becomes zeros. Lengths stay, so a replay finds
the same frames; it takes the result of the authentication from the recording.

Invariant: the result does not depend on how the bytes are divided into chunks.
"""

from typing import Final

from quorate.protocol.zookeeper import REQUEST_HEADER, OpCode

_HEAD_BYTES: Final = 12
_KEPT_BYTES: Final = 16  # the header, and the length of a SASL token: an empty one starts a login
_AUTH: Final = int(OpCode.AUTH)
_SASL: Final = int(OpCode.SASL)
_read_head: Final = REQUEST_HEADER.unpack_from


class CredentialFilter:
    """Follows the frames of one connection."""

    def __init__(self, is_connected: bool = False) -> None:
        self._head = b""  # an incomplete header
        # Positions relative to the next chunk.
        self._next_frame = 0
        self._secret_start = 0
        self._is_secret = False
        self._is_connected = is_connected

    def filter(self, chunk: bytes) -> bytes:
        """The next chunk of the connection, without credentials."""
        if self._is_connected and not self._is_secret and not self._head:
            # Skip frames below 64 KiB with low opcodes. Compiled, indexing allocates nothing.
            at, last = self._next_frame, len(chunk) - _HEAD_BYTES
            while at <= last and chunk[at + 11] < _AUTH and not (chunk[at] or chunk[at + 1]):
                at += 4 + 256 * chunk[at + 2] + chunk[at + 3]
            if at >= len(chunk):
                self._next_frame = at - len(chunk)
                return chunk
            self._next_frame = at
        return self._filter_rest(chunk)

    def _filter_rest(self, chunk: bytes) -> bytes:
        held = len(self._head)
        data = self._head + chunk if held else chunk
        end, position = len(data), self._next_frame
        masked: bytearray | None = None
        while True:
            if self._is_secret:
                start, stop = max(self._secret_start, 0), min(position, end)
                if start < stop:
                    masked = masked or bytearray(data)
                    masked[start:stop] = bytes(stop - start)
                self._secret_start -= end
                self._is_secret = position > end
            if position + _HEAD_BYTES > end:
                break
            head = _read_head(data, position)
            length: int = head[0]
            opcode: int = head[2]
            if not self._is_connected:
                self._is_connected = True  # a handshake has no opcode
            elif opcode in (_AUTH, _SASL):
                self._is_secret, self._secret_start = True, position + _KEPT_BYTES
            position += 4 + length if length > 0 else 4
        if position < end:
            self._head, self._next_frame = data[position:], 0
        else:
            self._head, self._next_frame = b"", position - end
        return chunk if masked is None else bytes(masked[held:])


def without_credentials(frame: bytes) -> bytes:
    """What ``CredentialFilter`` makes of one request, or of its beginning."""
    if len(frame) > _KEPT_BYTES and _read_head(frame)[2] in (_AUTH, _SASL):
        return frame[:_KEPT_BYTES].ljust(len(frame), b"\0")
    return frame
