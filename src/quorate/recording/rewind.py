"""Rewinding: an earlier state, from a snapshot and the log after it.

The entries go through a real ``Replica`` and ``ClientService``, which have no peers and no clients.

Invariant: the state after an index is the one that every node had after it.

See docs/operations/backups.md#rewinding.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Final, NamedTuple

from quorate.consensus.configuration import Configuration
from quorate.consensus.entry import ANY_INDEX, Entry, EntryKind, Recovered, SnapshotMeta
from quorate.consensus.registry import DEFAULT_ENGINE, create_engine
from quorate.consensus.settings import EngineSettings
from quorate.errors import UsageError
from quorate.replication.batch import first_note_in, time_of
from quorate.replication.incarnations import INCARNATION_MAX
from quorate.replication.marks import highest_mark
from quorate.replication.replica import Replica
from quorate.replication.restore_wait import RestoreWait
from quorate.replication.snapshots import split_header, split_withheld
from quorate.replication.turn import ReplicaSettings
from quorate.service.restore_gap import RestoreGap
from quorate.service.service import ClientService
from quorate.service.settings import ServiceSettings
from quorate.storage.history import History
from quorate.tree.tree import Tree

_INCARNATION: Final = INCARNATION_MAX + 1
"""No node has had it, so no batch in the log is this replica's own."""
_ENTRIES_PER_TICK: Final = 64


class Until(NamedTuple):
    """Stop after this index, or before the first entry with a later date."""

    last: int = ANY_INDEX
    date_ms: int = ANY_INDEX


class Base(NamedTuple):
    """A state to begin with: a backup, a node's snapshot, or the empty tree."""

    name: str
    meta: SnapshotMeta
    date_ms: int
    chunks: Callable[[], Iterable[bytes]]

    def precedes(self, until: Until) -> bool:
        """Whether it holds nothing from after that point."""
        return self.meta.index <= until.last and self.date_ms <= until.date_ms


BEGINNING: Final = Base("the empty tree", SnapshotMeta(0, 0, b""), 0, partial(iter, ()))


def base_of(name: str, meta: SnapshotMeta, chunks: Callable[[], Iterable[bytes]]) -> Base:
    """Read the date of a snapshot; raises ``UsageError`` if it is a witness's."""
    is_withheld, whole = split_withheld(chunks())
    if is_withheld:
        raise UsageError(f"{name} is from a witness, which holds no data; use another node")
    state = split_header(whole)[0]
    return Base(name, meta, state.date_ms(state.time_ms), chunks)


def commit_in(entry: Entry) -> int:
    """The index up to which a log with this entry is committed, as far as the entry tells."""
    return highest_mark(first_note_in(entry.payload)) if entry.kind == EntryKind.BATCH else 0


class Rewind:
    """Applies a history to a base, in ``tree``.

    Attributes:
        index, date_ms: of the last entry that was applied.
        reach: the last entry that can be applied.
        has_arrived: ``run`` has stopped at its point, and not for lack of entries.

    Raises:
        UsageError: the log does not continue the base.
    """

    def __init__(self, base: Base, history: History, tree: Tree) -> None:
        _check_join(base, history)
        self.tree = tree
        self.index, self._epoch, self.date_ms = base.meta.index, base.meta.epoch, base.date_ms
        self.reach = history.reach(self.index)
        self.has_arrived = False
        self._history = history
        self._service = service = ClientService(
            node_id=1,
            incarnation=_INCARNATION,
            settings=ServiceSettings(),
            random_bytes=bytes,
            tree=tree,
        )
        idle_engine = create_engine(
            DEFAULT_ENGINE,
            node_id=1,
            configuration=Configuration(()),
            recovered=Recovered(),
            settings=EngineSettings(),
            draw=lambda _: 0,
            now_ms=0,
        )
        self.replica = Replica(
            node_id=1,
            incarnation=_INCARNATION,
            engine=idle_engine,
            state_machine=service.state_machine,
            settings=ReplicaSettings(digest_interval=0),
            restore_wait=RestoreWait(RestoreGap(tree, service.data_cap, 0, skips_wait=True), 0),
        )
        if self.index:
            self.replica.restore(base.meta, base.chunks())

    def run(self, until: Until) -> Iterator[None]:
        """Apply entries up to that point, or as far as there are any; yield after each."""
        state = self.replica.log_state
        for entry in self._history.entries(self.index) if self.index < until.last else ():
            if entry.kind == EntryKind.BATCH:
                date_ms = state.date_ms(time_of(entry.payload))
                if date_ms > until.date_ms:
                    self.has_arrived = True
                    return
                self.date_ms = date_ms
            self.replica.replay(entry)
            self.index, self._epoch = entry.index, entry.epoch
            if entry.index % _ENTRIES_PER_TICK == 0:
                self._service.tick(state.time_ms)  # frees what a node keeps for its readers
            yield
            if entry.index == until.last:
                break
        self.has_arrived = self.index == until.last

    def snapshot(self) -> tuple[SnapshotMeta, Iterator[bytes]]:
        """The present state, as a node would save it."""
        members, chunks = self.replica.export()
        return SnapshotMeta(self.index, self._epoch, members), chunks


def _check_join(base: Base, history: History) -> None:
    index, epoch = base.meta.index, base.meta.epoch
    same, following = history.epoch_at(index), history.epoch_at(index + 1)
    if same not in (None, epoch) or (following is not None and following < epoch):
        raise UsageError(
            f"{base.name} ends with entry {index} of epoch {epoch}, where the log has epoch "
            f"{same or following}: they are of different histories. Use another node's directory"
        )
