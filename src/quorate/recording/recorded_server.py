"""A server that records each input before it processes it.

It is a subclass, compiled with its base, so a node that does not record pays nothing. Frequent
inputs have records of their own; the others are images of their arguments.

Invariant: every public method of the server is overridden here, or changes nothing.
"""

from collections.abc import Iterable, Iterator

from quorate.consensus.entry import SnapshotMeta
from quorate.protocol.extensions import SocketAddress
from quorate.recording import tape
from quorate.recording.credentials import CredentialFilter
from quorate.recording.image import encode
from quorate.recording.tape import Tape
from quorate.replication.turn import SnapshotJob
from quorate.service.controls import Control
from quorate.service.monitoring.audit_trail import AuditRecord
from quorate.service.server import CoordinationServer, ServerTurn


class RecordedServer(CoordinationServer):
    """See the module. Call ``record_to`` before the first input."""

    _tape: Tape
    _filters: dict[int, CredentialFilter]

    def record_to(self, destination: Tape) -> None:
        """Set where the records go."""
        self._tape = destination
        self._filters = {}

    def _call(self, name: str, *arguments: object) -> None:
        self._tape.add(tape.CALL, 0, 0, encode((name, arguments)))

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

    def client_received(self, connection: int, data: bytes, clock_ms: int) -> None:
        credentials = self._filters.get(connection)
        if credentials is not None:  # else the server ignores the bytes, too
            self._tape.add(tape.CLIENT, connection, clock_ms, credentials.filter(data))
        super().client_received(connection, data, clock_ms)

    def client_closed(self, connection: int, by_client: bool = False) -> None:
        self._filters.pop(connection, None)
        self._call("client_closed", connection, by_client)
        super().client_closed(connection, by_client)

    def tick(self, now_ms: int, wall_ms: int) -> None:
        self._tape.add(tape.TICK, now_ms, wall_ms)
        super().tick(now_ms, wall_ms)

    def observe_clock(self, now_ms: int) -> None:
        self._tape.add(tape.CLOCK, now_ms)
        super().observe_clock(now_ms)

    def peer_received(self, peer: int, channel: int, payload: bytes) -> None:
        self._tape.add(tape.PEER, peer, channel, payload)
        super().peer_received(peer, channel, payload)

    def persisted(self, sequence: int) -> None:
        self._tape.add(tape.PERSISTED, sequence)
        super().persisted(sequence)

    def ask_for_snapshot(self) -> int:
        self._call("ask_for_snapshot")
        return super().ask_for_snapshot()

    def ask_read_barrier(self) -> int:
        self._call("ask_read_barrier")
        return super().ask_read_barrier()

    def end_commit_delay(self, wait: int) -> None:
        self._tape.add(tape.END_DELAY, wait)
        super().end_commit_delay(wait)

    def take_audit_records(self) -> list[AuditRecord]:
        self._call("take_audit_records")
        return super().take_audit_records()

    def control(self, event: Control) -> None:
        self._call("control", event)
        super().control(event)
