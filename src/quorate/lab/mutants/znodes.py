"""Mutants of the operations on znodes, and of their way into the log."""

from __future__ import annotations

from typing import Any

from quorate.lab.mutants.mutant import Group, Patches
from quorate.service import service
from quorate.service.batch import FRAMES
from quorate.service.submissions import Submissions
from quorate.tree import multi, reads, requests
from quorate.tree.state import State, Transaction

GROUP = Group("znodes", workload="tree")
_SEQUENTIAL = 2


@GROUP.mutant("ZooKeeper §2.2")
def ignores_versions(patches: Patches) -> None:
    """A conditional write takes effect only at the version that it names."""
    original: Any = patches.put(requests, "set_data", lambda *given: original(*given[:-1], -1))


@GROUP.mutant("ZooKeeper: multi")
def does_half_a_multi(patches: Patches) -> None:
    """A multi that is refused undoes its earlier parts."""
    original: Any = patches.put(multi, "_apply_part", lambda *given: original(*given[:-1], []))


@GROUP.mutant("ZooKeeper: sequential znodes")
def counts_sequence_numbers_down(patches: Patches) -> None:
    """The numbers of sequential znodes rise."""

    def create(
        state: State, txn: Transaction, path: bytes, data: Any, acl: Any, flags: int, *ttl: Any
    ) -> Any:
        parent = state.find(path[: path.rfind(b"/")] or b"/")
        if parent is None or not flags & _SEQUENTIAL:
            return original(state, txn, path, data, acl, flags, *ttl)
        sequence, parent.sequence = parent.sequence, 999 - parent.sequence
        try:
            return original(state, txn, path, data, acl, flags, *ttl)
        finally:
            parent.sequence = sequence + 1

    original = patches.put(requests, "create", create)


@GROUP.mutant("ZooKeeper §2.2")
def hides_a_child(patches: Patches) -> None:
    """A read lists all children of a znode."""
    original: Any = patches.put(reads, "child_names", lambda *given: original(*given)[:-1])


@GROUP.mutant("ZooKeeper §2.3")
def submits_requests_twice(patches: Patches) -> None:
    """A request enters the log once."""

    def take_batch(self: Submissions) -> bytes | None:
        batch: bytes | None = original(self)
        return batch * 2 if batch is not None and batch[0] == FRAMES else batch

    original = patches.put(Submissions, "take_batch", take_batch)


@GROUP.mutant("ZooKeeper §2.3")
def submits_for_another_session(patches: Patches) -> None:
    """A request enters the log in the name of the session that sent it."""
    original: Any = patches.put(
        service, "encode_frames_head", lambda session_id, *rest: original(session_id + 10**6, *rest)
    )
