"""Writes that wait for a prepared transaction, a runner or caches, as replicated state.

A write that meets a lock (docs/internals/groups-protocol.md) is *parked* with all later writes of
its session, and so is the end of a session. So is a write that needs users' code, until the log has
its effect (``objects/effects.py``), and one that meets the mark of a cache (``caches/marks.py``).
``service/parking_state_machine.py`` then applies them, session by session. An attachment drops
them: they were not answered, so they may be lost.

Invariants:
    * a session's parked frames are from its present owner, in the order in which they were sent
    * nothing depends on how the frames were divided into runs
    * a session whose first parked frame is ``closeSession`` is over for its client, and stays so
    * but for those frames, at most ``PARKED_BYTES_MAX`` are parked
"""

from collections.abc import Container
from typing import Final

from quorate.fast_zlib import crc32
from quorate.protocol.integers import int32_at
from quorate.protocol.jute import INT, LONG, Reader, encode_buffer, encode_strings
from quorate.protocol.zookeeper import OpCode, encode_request

PARKED_BYTES_MAX: Final = 128 << 20
"""A last resort, for writes that were on their way when a lock was taken: nodes hold back others
long before (``service/limits/parking_room.py``). A session that would pass it loses its parked
writes, and its connection.
"""

RUNNER: Final = b"runner"
"""Stands in place of a locked path for a write that waits for its effect."""

_CLOSE: Final = int(OpCode.CLOSE_SESSION)
_OPCODE_AT: Final = 8
END_FRAME: Final = encode_request(0, _CLOSE)
"""Stands for an expiry."""


class Parked:
    """The parked writes of one session.

    Attributes:
        paths: the locks that the first write has met.
        runs: the frames. None at all: they were over the limit, and later ones are lost too.
        size_bytes: of the frames.
        checksum: of the frames, for the digest.
        growth_bytes: its part of ``Parking.growth_bytes``.
        applied_bytes: of the frames before these that were parked with them; not replicated.
    """

    __slots__ = ("applied_bytes", "checksum", "growth_bytes", "paths", "runs", "size_bytes")

    def __init__(self) -> None:
        self.paths: list[bytes] = []
        self.runs: list[bytes] = []
        self.size_bytes = self.checksum = self.growth_bytes = self.applied_bytes = 0

    @property
    def needs_runner(self) -> bool:
        """Whether the first write waits for its effect."""
        return bool(self.paths) and self.paths[0] == RUNNER

    @property
    def is_ending(self) -> bool:
        """Whether the end of the session waits."""
        return bool(self.runs) and int32_at(self.runs[0], _OPCODE_AT) == _CLOSE


class Parking:
    """The parked writes of all sessions.

    Attributes:
        sessions: in the order of parking.
        waits: how many sessions wait for each path; a prepare must not lock it.
        size_bytes: of all frames.
        growth_bytes: this node's estimate of what they add to the data; not replicated.
        unsized: by session, the runs that this estimate lacks.
    """

    __slots__ = ("growth_bytes", "sessions", "size_bytes", "unsized", "waits")

    def __init__(self) -> None:
        self.sessions: dict[int, Parked] = {}
        self.waits: dict[bytes, int] = {}
        self.unsized: dict[int, list[bytes]] = {}
        self.size_bytes = self.growth_bytes = 0

    def park(self, session_id: int, frames: bytes, path: bytes) -> None:
        """The first of these frames has met the lock of ``path``."""
        assert session_id not in self.sessions
        parked = self.sessions[session_id] = Parked()
        self._wait_for(parked, path)
        if int32_at(frames, _OPCODE_AT) == _CLOSE:
            self._append(session_id, parked, frames[: 4 + int32_at(frames, 0)])
        else:
            self._append_within_limit(session_id, parked, frames)

    def keeps_behind(self, session_id: int, frames: bytes) -> bool:
        """Whether these frames must not be applied now, because earlier ones are parked."""
        parked = self.sessions.get(session_id)
        if parked is not None and parked.runs and not parked.is_ending:
            self._append_within_limit(session_id, parked, frames)
        return parked is not None

    def is_ending(self, session_id: int) -> bool:
        """Whether only a lock keeps this session in the tree."""
        parked = self.sessions.get(session_id)
        return parked is not None and parked.is_ending

    def drop(self, session_id: int) -> Parked | None:
        """Remove and return what a session has parked."""
        parked = self.sessions.pop(session_id, None)
        if parked is not None:
            self.size_bytes -= parked.size_bytes
            self.growth_bytes -= parked.growth_bytes
            self.unsized.pop(session_id, None)
            for path in parked.paths:
                self.waits[path] -= 1
                if not self.waits[path]:
                    del self.waits[path]
        return parked

    def freed(self, locks: Container[bytes]) -> list[int]:
        """The sessions whose first write should be tried again."""
        return [
            session_id
            for session_id, parked in self.sessions.items()
            if parked.paths and parked.paths[0] not in locks and not parked.needs_runner
        ]

    def keep_waits(self, session_id: int, before: Parked) -> None:
        """A write that is parked again keeps its claims, or two locks could starve it in turn."""
        parked = self.sessions.get(session_id)
        if parked is None:
            return
        parked.applied_bytes = before.applied_bytes + before.size_bytes - parked.size_bytes
        if parked.size_bytes == before.size_bytes:
            for path in before.paths:
                if path not in parked.paths:
                    self._wait_for(parked, path)

    def _wait_for(self, parked: Parked, path: bytes) -> None:
        parked.paths.append(path)
        self.waits[path] = self.waits.get(path, 0) + 1

    def _append_within_limit(self, session_id: int, parked: Parked, frames: bytes) -> None:
        if self.size_bytes + len(frames) <= PARKED_BYTES_MAX:
            self._append(session_id, parked, frames)
        else:
            self.drop(session_id)
            self.sessions[session_id] = Parked()

    def _append(self, session_id: int, parked: Parked, frames: bytes) -> None:
        self.unsized.setdefault(session_id, []).append(frames)
        parked.runs.append(frames)
        parked.size_bytes += len(frames)
        parked.checksum = crc32(frames, parked.checksum)
        self.size_bytes += len(frames)

    def rows(self, *, for_digest: bool = False) -> list[bytes]:
        """For a snapshot, without a copy of the frames; or with checksums in their place."""
        rows = [INT.pack(len(self.sessions))]
        for session_id, parked in self.sessions.items():
            rows += (LONG.pack(session_id), encode_strings(parked.paths))
            if for_digest:
                rows.append(encode_buffer(LONG.pack(parked.checksum)))
            else:
                rows.append(INT.pack(parked.size_bytes))
                rows += parked.runs
        return rows

    def read(self, reader: Reader) -> None:
        """Add what ``rows`` made; raises ``RemoteProtocolError`` if it is malformed."""
        for _ in range(reader.count(16)):
            session_id = reader.int64()
            parked = self.sessions[session_id] = Parked()
            for path in reader.strings():
                self._wait_for(parked, path)
            if frames := reader.string():
                self._append(session_id, parked, frames)
