"""The frames between a caller and a worker: a length of 32 bits, and a msgpack array.

    caller: Hello         its id and a nonce
    worker: Proof         its own nonce, and an HMAC of both nonces and its address under the secret
    caller: Proof         another such HMAC
    caller: Ask, Over, Behind, Heard; worker: Reply

When the secret is replaced, the worker sends a nonce in a Reply with the xid 0, and the caller a
Proof under the new secret.

A Reply with the xid 0 and no nonce is a sign of life. It answers a probe, or a part of a frame.

Readers ignore the fields at the end of a frame that they do not know. So a worker's Proof has its
``LEVEL``, and a caller refuses a worker whose level is 0, which would get some calls wrong.

Until the peer has authenticated, a frame has at most ``HANDSHAKE_BYTES_MAX``.
"""

import hmac
from abc import ABC, abstractmethod
from enum import IntEnum
from functools import partial
from typing import Annotated, Final, TypeAlias

import msgspec
from msgspec import Meta, Struct, msgpack

from quorate.client.core.actors.host import Host, Pipe
from quorate.protocol.actor_layout import Actor

PROTOCOL: Final = 1
LEVEL: Final = 1
"""That of the workers of 0.3.0 and later."""
DELETE: Final = b".delete "
"""A command that every actor has, for operators. It returns whether anything was stored."""
HOLD_IS_GONE: Final = "the znode of a hold that guards it is gone"
"""Why a worker fails a call whose save has not found one of ``Ask.holds``."""
HOLDS_MAX: Final = 64
NONCE_BYTES: Final = 16
RECEIPT_BYTES: Final = 16
TRACE_BYTES_MAX: Final = 1024
HANDSHAKE_BYTES_MAX: Final = 256
RESULT_BYTES_MAX: Final = 4 << 20
"""The size limit for a query's result, and for the changes that a joined command returns."""
FRAME_BYTES_MAX: Final = 2 * RESULT_BYTES_MAX
HANDSHAKE_MS: Final = 5_000
BURST_MAX: Final = 16
"""The most frames in one write. With more, each end would be idle while the other works."""


Age: TypeAlias = tuple[int, str]
"""The start date and id of a job, which order transactions; the greater is the younger."""


class Status(IntEnum):
    """The outcome of one attempt of an actor call, as the worker reports it."""

    DONE = 0
    MOVED = 1  # it has not run; this worker does not serve the partition under that fence
    BUSY = 2  # it has not run; a queue is full
    AGAIN = 3  # it may have been saved; send it again as a repeat
    CONFLICT = 4  # a joined call: undo the transaction, and run it again
    UNKNOWN = 5  # it must not be sent again; the answer has the reason
    REUSED = 6  # it has not run; its idempotency key belongs to another request


class Ending(IntEnum):
    """The outcome of a transaction of several actors."""

    COMMITTED = 0
    ABORTED = 1
    UNKNOWN = 2


class Lock(IntEnum):
    """How a call of a transaction holds its actor until the transaction ends."""

    UNNAMED = 0  # the frame has no such field; the worker refuses the call
    SHARED = 1
    EXCLUSIVE = 2


class Joint(Struct, array_like=True):
    """The context of a transaction of several actors, sent with each call that joins it.

    Attributes:
        id: identifies one attempt of the transaction.
        age: the date and id of the first actor's job; the same in each attempt.
        hold: the znode of the partition lock under which the first actor runs.
        span_ms: how long that actor may take.
        chain: the actors that wait for this call.
        held: the actors in ``chain``, and the others that have joined so far.
        lock: how this call holds its actor.
    """

    id: bytes
    age: Age
    hold: str
    span_ms: int
    chain: list[Actor]
    held: list[Actor]
    lock: Lock = Lock.UNNAMED


