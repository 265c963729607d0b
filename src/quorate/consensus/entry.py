"""Log entries, snapshot metadata, persistence steps and recovered state.

Plain values, shared by engines (which decide), storage (which writes) and the drivers between
them. This module knows no engine: ``epoch`` is Raft's term, a Paxos ballot or a ZAB epoch, and an
engine's private durable state travels as opaque bytes.

Invariants:
    * indexes start at 1 and have no gaps; 0 means "before the log"
    * epochs never fall along the log
    * the payload bytes of an entry never change, on any node, from proposal to apply
"""

from dataclasses import dataclass, field
from enum import IntEnum
from typing import Final, NamedTuple

from quorate.errors import CorruptData

ANY_INDEX: Final = (1 << 63) - 1
"""Beyond the end of every log."""


class EntryKind(IntEnum):
    """What an entry's payload is."""

    NOOP = 0  # a new leadership's first entry; empty payload
    BATCH = 1  # for the state machine; encoded by replication/
    CONFIGURATION = 2  # membership; encoded by consensus/configuration.py
    WITHHELD = 3  # a BATCH that a witness need not keep; empty payload


WITHHELD_BODY = b"withheld: this node votes and keeps no data\n"
"""What a witness stores in place of a snapshot's body."""


@dataclass(slots=True, unsafe_hash=True, init=False)
class Entry:
    """One position of the replicated log. Never changed once made.

    Not ``frozen`` only because freezing makes building one three times slower. The constructor is
    written out, as for all classes that every write makes, so that mypyc compiles it.
    """

    index: int
    epoch: int
    kind: int  # an EntryKind
    payload: bytes

    def __init__(self, index: int, epoch: int, kind: int, payload: bytes) -> None:
        self.index = index
        self.epoch = epoch
        self.kind = kind
        self.payload = payload


@dataclass(frozen=True, slots=True)
class SnapshotMeta:
    """Identity of a snapshot: the state after applying ``index``, exactly.

    ``configuration`` is the encoded membership as of ``index``: a snapshot replaces the
    configuration entries it covers (Raft §7).
    """

    index: int
    epoch: int
    configuration: bytes


class SnapshotChunk(NamedTuple):
    """A chunk of an incoming snapshot, to be written at ``offset``.

    ``last`` completes the file: it must become durable under its final name before the log it
    replaces is dropped. With ``discard_log`` the whole log goes (Raft Fig. 13 rule 7); without,
    the entries after ``meta.index`` stay (rule 6). ``identity`` is an opaque fingerprint of the
    snapshot's bytes; empty if the sender's storage provides none.
    """

    meta: SnapshotMeta
    offset: int
    data: bytes
    last: bool
    discard_log: bool
    identity: bytes = b""


class PartialSnapshot(NamedTuple):
    """A partly received snapshot found at start-up; its first ``size_bytes`` are valid."""

    meta: SnapshotMeta
    identity: bytes
    size_bytes: int


@dataclass(slots=True, init=False)
class Persist:
    """One step of persistence, carried out in the order of the fields, then fsynced as one.

    Steps are carried out in the order of ``sequence`` (1, 2, 3 ... per process); several may share
    one fsync. ``Persisted(sequence)`` promises that this step and all before it are durable.

    Attributes:
        sequence: number of this step.
        hard_state: the engine's private durable state (Raft: term, vote), replaced as a whole.
        truncate_from: entries at and after this index are removed (a real conflict).
        entries: appended after the truncation; first index = last index + 1.
        chunk: a chunk of an incoming snapshot.
        compact_to: entries up to this index may be discarded: a durable snapshot covers them.
        is_repaired: the damage or doubt in ``Recovered`` is over; storage may drop its marker.
    """

    sequence: int
    hard_state: bytes | None
    truncate_from: int | None
    entries: list[Entry]
    chunk: SnapshotChunk | None
    compact_to: int | None
    is_repaired: bool

    def __init__(
        self,
        sequence: int,
        hard_state: bytes | None = None,
        truncate_from: int | None = None,
        entries: list[Entry] | None = None,
        chunk: SnapshotChunk | None = None,
        compact_to: int | None = None,
        is_repaired: bool = False,
    ) -> None:
        self.sequence = sequence
        self.hard_state = hard_state
        self.truncate_from = truncate_from
        self.entries = [] if entries is None else entries
        self.chunk = chunk
        self.compact_to = compact_to
        self.is_repaired = is_repaired


@dataclass(frozen=True, slots=True)
class Damage:
    """Data loss found in a damaged data directory.

    Entries that this node acknowledged as durable may be missing from the end of the recovered log.

    Attributes:
        is_hard_state_known: the recovered hard state is the newest that was ever durable. If false,
            a later vote may be lost.
        reason: what is damaged, and where.
        is_reverted: the directory is intact, but in an earlier state. Later votes may be lost, and
            the engine makes up for them.
    """

    is_hard_state_known: bool
    reason: str
    is_reverted: bool = False

    def refuse_lost_vote(self) -> None:
        """Stop a node that may have forgotten a vote, and so could help two leaders at once.

        Asking every other voter for its term would not do: the lost entries may have changed the
        voters.

        Raises:
            CorruptData: a vote may be lost.
        """
        if not self.is_hard_state_known:
            raise CorruptData(
                "hard state",
                0,
                f"{self.reason}. Its last vote may be lost, too, so it must not come back under "
                "its id: remove this node from the cluster and let it join as a new one",
            )


@dataclass(slots=True)
class Recovered:
    """What a data directory held at start; an empty directory gives the defaults.

    ``entries`` follow the snapshot without a gap; some may also lie at or before its index.
    ``partial`` is newer than the snapshot, and not part of the state. With ``damage``, the data is
    valid but incomplete until a step with ``is_repaired`` is persisted. Until then too,
    acknowledged entries up to ``doubted_index`` may have been cut with the log's last group.
    """

    hard_state: bytes | None = None
    snapshot: SnapshotMeta | None = None
    entries: list[Entry] = field(default_factory=list)
    partial: PartialSnapshot | None = None
    damage: Damage | None = None
    doubted_index: int = 0
