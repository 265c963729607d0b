"""Framing and handshake of links between nodes: bytes in, (channel, payload) out.

Sans-IO, like ``connection.py``: no socket, no clock. Payloads are opaque, except for the hello.

    frame    length u32 (channel and payload) | crc32 u32 (of the same) | channel u8 | payload
    hello    the first frame of either side, on channel 0: identifies the node and its cluster

    hello = magic 8 | highest version u16 | node u32 | incarnation u64 | nonce u64
            | cluster: length u16, text | directory: length u16, text | fields
    field = tag u8 | length u16 | bytes
            1: lowest version u16    2: address, text    3: clients' address, text
            4: further addresses, text, with commas      5: cluster feature level u16
            6: fingerprint of its address in the log u32 7: expected node u32
            8: consensus engine, text; absent for raft
            9: empty; present if it exchanges reports

The hello's own layout is fixed, because it is read before anything is agreed: later
releases add fields, and unknown fields are skipped. Each side announces the protocol versions
that it supports, and both use the highest that they share (``common_version``).

Invariants:
    * a length is checked against its bound before a byte of the frame is kept; until the hello
      has come the bound is a few hundred bytes, because the sender is unidentified
    * a frame whose checksum is wrong is never delivered: the link is closed and opened anew
    * after an error a ``PeerConnection`` delivers nothing more
"""

import struct
from struct import Struct
from typing import Final, NamedTuple

import quorate.fast_zlib
from quorate.errors import RemoteProtocolError

crc32: Final = quorate.fast_zlib.crc32

HELLO_CHANNEL: Final = 0
PEER_FRAME_BYTES_MAX: Final = 64 << 20
HELLO_BYTES_MAX: Final = 1024
REQUEST_FRAME_BYTES_MAX: Final = 64 << 10
PEER_PROTOCOL_VERSION: Final = 2
"""The newest version that this release speaks. See docs/reference/compatibility.md."""
PEER_PROTOCOL_VERSION_MIN: Final = 2
"""The oldest one."""

_MAGIC: Final = b"QUORATE\n"
_TLS_RECORD: Final = 0x16  # as a frame's first byte it would mean hundreds of megabytes
_HEAD: Final = Struct(">IIB")
_HEAD_BYTES: Final = _HEAD.size
_HELLO: Final = Struct(">8sHIQQ")
_NAME_LENGTH: Final = Struct(">H")
_NAME_BYTES_MAX: Final = 128
_ADDRESS_BYTES_MAX: Final = 262  # a host name of 255 bytes, a colon and a port
_FIELD: Final = Struct(">BH")
_VERSION: Final = Struct(">H")
_FINGERPRINT: Final = Struct(">I")
_NODE: Final = Struct(">I")
_LOWEST_VERSION, _ADDRESS, _CLIENT_ADDRESS, _MORE_ADDRESSES, _LEVEL, _BEGAN_WITH, _MEANT = range(
    1, 8
)
_ENGINE: Final = 8
_REPORTS: Final = 9
_IMPLIED_ENGINE: Final = "raft"
# The checksum starts with the channel, which is known before the payload: no copy is needed.
_CHANNEL_CRC: Final = tuple(crc32(bytes((channel,))) for channel in range(256))


