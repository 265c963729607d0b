"""Mutants of storage: durability, full disks, recovery and repair."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from quorate.consensus.engine import HardStatePersisted
from quorate.consensus.entry import Damage, Persist, SnapshotChunk
from quorate.consensus.raft import doubt, engine, sending
from quorate.consensus.raft.messages import Append, AppendReply, VoteRequest
from quorate.consensus.raft.state import RaftState
from quorate.errors import DiskFailed
from quorate.lab.mutants.mutant import Group as MutantGroup
from quorate.lab.mutants.mutant import overriding, replacing
from quorate.lab.simulation.model import host, links
from quorate.lab.simulation.model.disk import VirtualDisk
from quorate.lab.simulation.model.host import Host
from quorate.protocol import peer
from quorate.storage import record, recovery, snapshot_file, store
from quorate.storage.record import (
    GROUP_HEADER_BYTES,
    RECORD_HEADER_BYTES,
    Group,
    Record,
    RecordKind,
    decode_group_header,
)
from quorate.storage.recovery import LogState
from quorate.storage.snapshot import PayloadWriter
from quorate.storage.space import SpaceGauge, Write
from quorate.storage.store import Store
from quorate.storage.wal import Wal

GROUP = MutantGroup("disks")


# ---- becoming durable ----------------------------------------------------------------------------


@GROUP.mutant(Host, "_pump_disk", "Raft Fig. 2; known bug of PySyncObj")
def confirms_before_the_fsync(original: Any, self: Host) -> None:
    """A step is confirmed only after the disk has synced it."""

    def confirm(sequence: int) -> None:
        self.checkers.durability.on_confirmed(self.node_id, sequence)
        self.core.persisted(sequence)
        self.drive()

    if self._queue and not self._disk_busy:
        self._soon(0, partial(confirm, self._queue[-1].sequence))
        original(self)


@GROUP.mutant(Wal, "_write", "Pillai et al. 2014")
def writes_the_log_without_fsync(original: Any, self: Any, *arguments: Any) -> None:
    """A group of the write-ahead log is synced before it counts."""
    with overriding(self, "_file", _Unsynced(self._file)):
        original(self, *arguments)


class _Unsynced:
    """A file that is written and not synced."""

    def __init__(self, file: Any) -> None:
        self.write_through = file.write


@GROUP.mutant(VirtualDisk, "sync_directory", "Pillai et al. 2014")
def never_syncs_the_directory(self: VirtualDisk) -> None:
    """The directory is synced before the node relies on a created or renamed file."""
    self.enter("write", "")


@GROUP.mutant(Wal, "_sync_directory", "Pillai et al. 2014")
def never_syncs_the_names_of_segments(_self: Wal) -> None:
    """A new WAL segment's name is durable before a group in it is confirmed."""


@GROUP.mutant(PayloadWriter, "__init__", "Pillai et al. 2014")
def writes_snapshots_without_fsync(original: Any, self: Any, *arguments: Any) -> None:
    """A snapshot gets its final name after its bytes are durable."""
    original(self, *arguments)
    self.file.sync = _nothing


def _nothing() -> None:
    """Nothing is done."""


@GROUP.mutant(Store, "persist", "Raft Fig. 2; known bug of PySyncObj")
def never_writes_the_hard_state(original: Any, self: Store, steps: Sequence[Persist]) -> None:
    """Term and vote go to the disk with everything else."""
    original(self, [replace(step, hard_state=None) for step in steps])


@GROUP.mutant(Store, "_persist_chunk", "known bug of openraft")
def drops_the_log_before_the_snapshot_is_durable(
    original: Any, self: Store, chunk: SnapshotChunk, records: list[Record]
) -> list[Record]:
    """The log forgets what a snapshot covers only after the snapshot is durable."""
    index, epoch = chunk.meta.index, chunk.meta.epoch
    if chunk.last:
        self._wal.append(records)
        is_gone = chunk.discard_log or index >= self._wal.state.next_index
        kind = RecordKind.RESET if is_gone else RecordKind.COMPACT
        self._wal.append([(kind, 0, epoch, index, b"")])
        records = []
    rest: list[Record] = original(self, chunk, records)
    return rest


@GROUP.mutant(Wal, "drop_unneeded", "docs/internals/wal-format.md")
def recycles_segments_that_are_needed(original: Any, self: Wal) -> None:
    """A segment is used again when a durable snapshot covers all its entries."""
    for segment in self._segments[:-1]:
        segment.last_index = 0
    original(self)


