"""A server that records each input before it processes it.

It is a subclass, compiled with its base, so a node that does not record pays nothing. Frequent
inputs have records of their own; the others are images of their arguments.

Invariant: every public method of the server is overridden here, or is one of ``QUERIES``.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Iterator
from typing import Final

from quorate.consensus.change import Change
from quorate.consensus.engine import LogRead, SnapshotRead
from quorate.consensus.entry import SnapshotMeta
from quorate.protocol.extensions import SocketAddress
from quorate.protocol.members_text import ServerLine
from quorate.protocol.zookeeper import ErrorCode
from quorate.recording import tape
from quorate.recording.credentials import CredentialFilter
from quorate.recording.image import encode
from quorate.recording.tape import Tape
from quorate.replication.turn import SnapshotJob
from quorate.service.audit_trail import AuditRecord
from quorate.service.server import CoordinationServer, ServerTurn

QUERIES: Final = (
    *("configuration", "health", "incarnation_of", "is_idle", "is_quiet", "is_serving", "mode"),
    *("progress", "status", "why_not_level", "why_not_serving"),
    *("has_calls_to_replay", "has_left_environment"),
)
"""Methods that change nothing."""


class RecordedServer(CoordinationServer):
    """See the module. Call ``record_to`` before the first input."""

    _tape: Tape
    _filters: dict[int, CredentialFilter]

    def record_to(self, destination: Tape) -> None:
        """Set where the records go."""
        self._tape = destination
        self._filters = {}

    def _call(self, name: str, *arguments: object, **keywords: object) -> None:
        self._tape.add(tape.CALL, 0, 0, encode((name, arguments, keywords)))

    def take(self) -> ServerTurn:
        self._tape.add(tape.TAKE)
        turn = super().take()
        self._tape.add(tape.OUTPUT, tape.output_checksum(turn))
        job = turn.save_snapshot
        if job is not None:
            turn.save_snapshot = SnapshotJob(job.meta, self._pulled(job.chunks))
        return turn

    def _pulled(self, chunks: Iterator[bytes]) -> Iterator[bytes]:
        self._tape.add(tape.PULL)
        for chunk in chunks:
            yield chunk
            self._tape.add(tape.PULL)

    def install(self, meta: SnapshotMeta, chunks: Iterable[bytes]) -> None:
        self._tape.add(tape.INSTALL, 0, 0, encode(meta))
        super().install(meta, self._loaded(chunks))

    def _loaded(self, chunks: Iterable[bytes]) -> Iterator[bytes]:
        for chunk in chunks:
            self._tape.add(tape.ANSWER, 0, 0, encode(chunk))
            yield chunk
        self._tape.add(tape.ANSWER, 0, 0, encode(None))

    def client_opened(
        self, connection: int, address: str, port: int = 0, local: SocketAddress = ("", 0)
    ) -> None:
        self._filters[connection] = CredentialFilter()
        self._call("client_opened", connection, address, port, local)
        super().client_opened(connection, address, port, local)

    def client_received(self, connection: int, data: bytes) -> None:
        credentials = self._filters.get(connection)
        if credentials is not None:  # else the server ignores the bytes, too
            self._tape.add(tape.CLIENT, connection, 0, credentials.filter(data))
        super().client_received(connection, data)

    def client_closed(self, connection: int, by_client: bool = False) -> None:
        self._filters.pop(connection, None)
        self._call("client_closed", connection, by_client)
        super().client_closed(connection, by_client)

    def note_members(self, lines: Iterable[ServerLine]) -> None:
        listed = list(lines)
        self._call("note_members", listed)
        super().note_members(listed)

    def tick(self, now_ms: int, wall_ms: int) -> None:
        self._tape.add(tape.TICK, now_ms, wall_ms)
        super().tick(now_ms, wall_ms)

    def observe_clock(self, now_ms: int) -> None:
        self._tape.add(tape.CLOCK, now_ms)
        super().observe_clock(now_ms)

    def client_refused(self) -> None:
        self._call("client_refused")
        super().client_refused()

    def client_certified(self, connection: int, subject: str) -> None:
        self._call("client_certified", connection, subject)
        super().client_certified(connection, subject)

    def client_congested(self, connection: int, congested: bool) -> None:
        self._call("client_congested", connection, congested)
        super().client_congested(connection, congested)

    def peer_opened(self, peer: int, reports: bool = True) -> None:
        self._call("peer_opened", peer, reports)
        super().peer_opened(peer, reports)

    def peer_failed(self, peer: int, reason: str) -> None:
        self._call("peer_failed", peer, reason)
        super().peer_failed(peer, reason)

    def peer_closed(self, peer: int) -> None:
        self._call("peer_closed", peer)
        super().peer_closed(peer)

    def peer_received(self, peer: int, channel: int, payload: bytes) -> None:
        self._tape.add(tape.PEER, peer, channel, payload)
        super().peer_received(peer, channel, payload)

    def persisted(self, sequence: int) -> None:
        self._tape.add(tape.PERSISTED, sequence)
        super().persisted(sequence)

    def hard_state_persisted(self, sequence: int) -> None:
        self._call("hard_state_persisted", sequence)
        super().hard_state_persisted(sequence)

    def disk_space(self, *, is_full: bool) -> None:
        self._call("disk_space", is_full=is_full)
        super().disk_space(is_full=is_full)

    def set_limits(self, level_offered: int, data_bytes_max: int) -> None:
        self._call("set_limits", level_offered, data_bytes_max)
        super().set_limits(level_offered, data_bytes_max)

    def snapshot_failed(self) -> None:
        self._call("snapshot_failed")
        super().snapshot_failed()

    def ask_for_snapshot(self) -> int:
        self._call("ask_for_snapshot")
        return super().ask_for_snapshot()

    def ask_read_point(self) -> int:
        self._call("ask_read_point")
        return super().ask_read_point()

    def snapshot_saved(self, meta: SnapshotMeta, size_bytes: int) -> None:
        self._call("snapshot_saved", meta, size_bytes)
        super().snapshot_saved(meta, size_bytes)

    def was_read(self, answer: SnapshotRead | LogRead) -> None:
        self._call("was_read", answer)
        super().was_read(answer)

    def announce(self) -> None:
        self._tape.add(tape.ANNOUNCE)
        super().announce()

    def end_commit_delay(self, wait: int) -> None:
        self._tape.add(tape.END_DELAY, wait)
        super().end_commit_delay(wait)

    def transfer_leadership(self, to: int = 0) -> None:
        self._call("transfer_leadership", to)
        super().transfer_leadership(to)

    def change_membership(self, token: Hashable, change: Change) -> None:
        self._call("change_membership", token, change)
        super().change_membership(token, change)

    def note_incarnation(self, node: int, incarnation: int) -> None:
        self._call("note_incarnation", node, incarnation)
        super().note_incarnation(node, incarnation)

    def introduce(self, node_id: int, address: str, client_address: str) -> None:
        self._call("introduce", node_id, address, client_address)
        super().introduce(node_id, address, client_address)

    def reconfig_done(self, token: int, code: ErrorCode | None, version: int = 0) -> None:
        self._call("reconfig_done", token, code, version)
        super().reconfig_done(token, code, version)

    def take_audit_records(self) -> list[AuditRecord]:
        self._call("take_audit_records")
        return super().take_audit_records()

    def reset_counters(self, *, server: bool) -> None:
        self._call("reset_counters", server=server)
        super().reset_counters(server=server)