class Hello(NamedTuple):
    """The handshake that identifies a node. Both sides of a link send it first.

    Attributes:
        cluster_id: the sender's cluster; links never cross clusters. Empty if the sender has none
            (yet): it may send requests, but is never linked.
        node_id: the sender, at least 1.
        directory_id: its data directory; two directories with one node id are an operator's error.
        incarnation: which start of that directory.
        boot_nonce: random per start; distinguishes two processes that claim to be the same node.
        address: its peer address, ``HOST:PORT``, or empty. A node that missed a membership change
            uses it to reach a sender that it does not know yet.
        client_address: its client address, ``HOST:PORT``, or empty.
        version: the highest version of this protocol that it supports.
        version_min: the lowest.
        more_addresses: further peer addresses.
        level: the highest cluster feature level that it can apply; 0 if the field is missing.
        began_with: fingerprint (``cluster/addresses.py``) of its own address in its log at start,
            or 0. Distinguishes an address change prepared in the log from a completed one.
        meant: the node that the sender expects at this address, or 0. Any other node must not
            accept the connection as its link.
        engine: its consensus engine; links never cross engines.
        reports: it sends reports (``replication/reporter.py``); nodes of 0.3.0 ask for this flag.
    """

    cluster_id: str
    node_id: int
    directory_id: str
    incarnation: int
    boot_nonce: int
    address: str = ""
    client_address: str = ""
    version: int = PEER_PROTOCOL_VERSION
    version_min: int = PEER_PROTOCOL_VERSION_MIN
    more_addresses: tuple[str, ...] = ()
    level: int = 0
    began_with: int = 0
    meant: int = 0
    engine: str = _IMPLIED_ENGINE
    reports: bool = False

    @property
    def versions(self) -> str:
        """The supported versions, for messages."""
        if self.version == self.version_min:
            return f"version {self.version}"
        return f"versions {self.version_min} to {self.version}"

    def encode(self) -> bytes:
        """Encode the hello as the payload of a frame on ``HELLO_CHANNEL``."""
        cluster, directory = self.cluster_id.encode(), self.directory_id.encode()
        address = self.address.encode()
        assert max(len(cluster), len(directory)) <= _NAME_BYTES_MAX
        clients = self.client_address.encode()
        assert max(len(address), len(clients)) <= _ADDRESS_BYTES_MAX
        more = b""
        for other in self.more_addresses:  # as many as fit
            longer = b",".join((more, other.encode())) if more else other.encode()
            more = longer if len(longer) <= _ADDRESS_BYTES_MAX else more
        fields = {
            _LOWEST_VERSION: _VERSION.pack(self.version_min),
            _ADDRESS: address,
            _CLIENT_ADDRESS: clients,
            _MORE_ADDRESSES: more,
            _LEVEL: _VERSION.pack(self.level) if self.level else b"",
            _BEGAN_WITH: _FINGERPRINT.pack(self.began_with) if self.began_with else b"",
            _MEANT: _NODE.pack(self.meant) if self.meant else b"",
            _ENGINE: b"" if self.engine == _IMPLIED_ENGINE else self.engine.encode(),
        }
        parts = [_HELLO.pack(_MAGIC, self.version, self.node_id, self.incarnation, self.boot_nonce)]
        parts += [_NAME_LENGTH.pack(len(name)) + name for name in (cluster, directory)]
        parts += [_FIELD.pack(tag, len(data)) + data for tag, data in fields.items() if data]
        return b"".join(parts) + (_FIELD.pack(_REPORTS, 0) if self.reports else b"")

    @classmethod
    def decode(cls, payload: bytes) -> Hello:
        """Read a hello, of whatever version its sender is.

        Raises:
            RemoteProtocolError: the hello is malformed, or the sender is not a quorate node.
        """
        if not payload.startswith(_MAGIC):
            raise RemoteProtocolError(
                "the link did not open with a hello: is another program using this port?"
            )
        try:
            _magic, version, node_id, incarnation, nonce = _HELLO.unpack_from(payload)
            cluster, position = _read_name(payload, _HELLO.size)
            directory, position = _read_name(payload, position)
            fields = _read_fields(payload, position)
            address = fields.get(_ADDRESS, b"").decode()
            clients = fields.get(_CLIENT_ADDRESS, b"").decode()
            (version_min,) = _VERSION.unpack(fields[_LOWEST_VERSION])
            more = fields.get(_MORE_ADDRESSES, b"").decode()
            (level,) = _VERSION.unpack(fields.get(_LEVEL, bytes(_VERSION.size)))
            (began_with,) = _FINGERPRINT.unpack(fields.get(_BEGAN_WITH, bytes(_FINGERPRINT.size)))
            (meant,) = _NODE.unpack(fields.get(_MEANT, bytes(_NODE.size)))
            engine = fields.get(_ENGINE, b"").decode() or _IMPLIED_ENGINE
        except struct.error, KeyError, UnicodeDecodeError:
            raise RemoteProtocolError("a hello with damaged fields") from None
        longest = max(len(address), len(clients), len(more))
        if node_id < 1 or version_min > version or longest > _ADDRESS_BYTES_MAX:
            raise RemoteProtocolError("a hello with damaged fields")
        return cls(
            cluster,
            node_id,
            directory,
            incarnation,
            nonce,
            address,
            clients,
            version,
            version_min,
            tuple(more.split(",")) if more else (),
            level,
            began_with,
            meant,
            engine,
            _REPORTS in fields,
        )


def common_version(one: Hello, other: Hello) -> int | None:
    """The highest version that both speak; None if there is none."""
    version = min(one.version, other.version)
    return version if version >= max(one.version_min, other.version_min) else None