@GROUP.mutant(Wal, "_write", "Rebello et al. 2020 (fsync failures)")
def tries_a_failed_fsync_again(original: Any, self: Any, *arguments: Any) -> None:
    """After a failed fsync nothing that was written counts: the node stops."""
    with overriding(self, "_file", _RetriedSync(self._file)):
        original(self, *arguments)


class _RetriedSync:
    """A file that retries a failed fsync."""

    def __init__(self, file: Any) -> None:
        self._file = file

    def write_through(self, offset: int, data: bytes) -> None:
        self._file.write(offset, data)
        try:
            self._file.sync()
        except DiskFailed:
            self._file.sync()


# ---- full disks ----------------------------------------------------------------------------------

_SPACE = ("disk", "crash")


@GROUP.mutant(Store, "has_capacity", "charybdefs; docs/reference/disks.md", _SPACE)
def writes_without_asking_for_room(_self: Store, _steps: Sequence[Persist]) -> bool:
    """Nothing of a group is written before there is space for all of it, and for the next vote."""
    return True


@GROUP.mutant(SpaceGauge, "update", "docs/reference/disks.md", _SPACE)
def never_notices_that_there_is_space_again(
    original: Any, self: SpaceGauge, free_bytes: int
) -> bool:
    """A node rechecks a full disk and resumes by itself when there is space."""
    return not self.is_full and original(self, free_bytes)


@GROUP.mutant(engine._ON_MESSAGE, Append, "docs/reference/disks.md", _SPACE)
def skips_batches_for_which_there_is_no_space(
    original: Any, state: RaftState, sender: int, message: Append
) -> None:
    """A follower with a full disk acknowledges only what it has stored without a gap."""
    original(state, sender, message)
    if state.disk.is_full and state.leader == sender:
        match = message.prev_index + len(message.entries)
        state.send(sender, AppendReply(state.term, match))


@GROUP.mutant(host, "next_write", "Raft Fig. 2; storage/space.py", _SPACE)
def writes_entries_ahead_of_votes(
    original: Any, waiting: list[Persist], has_capacity: Callable[..., bool]
) -> Write:
    """Nothing is written ahead of a hard state that was submitted before it."""
    steps, is_ahead = original(waiting, has_capacity)
    votes = [step.hard_state for step in steps if step.hard_state is not None]
    if votes and any(step.entries for step in steps):
        waiting.insert(0, Persist(steps[-1].sequence, hard_state=votes[-1]))
        steps = [replace(step, hard_state=None) for step in steps]
    return Write(steps, is_ahead=is_ahead)


@GROUP.mutant(engine._ON_EVENT, HardStatePersisted, "Raft Fig. 2; storage/space.py", _SPACE)
def takes_entries_for_durable_with_the_vote(
    original: Any, state: RaftState, event: HardStatePersisted
) -> None:
    """A hard state that was written ahead says nothing about the entries that wait."""
    state.disk.durable_index = state.disk.submitted_index
    original(state, event)


# ---- recovery ------------------------------------------------------------------------------------


@GROUP.mutant(Wal, "_renew_tail", "Rebello et al. 2020 (fsync failures)")
def trusts_what_only_the_page_cache_holds(_self: Wal, _begin: int) -> None:
    """The newest group, which a killed process may not have synced, is written anew at start."""


@GROUP.mutant(LogState, "after", "Raft Fig. 2")
def reads_the_oldest_hard_state(
    original: Any, self: LogState, records: Sequence[Record]
) -> LogState:
    """The newest term and vote in the log count."""
    if self.hard_state is not None:
        records = [known for known in records if known[0] != RecordKind.HARD_STATE]
    state: LogState = original(self, records)
    return state


@GROUP.mutant(
    recovery, "decode_group", "docs/internals/wal-format.md; LevelDB and etcd check theirs"
)
def accepts_torn_records(
    data: bytes, offset: int, *, key: int, sequence: int, chain: int
) -> Group | None:
    """A record whose checksum is wrong was torn by a crash and is cut off."""
    header = decode_group_header(data, offset, key)
    if header is None or (header.sequence, header.before) != (sequence, chain):
        return None
    position, records, chain = offset + GROUP_HEADER_BYTES, list[Record](), header.chain
    end = position + header.length
    while position < min(end, len(data)):
        (chain,) = record._CRC.unpack_from(data, position)
        body = record._BODY.unpack_from(data, position + record._CRC.size)
        start = position + RECORD_HEADER_BYTES
        position = start + body[0]
        records.append((body[1], body[2], body[3], body[4], data[start:position]))
    return Group(records, end, chain, sequence + 1)


@GROUP.mutant(recovery, "find_later_group", "protocol-aware recovery, FAST '18")
def cuts_damage_off_as_if_torn(*_: Any, **__: Any) -> int:
    """Damage before groups that were acknowledged is refused, not cut off with them."""
    return -1