class Change(Struct, array_like=True):
    """What a save writes for one actor. It has no paths, so it cannot write anywhere else.

    Attributes:
        version: the znode version of the record that it replaces; -1 if there is none.
        record: the new data; empty if the actor was only read, and its version is only checked.
        alarms: the dates of the old and the new alarm; 0: none.
        posts: the receiver and the ``Letter`` of each message.
        hold: for a joined actor, the name of the znode of its partition lock.
        joining: identifies this participation of the actor in the transaction.
        step: how many commands the actor has run since it joined.
        pzxid: of that record. It tells the znode from a later one, which repeats the versions.
    """

    actor: Actor
    version: int
    record: bytes
    alarms: tuple[int, int]
    posts: list[tuple[Actor, bytes]]
    hold: str = ""
    joining: bytes = b""
    step: int = 0
    pzxid: int = 0

    @property
    def size_bytes(self) -> int:
        """An estimate of the bytes that this change writes: the record and the messages."""
        posted = sum(len(letter) + 100 for _, letter in self.posts) if self.posts else 0
        return len(self.record) + posted


class Hello(Struct, array_like=True, tag=0):
    """The caller's first frame: its protocol version, its id, and a nonce for authentication."""

    protocol: int
    caller: str
    nonce: bytes


class Proof(Struct, array_like=True, tag=1):
    """A handshake frame with an HMAC, which proves that its sender knows the shared secret."""

    nonce: bytes
    digest: bytes
    level: int = 0


class Ask(Struct, array_like=True, tag=2, gc=False):
    """The frame for one attempt to call an actor's method.

    Attributes:
        xid: identifies the attempt among those of one caller; the reply repeats it.
        heard: how many replies the caller has received on this connection.
        id: identifies the call; the same in every attempt, as is ``date_ms``.
        fence: the fence of the partition lock that the caller expects the worker to hold.
        left_ms: how long the caller still waits.
        is_repeat: an earlier attempt may have been saved.
        receipt: stands for the call's idempotency key, if it has one (``receipts.py``).
        trace: the context of the caller's span, if it has one (``client/tracing.py``).
        holds: the znodes of the holds that guard the call, with the chroot; its save checks them.
    """

    id: str
    date_ms: int
    actor: Actor
    asked: bytes
    is_query: bool
    joint: Joint | None
    xid: int = 0
    heard: int = 0
    fence: int = 0
    left_ms: int = 0
    is_repeat: bool = False
    receipt: Annotated[bytes, Meta(max_length=RECEIPT_BYTES)] = b""
    trace: Annotated[bytes, Meta(max_length=TRACE_BYTES_MAX)] = b""
    holds: Annotated[tuple[str, ...], Meta(max_length=HOLDS_MAX)] = ()


class Over(Struct, array_like=True, tag=3):
    """Tells an actor that has joined a transaction how that transaction has ended."""

    actor: Actor
    joint: bytes
    ending: Ending


class Heard(Struct, array_like=True, tag=4):
    """Acknowledges ``heard`` replies in total. ``is_probe`` asks for a reply with the xid 0."""

    heard: int
    is_probe: bool


class Reply(Struct, array_like=True, tag=5, gc=False):
    """A worker's reply to one attempt of a call.

    Attributes:
        answer: as in ``objects/wire.py``.
        changes: for a joined call, its uncommitted changes and those of its callees.
        doom: if set, the answer with which the whole transaction must fail.
        lost: the connections on which a joined call got no reply.
    """

    xid: int
    status: Status
    answer: bytes = b""
    changes: list[Change] = []
    doom: bytes = b""
    lost: list[int] = []


class Behind(Struct, array_like=True, tag=6):
    """A deadlock probe: tells the target of a joined call which actors wait for that call.

    Attributes:
        actors: the blocked actors, each with the youngest transaction in its chain of waits.
    """

    actor: Actor
    joint: bytes
    actors: list[tuple[Actor, Age]]


Frame: TypeAlias = Hello | Proof | Ask | Over | Heard | Reply | Behind

_decode: Final = msgpack.Decoder(Frame).decode
_encode: Final = msgpack.Encoder().encode


