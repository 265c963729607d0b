"""The data of one replica of a merging value (a CRDT): committed rows and uncommitted deltas.

Invariants:
    * a delta never changes once it was sent to the log, and until then it only grows
    * a delta counts, own or relayed, exactly until a committed version covers it
    * a key is in at most one unsent delta, so an outage takes memory by keys and not by time
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import islice
from typing import Any, Final

from quorate.merging.names import NAME
from quorate.merging.state import State
from quorate.protocol import merging_rows as rows
from quorate.protocol.merging import Answer, Delta
from quorate.protocol.merging_rows import Rows

DELTA_BYTES: Final = 32 << 10
"""A delta of this size takes no further key; a node applies it within some milliseconds."""

BATCH_ROWS: Final = 1_000
"""The most rows applied at once, so that a large value does not delay lease renewals."""


@dataclass(slots=True, eq=False)
class Pending:
    """A delta of this replica that is not known to be committed."""

    number: int
    rows: Rows = field(default_factory=dict)
    revision: int = 0
    relayed_revision: int = 0
    size_bytes: int = 0
    is_sent: bool = False
    is_refused: bool = False  # the service has refused every copy that was sent


class ReplicaData:
    """Merges committed rows with own and relayed deltas into the ``State`` that programs read.

    Attributes:
        joined: a version of the value that lists this replica; 0 until it has joined.
        number: the sequence number of this replica's latest delta.
        unsaved: local updates that will never be committed, as the class spells them.
        is_in_doubt: some updates were dropped without knowing whether they were committed.
        has_lost: the value may lack updates that this replica has shown. It is never reset.
        is_loss_told: a caller has got an error for all that is unsaved or in doubt.
        stale_keys: the keys at which ``state`` is out of date, and whether each may shrink.
        delta_bytes: as ``DELTA_BYTES``; small until the node's limit for requests is known.
        revision: rises whenever the state may have changed.
    """

    def __init__(self, state: State[Any]) -> None:
        self.state = state
        self.committed: Rows = {}
        self.version = self.joined = self.number = self.revision = 0
        self.pending: list[Pending] = []
        self.relayed: dict[tuple[bytes, int], tuple[Delta, Rows]] = {}
        self.unsaved: Rows = {}
        self.is_in_doubt = self.has_lost = self.is_loss_told = False
        self.stale_keys: dict[bytes, bool] = {}
        self.delta_bytes = DELTA_BYTES // 16
        self._latest: dict[bytes, Pending] = {}  # the last delta with each key

    @property
    def replica(self) -> bytes:
        """The id under which this replica writes."""
        return self.state.store.writer

    def collect(self) -> None:
        """Move the program's updates into deltas."""
        for key, value in self.state.take().items():
            # Send even a redundant update: the stored value may have been replaced meanwhile.
            delta = self._latest[key] = self._delta_for(key)
            delta.size_bytes += 0 if key in delta.rows else len(key) + len(value)
            delta.rows[key] = rows.join(key, delta.rows.get(key, b""), value)
            delta.revision += 1
            self.revision += 1

    def _delta_for(self, key: bytes) -> Pending:
        pending, latest = self.pending, self._latest.get(key)
        if latest is not None and not latest.is_sent:
            return latest
        if not pending or pending[-1].is_sent or pending[-1].size_bytes >= self.delta_bytes:
            self.number += 1
            pending.append(Pending(self.number))
        return pending[-1]

    def _remove(self, delta: Pending) -> None:
        self.pending.remove(delta)
        for key in delta.rows:
            if self._latest.get(key) is delta:
                del self._latest[key]

    def encoded(self, delta: Pending) -> Delta:
        """Convert a pending delta to its wire form."""
        lines = rows.encode(delta.rows)
        return Delta(self.replica, self.joined, delta.number, delta.revision, lines)

    def known(self, keys: Iterable[bytes]) -> Rows:
        """Return the committed rows of these keys, merged with all pending and relayed deltas."""
        found = {key: self.committed.get(key, b"") for key in keys}
        for more in [*(d.rows for d in self.pending), *(r for _, r in self.relayed.values())]:
            for key in min(more, found, key=len):
                if key in more and key in found:
                    found[key] = rows.join(key, found[key], more[key])
        return found

    def learn(self, answer: Answer, *, is_current: bool = False) -> bool:
        """Merge a node's reply; return whether the value was reset by a delete, set or restore.

        Args:
            answer: raises ``RemoteProtocolError`` if its lines are malformed.
            is_current: it was read behind a write, so a lower version means a restore.
        """
        changes, is_replaced = Rows(), False
        if is_current or answer.version > self.version:
            changes, is_replaced = self._commit(answer)
        if self.state.names.rows and any(key.startswith(NAME) for key in changes):
            changes |= dict.fromkeys(self._adopt_names(), b"")
        for delta in answer.deltas:
            if self.state.names.rows and delta.joined > self.version:
                continue  # it may use names that this version lacks
            old, _ = self.relayed.get((delta.replica, delta.number), (Delta(), None))
            if delta.replica != self.replica and delta.revision > old.revision:
                more = rows.parse(delta.lines)
                self.relayed[delta.replica, delta.number] = (delta._replace(lines=b""), more)
                changes |= more
        for name, (delta, more) in list(self.relayed.items()):
            if is_replaced or self._is_covered(delta):
                del self.relayed[name]
                changes |= more
        if is_replaced:
            self.has_lost = True
            changes |= dict.fromkeys(self.state.shown_keys(), b"")
        for key in changes:
            if not key.startswith(rows.BOOKKEEPING):
                self.stale_keys[key] = is_replaced or self.stale_keys.get(key, False)
        self.refresh()
        return is_replaced

    def _adopt_names(self) -> list[bytes]:
        """Go by the committed table of names; return the keys to show again.

        A table that does more than grow was a guess before the join, or is of a replaced value.
        Either way, no delta that is still pending has left this process.
        """
        old = self.state.names
        self.state.adopt_names(self.committed)
        new = self.state.names
        if not old.rows.items() <= new.rows.items():
            for delta in [each for each in self.pending if not each.is_sent]:
                before, delta.rows = delta.rows, {}
                for each in before.items():
                    key, row = new.written(*old.read(*each))
                    delta.rows[key] = rows.join(key, delta.rows.get(key, b""), row)
            self._latest = {key: delta for delta in self.pending for key in delta.rows}
        if old.rows == new.rows:
            return []
        return [*filter(new.has_names, [*self._latest, *self.committed, *self.state.shown_keys()])]

    def refresh(self) -> None:
        """Update the state that the program reads, for at most ``BATCH_ROWS`` stale keys."""
        keys = {key: self.stale_keys.pop(key) for key in list(islice(self.stale_keys, BATCH_ROWS))}
        for key, row in self.known(keys).items():
            self.state.show({key: row}, may_shrink=keys[key])
        self.revision += bool(keys)

    def _commit(self, answer: Answer) -> tuple[Rows, bool]:
        committed, is_replaced = self.committed, False
        if not answer.lines.startswith(rows.HEAD):
            changes = rows.parse(answer.lines)
        else:
            whole = dict.fromkeys(committed, b"") | rows.parse_whole(answer.lines)
            changes = {key: value for key, value in whole.items() if value != committed.get(key)}
            is_replaced = self._has_gone_back(whole)
        for key, value in changes.items():
            if value:
                committed[key] = value
            else:
                committed.pop(key, None)
        self.version, self.state.store.is_full = answer.version, rows.FULL in committed
        if record := committed.get(rows.REPLICA + self.replica):
            self.joined = self.joined or self.version
            while self.pending and self.pending[0].number <= rows.number_of(record):
                delta = self.pending[0].rows
                self._remove(self.pending[0])
                changes |= delta
                if rows.FULL in committed:
                    self.give_up({k: v for k, v in delta.items() if self._is_left_out(k, v)})
        elif self.joined:  # deltas already sent may be in these rows, or count in other replicas
            self.drop([each for each in self.pending if each.is_sent or each.relayed_revision])
        return changes, is_replaced

    def _has_gone_back(self, whole: Rows) -> bool:
        """Whether the full state ``whole`` lacks updates known to be committed, as after a restore.

        Counters must also cover the deltas that ``whole`` acknowledges, which could mask a loss.
        """
        deltas = [(self.replica, each.number, each.rows) for each in self.pending]
        deltas += [(*name, more) for name, (_, more) in self.relayed.items()]
        least = dict(self.committed)
        for replica, number, more in deltas:
            record = whole.get(rows.REPLICA + replica)
            for key in more if record and number <= rows.number_of(record) else ():
                if key.startswith(rows.SUM) and key in least:  # a full value takes no other row
                    least[key] = rows.join(key, least[key], more[key])
        return not all(
            key.startswith(rows.BOOKKEEPING) or rows.covers(key, whole[key], value)
            for key, value in least.items()
            if whole[key] != value
        )

    def _is_left_out(self, key: bytes, value: bytes) -> bool:
        found = self.committed.get(key, b"")
        if key.startswith(rows.VERSIONS):
            numbers = {entry[0]: entry[1] for entry in rows.read_versions(found)}
            return any(e[3] and numbers.get(e[0], 0) < e[1] for e in rows.read_versions(value))
        return not rows.covers(key, found, value)

    def _is_covered(self, delta: Delta) -> bool:
        record = self.committed.get(rows.REPLICA + delta.replica)
        return delta.number <= rows.number_of(record) if record else delta.joined <= self.version

    @property
    def is_forgotten(self) -> bool:
        """Whether this replica had joined, but the committed value no longer lists it."""
        return bool(self.joined) and rows.REPLICA + self.replica not in self.committed

    def rename(self, replica: bytes) -> None:
        """Continue under a new replica id, which has yet to join the value."""
        with self.state.store.lock:
            self.state.store.writer, self.joined = replica, 0

    def drop(self, deltas: list[Pending]) -> None:
        """Stop trying to commit these deltas."""
        is_final = rows.SEALED in self.committed and not self.is_forgotten
        for delta in list(deltas):
            self._remove(delta)
            if delta.is_sent and not (is_final or delta.is_refused):
                self.is_in_doubt = self.has_lost = True
                self.is_loss_told = False
            else:
                self.give_up(delta.rows)

    def trim(self, delta: Pending, excess_bytes: int) -> None:
        """Drop the largest rows of an oversized delta; all of it if it has already been sent."""
        if delta.is_sent or not delta.rows:
            self.drop([delta])
            return
        for size_bytes, key in sorted(
            ((len(k + v), k) for k, v in delta.rows.items()), reverse=True
        ):
            if excess_bytes > 0:
                excess_bytes -= size_bytes
                self._latest.pop(key, None)
                self.give_up({key: delta.rows.pop(key)})

    def give_up(self, lost: Rows) -> None:
        """Add updates that cannot be committed to ``unsaved``, for the program to retrieve."""
        for key, value in lost.items():
            final = self.committed.get(key, b"") if rows.SEALED in self.committed else b""
            if rows.join(key, final, value) != final:
                own, row = self.state.names.read(key, value)
                self.has_lost, self.is_loss_told = True, False
                with self.state.store.lock:
                    self.unsaved[own] = rows.join(own, self.unsaved.get(own, b""), row)