# A compressed payload has a checksum of its own.
_UNCOMPRESSED = replacing(
    host, "SMALL_STORAGE", lambda original: replace(original, snapshot_compression=0)
)


@GROUP.mutant(snapshot_file, "crc32", "CORDS, FAST '17", ("damage", "crash"), also=[_UNCOMPRESSED])
def restores_damaged_snapshots(*_: Any) -> int:
    """A snapshot's bytes are checked before they become state."""
    return 0


@GROUP.mutant(Store, "check_peer", "dissertation §3.8")
def takes_a_wiped_node_back(*_: Any) -> None:
    """A node that lost its disk does not come back under its old id."""


@GROUP.mutant(store, "replace", "dissertation §6.3")
def starts_again_under_the_same_incarnation(thing: Any, **changes: Any) -> Any:
    """Each start of a node gets a higher incarnation."""
    if "incarnation" in changes:
        changes["incarnation"] = max(1, thing.incarnation)
    return replace(thing, **changes)


def _hello_frame() -> bytes:
    hello = peer.Hello("simulated", 1, "directory", 1, 1).encode()
    return b"".join(peer.encode_frame(peer.HELLO_CHANNEL, hello))


@GROUP.mutant(peer, "crc32", "peer protocol", also=[replacing(links, "_HELLO", _hello_frame)])
def delivers_damaged_frames(*_: Any) -> int:
    """A frame between nodes whose checksum is wrong is never delivered."""
    return 0


_REPAIRS = ("repair",)
"""These mutants show only if damage hits data that a majority needs at that moment."""


# ---- repair --------------------------------------------------------------------------------------


@GROUP.mutant(engine._ON_MESSAGE, VoteRequest, "protocol-aware recovery, FAST '18", _REPAIRS)
def votes_with_a_damaged_disk(
    original: Any, state: RaftState, sender: int, message: VoteRequest
) -> None:
    """A node that lost entries does not vote until it is repaired."""
    kept, state.repair = state.repair, None
    original(state, sender, message)
    state.repair = kept


@GROUP.mutant(Damage, "refuse_lost_vote", "protocol-aware recovery, FAST '18", _REPAIRS)
def speaks_with_a_lost_vote(_self: Damage) -> None:
    """A node that may have lost its vote does not start."""


@GROUP.mutant(store, "_recover", "protocol-aware recovery, FAST '18", _REPAIRS)
def says_nothing_of_what_it_lost(original: Any, *arguments: Any, **options: Any) -> Any:
    """A node that set damage aside knows that entries are missing."""
    wal, recovered = original(*arguments, **options)
    recovered.damage = None
    return wal, recovered


@GROUP.mutant(sending, "forget_match", "protocol-aware recovery, FAST '18", _REPAIRS)
def trusts_what_a_damaged_node_acknowledged(_leading: Any, _peer: Any, _last_index: int) -> None:
    """A leader forgets what a damaged node had acknowledged, and sends it again."""


# ---- a cut last group ----------------------------------------------------------------------------

_CUT = "protocol-aware recovery, FAST '18; docs/reference/disks.md"


@GROUP.mutant(recovery, "entries_in_doubt", _CUT, _REPAIRS)
def cuts_the_last_group_in_silence(*_: Any) -> int:
    """A node that cuts a begun group knows that it may have acknowledged it."""
    return 0


@GROUP.mutant(store, "save_doubt", _CUT, _REPAIRS)
def forgets_a_doubt_at_the_next_start(*_: Any) -> None:
    """A doubt is durable before the cut group is overwritten."""


@GROUP.mutant(Wal, "append", _CUT, _REPAIRS)
def writes_a_vote_only_once(original: Any, self: Wal, records: list[Record]) -> None:
    """A new term or vote is in two groups before it counts."""
    with overriding(self, "append", bool):
        original(self, records)


@GROUP.mutant(doubt, "is_uncovered", _CUT, _REPAIRS)
def votes_as_if_nothing_was_cut(*_: Any) -> bool:
    """A node in doubt marks its vote for a log that may lack what it cut."""
    return False


@GROUP.mutant(doubt, "is_decisive", _CUT, _REPAIRS)
def counts_votes_in_doubt_fully(*_: Any) -> bool:
    """A majority that needs a vote in doubt elects only if all voters have answered."""
    return True


@GROUP.mutant(doubt, "have_all_answered", _CUT, _REPAIRS)
def waits_for_ever_after_torn_writes(*_: Any) -> bool:
    """Nodes in doubt elect a leader once all voters have answered."""
    return False
