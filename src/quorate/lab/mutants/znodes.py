"""Mutants of the operations on znodes, and of their way into the log."""

from typing import Any

from quorate.lab.mutants.mutant import Group
from quorate.service import service
from quorate.service.batch import FRAMES
from quorate.service.submissions import Submissions
from quorate.tree import multi, reads, requests
from quorate.tree.state import State, Transaction

GROUP = Group("znodes", workload="tree")
_SEQUENTIAL = 2


@GROUP.mutant(requests, "set_data", "ZooKeeper §2.2")
def ignores_versions(original: Any, *given: Any) -> Any:
    """A conditional write takes effect only at the version that it names."""
    return original(*given[:-1], -1)


@GROUP.mutant(multi, "_apply_part", "ZooKeeper: multi")
def does_half_a_multi(original: Any, *given: Any) -> Any:
    """A multi that is refused undoes its earlier parts."""
    return original(*given[:-1], [])


@GROUP.mutant(requests, "create", "ZooKeeper: sequential znodes")
def counts_sequence_numbers_down(
    original: Any,
    state: State,
    txn: Transaction,
    path: bytes,
    data: Any,
    acl: Any,
    flags: int,
    *ttl: Any,
) -> Any:
    """The numbers of sequential znodes rise."""
    parent = state.find(path[: path.rfind(b"/")] or b"/")
    if parent is None or not flags & _SEQUENTIAL:
        return original(state, txn, path, data, acl, flags, *ttl)
    sequence, parent.sequence = parent.sequence, 999 - parent.sequence
    try:
        return original(state, txn, path, data, acl, flags, *ttl)
    finally:
        parent.sequence = sequence + 1


@GROUP.mutant(reads, "child_names", "ZooKeeper §2.2")
def hides_a_child(original: Any, *given: Any) -> Any:
    """A read lists all children of a znode."""
    return original(*given)[:-1]


@GROUP.mutant(Submissions, "take_batch", "ZooKeeper §2.3")
def submits_requests_twice(original: Any, self: Submissions) -> bytes | None:
    """A request enters the log once."""
    batch: bytes | None = original(self)
    return batch * 2 if batch is not None and batch[0] == FRAMES else batch


@GROUP.mutant(service, "encode_frames_head", "ZooKeeper §2.3")
def submits_for_another_session(original: Any, session_id: int, *rest: Any) -> Any:
    """A request enters the log in the name of the session that sent it."""
    return original(session_id + 10**6, *rest)