def digest(secret: bytes, role: bytes, address: str, *nonces: bytes) -> bytes:
    """Return a handshake's HMAC. It covers the worker's address, so it cannot be relayed."""
    return hmac.digest(secret, msgpack.encode([role, address, nonces]), "sha256")


class Channel(ABC):
    """One end of a caller-worker connection: parses frames, and batches outgoing ones."""

    def __init__(self, host: Host) -> None:
        self.is_trusted = self.is_closed = self.is_congested = False
        self._host = host
        self._pipe: Pipe | LocalPipe | None = None
        self._unread = bytearray()
        self._out: list[Frame] = []
        self._is_flush_due = False
        self._stop_waiting = host.later(HANDSHAKE_MS, self._end_handshake)

    @abstractmethod
    def _on_frame(self, frame: Frame) -> None: ...

    @abstractmethod
    def _on_part_of_frame(self) -> None: ...

    @abstractmethod
    def _on_closed(self, reason: str) -> None: ...

    def _end_handshake(self) -> None:
        if not self.is_trusted:
            self.close(f"no handshake within {HANDSHAKE_MS} ms")

    def on_opened(self, pipe: Pipe | LocalPipe) -> None:
        """Attach the newly opened connection; abort it if this channel is already closed."""
        self._pipe = pipe
        if self.is_closed:
            pipe.abort()

    def on_data(self, data: bytes) -> None:
        """Buffer received bytes and handle each complete frame; close on an invalid one."""
        unread, at = self._unread, 0
        unread += data
        self._is_flush_due = True
        while len(unread) >= at + 4 and not self.is_closed:
            end = at + 4 + int.from_bytes(unread[at : at + 4])
            if end - at - 4 > (FRAME_BYTES_MAX if self.is_trusted else HANDSHAKE_BYTES_MAX):
                return self.close("it has sent a frame that is too large")
            if end > len(unread):
                break
            try:
                frame = _decode(unread[at + 4 : end])
            except msgspec.DecodeError, UnicodeError, RecursionError:
                return self.close("it has sent a malformed frame")
            at = end
            self._on_frame(frame)
        del unread[:at]
        if unread and self.is_trusted:
            self._on_part_of_frame()
        return self.flush()

    def on_frames(self, frames: list[Frame]) -> None:
        """Handle frames from a ``LocalPipe``."""
        self._is_flush_due = True
        for frame in frames:
            if not self.is_closed:
                self._on_frame(frame)
        self.flush()

    def put(self, frame: Frame, *, at_once: bool = False) -> None:
        """Send a frame, unless the connection is closed. Nobody may change it afterwards."""
        self._out.append(frame)
        if len(self._out) >= BURST_MAX:
            self._write_out()
        elif not self._is_flush_due:
            if at_once:
                self._write_out()
            else:
                self._is_flush_due = True
                self._host.later(0, self.flush)

    def flush(self) -> None:
        """Write the buffered frames to the connection."""
        self._is_flush_due = False
        self._write_out()

    def _write_out(self) -> None:
        out, self._out = self._out, []
        if not out or self._pipe is None or self.is_closed:
            return
        if isinstance(self._pipe, LocalPipe):
            self._pipe.deliver(out)
        else:
            self._pipe.write(b"".join([len(it).to_bytes(4) + it for it in map(_encode, out)]))

    def close(self, reason: str) -> None:
        """End the connection; idempotent."""
        if not self.is_closed:
            self.is_closed = True
            self._stop_waiting()
            pipe, self._pipe = self._pipe, None  # they would form a cycle
            if pipe is not None:
                pipe.abort()
            self._on_closed(reason)


class LocalPipe:
    """Connects a caller and a worker in the same process. It passes frames without encoding."""

    def __init__(self, host: Host, other: Channel) -> None:
        self._host, self._other = host, other

    def deliver(self, frames: list[Frame]) -> None:
        """Give frames to the other end, in a later iteration of the event loop."""
        self._host.later(0, partial(self._other.on_frames, frames))

    def abort(self) -> None:
        """Close the other end."""
        self._host.later(0, lambda: self._other.close("it closed the connection"))