def _read_fields(payload: bytes, position: int) -> dict[int, bytes]:
    """The fields at the end of a hello, by tag; each tag once."""
    fields: dict[int, bytes] = {}
    while position < len(payload):
        tag, length = _FIELD.unpack_from(payload, position)
        position += _FIELD.size
        if position + length > len(payload) or tag in fields:
            raise RemoteProtocolError("a hello with damaged fields")
        fields[tag] = payload[position : position + length]
        position += length
    return fields


def _read_name(payload: bytes, position: int) -> tuple[str, int]:
    (length,) = _NAME_LENGTH.unpack_from(payload, position)
    position += _NAME_LENGTH.size
    end = position + length
    if length > _NAME_BYTES_MAX or end > len(payload):
        raise RemoteProtocolError("a hello with damaged fields")
    return payload[position:end].decode(), end


def encode_frame(channel: int, payload: bytes) -> list[bytes]:
    """Frame a payload; two buffers for one vectored write, so that the payload is not copied."""
    assert len(payload) < PEER_FRAME_BYTES_MAX
    return [_HEAD.pack(len(payload) + 1, crc32(payload, _CHANNEL_CRC[channel]), channel), payload]


class PeerConnection:
    """The receiving half of one link between nodes.

    Args:
        frame_bytes_max: longest frame accepted once the hello has come.
    """

    __slots__ = ("_held", "_held_bytes", "_limit", "_needed_bytes", "frame_bytes_max", "hello")

    def __init__(self, frame_bytes_max: int = PEER_FRAME_BYTES_MAX) -> None:
        assert frame_bytes_max >= HELLO_BYTES_MAX
        self.frame_bytes_max = frame_bytes_max
        self.hello: Hello | None = None
        self._limit = HELLO_BYTES_MAX
        self._held: list[bytes] = []  # an incomplete frame
        self._held_bytes = 0
        self._needed_bytes = _HEAD_BYTES

    @property
    def held_channel(self) -> int:
        """The channel of the incomplete frame; that of the hello if there is none, or not yet."""
        return self._held[0][_HEAD_BYTES - 1] if self._needed_bytes > _HEAD_BYTES else HELLO_CHANNEL

    def receive(self, chunk: bytes) -> list[tuple[int, bytes]]:
        """Consume bytes; return the frames that they complete. The hello goes to ``hello``.

        Raises:
            RemoteProtocolError: the bytes are damaged or foreign. Nothing of this chunk was
                delivered; close the link.
        """
        if self._held_bytes + len(chunk) < self._needed_bytes:
            if chunk:
                self._held.append(chunk)
                self._held_bytes += len(chunk)
            return []
        if self._held:
            self._held.append(chunk)
            chunk = b"".join(self._held)
            self._held = []
            self._held_bytes = 0
        try:
            return self._split(chunk)
        except RemoteProtocolError:
            self._limit = 0  # no frame has this length: the link stays closed for good
            raise

    def _split(self, data: bytes) -> list[tuple[int, bytes]]:
        frames: list[tuple[int, bytes]] = []
        position, end = 0, len(data)
        needed = _HEAD_BYTES
        while end - position >= _HEAD_BYTES:
            head: tuple[int, int, int] = _HEAD.unpack_from(data, position)
            length, checksum, channel = head
            if not 1 <= length <= self._limit:
                if self.hello is None and data[position] == _TLS_RECORD:
                    raise RemoteProtocolError(
                        "it speaks TLS, and --peer-tls is off here: give all nodes the same setting"
                    )
                raise RemoteProtocolError(f"a peer frame of {length} bytes; at most {self._limit}")
            stop = position + 8 + length
            if stop > end:
                needed = 8 + length
                break
            payload = data[position + _HEAD_BYTES : stop]
            if crc32(payload, _CHANNEL_CRC[channel]) != checksum:
                raise RemoteProtocolError("a peer frame was damaged on the way (wrong checksum)")
            if self.hello is None:
                self._open(channel, payload)
            elif channel == HELLO_CHANNEL:
                raise RemoteProtocolError("a second hello on one link")
            else:
                frames.append((channel, payload))
            position = stop
        if position < end:
            self._held.append(data[position:])
            self._held_bytes = end - position
        self._needed_bytes = needed
        assert self._held_bytes < needed
        return frames

    def _open(self, channel: int, payload: bytes) -> None:
        if channel != HELLO_CHANNEL:
            raise RemoteProtocolError("the link did not open with a hello")
        self.hello = Hello.decode(payload)
        self._limit = self.frame_bytes_max
        if not self.hello.cluster_id:
            self._limit = min(self._limit, REQUEST_FRAME_BYTES_MAX)
