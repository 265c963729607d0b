"""Checks the guarantees of Raft's Fig. 3 across the nodes of a scripted cluster."""

from collections.abc import Iterable

from quorate.consensus.entry import Entry, EntryKind
from quorate.consensus.raft.invariants import StateView, _broken
from quorate.consensus.raft.state import Role


def is_same(one: Entry, other: Entry) -> bool:
    """Whether two nodes hold the same entry; a witness holds a batch without its payload."""
    if EntryKind.WITHHELD in (one.kind, other.kind):
        kinds = {one.kind, other.kind}
        return one.epoch == other.epoch and kinds <= {EntryKind.WITHHELD, EntryKind.BATCH}
    return one == other


class ClusterHistory:
    """The five properties of Fig. 3 across nodes, restarts included."""

    def __init__(self) -> None:
        self._leaders: dict[int, int] = {}  # term -> node
        self._committed: dict[int, Entry] = {}  # index -> entry, of all nodes and all times
        self._latest: dict[int, StateView] = {}  # node -> its last view
        self._committed_in: dict[int, int] = {}  # index -> lowest term it was seen committed in

    def observe(self, views: Iterable[StateView]) -> None:
        """Check the properties for these nodes; nodes that did not change may be left out.

        Nodes that are down keep their last view: logs that ever existed must match too.
        """
        changed = [view for view in views if view != self._latest.get(view.node_id)]
        for view in sorted(changed, key=lambda view: view.node_id):
            before = self._latest.get(view.node_id)
            self._latest[view.node_id] = view
            self._election_safety(view)
            self._state_machine_safety(view)
            self._leader_completeness(view, before)
            if before is not None and before.entries == view.entries:
                continue
            for node_id in sorted(self._latest):
                if node_id != view.node_id:
                    self._log_matching(view, self._latest[node_id])

    def _election_safety(self, view: StateView) -> None:
        """At most one leader can be elected in a given term."""
        if view.role is not Role.LEADER:
            return
        known = self._leaders.setdefault(view.term, view.node_id)
        if known != view.node_id:
            raise _broken("Election Safety", view, f"node {known} already led this term")

    def _state_machine_safety(self, view: StateView) -> None:
        """No two nodes ever commit different entries at the same index."""
        for index in range(view.base_index + 1, view.commit_index + 1):
            entry = view.entry(index)
            assert entry is not None, "between base and commit every entry is in memory"
            known = self._committed.setdefault(index, entry)
            if not is_same(known, entry):
                raise _broken("State Machine Safety", view, f"{entry} against {known}")
            term = self._committed_in.setdefault(index, view.term)
            self._committed_in[index] = min(term, view.term)

    def _leader_completeness(self, view: StateView, before: StateView | None) -> None:
        """An entry committed in a term is in the logs of the leaders of all higher terms."""
        if view.role is not Role.LEADER:
            return
        if before is not None and before.role is Role.LEADER and before.term == view.term:
            return  # seen when it was elected; since then it only appended
        for index in sorted(self._committed):
            if index <= view.base_index or self._committed_in[index] >= view.term:
                continue
            held = view.entry(index)
            if held is None or not is_same(held, self._committed[index]):
                detail = f"lacks {self._committed[index]}, has {view.entry(index)}"
                raise _broken("Leader Completeness", view, detail)

    def _log_matching(self, view: StateView, other: StateView) -> None:
        """Logs that share an entry's index and term are equal up to it."""
        first = max(view.base_index, other.base_index) + 1
        agreed = False
        for index in range(min(view.last_index, other.last_index), first - 1, -1):
            mine, theirs = view.entry(index), other.entry(index)
            assert mine is not None, "indexes in range are in memory"
            assert theirs is not None, "indexes in range are in memory"
            agreed = agreed or mine.epoch == theirs.epoch
            if agreed and not is_same(mine, theirs):
                detail = f"{mine} against {theirs} of node {other.node_id}"
                raise _broken("Log Matching", view, detail)
