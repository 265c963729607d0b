"""Mutants of groups: routing, two-phase commit, and what waits for its locks.

The rules are those of docs/internals/groups-protocol.md.
"""

from collections.abc import Generator
from typing import Any, Final

from quorate.client.core import draft, requests
from quorate.client.core.groups import commit as client_commit
from quorate.client.core.groups.dispatch import Dispatch
from quorate.client.core.groups.sessions import Sessions
from quorate.client.core.groups.siblings import Sibling
from quorate.client.core.groups.supervisor import Supervisor
from quorate.client.values import Znode
from quorate.lab.mutants.mutant import Group
from quorate.protocol.zookeeper import ErrorCode
from quorate.service.parking_state_machine import ParkingStateMachine
from quorate.tree.groups import commit
from quorate.tree.groups import group as tree_group
from quorate.tree.groups.ledger import Ledger
from quorate.tree.refused import Misplaced

GROUP = Group("groups", workload="groups")
_SOURCE: Final = "documentation: groups"
_TWO_PHASES: Final = "Gray 1978: two-phase commit"
_LOCKING: Final = "Eswaran et al. 1976: two-phase locking"


# ---- routing -------------------------------------------------------------------------------------


@GROUP.mutant(tree_group, "moved", _SOURCE)
def foreign_path_is_missing(original: Any, session: Any) -> Misplaced:
    """A ZooKeeper client is never told that a znode of another group does not exist."""
    error: Misplaced = original(session)
    return error if error.code == ErrorCode.MOVED else Misplaced(ErrorCode.NO_NODE)


@GROUP.mutant(Dispatch, "await_answer", "RIFL: a retry must find the completion record")
def unanswered_write_rerouted(
    original: Any, self: Dispatch, request: Any, call: Any, group: int
) -> None:
    """An unanswered write is sent again only to the group that has its stored reply."""
    original(self, request, call, group)
    queue = call.core.traffic._queue
    if request in queue:
        queue.remove(request)
        self._defer(request, call)


@GROUP.mutant(Sessions, "session_for", _SOURCE, faults=("none",))
def one_session_for_all(self: Sessions, group: int, _role: Any) -> Any:
    """A finish has its own session, so it cannot queue behind the write that it would free."""
    return self.main(group)


@GROUP.mutant(Sibling, "needs_sync", _SOURCE)
def no_sync_on_switch(_self: Sibling) -> bool:
    """A read follows a sync if its client has heard from another group since the last one."""
    return False


# ---- locks ---------------------------------------------------------------------------------------


@GROUP.mutant(draft, "check_of", "Chubby §2.4: instance numbers")
def version_instead_of_zxid(original: Any, wire_path: bytes, path: str, znode: Znode | None) -> Any:
    """A read is validated by a zxid, which a znode that is created again does not repeat."""
    if znode is None:
        return original(wire_path, path, znode)
    return requests.check(wire_path, path, znode.version)


@GROUP.mutant(commit, "checked_paths", _LOCKING)
def no_read_locks(_parts: Any) -> dict[bytes, None]:
    """A prepared transaction locks what it has only checked."""
    return {}


@GROUP.mutant(commit, "changed_parents", "Eswaran et al. 1976: phantoms")
def parent_not_locked(_parts: Any) -> dict[bytes, None]:
    """A prepared create or delete locks the parent, whose listing it will change."""
    return {}


@GROUP.mutant(tree_group.Group, "wait_for", _LOCKING)
def write_ignores_locks(_self: tree_group.Group, _path: bytes) -> None:
    """A write waits for the transaction that has locked its znode."""


@GROUP.mutant(ParkingStateMachine, "stays_behind", "ZooKeeper §2.3: FIFO client order")
def parked_write_overtaken(*_: Any) -> bool:
    """The later writes of a session wait behind its parked one."""
    return False


@GROUP.mutant(tree_group.Group, "admit_end", _LOCKING)
def expiry_ignores_locks(_self: tree_group.Group, _session: Any) -> None:
    """The end of a session waits while one of its ephemeral znodes is locked."""


@GROUP.mutant(tree_group.Group, "is_changing", _LOCKING)
def read_ignores_locks(_self: tree_group.Group, _path: bytes) -> bool:
    """A read waits for a prepared write, which may have been committed at its home."""
    return False


# ---- outcomes ------------------------------------------------------------------------------------


@GROUP.mutant(Ledger, "record_abort", _TWO_PHASES)
def abort_not_recorded(_self: Ledger, _txn: Any) -> None:
    """A home that has answered "aborted" refuses a later decide."""


@GROUP.mutant(Supervisor, "_outcome", _TWO_PHASES)
def participant_aborts_alone(_self: Supervisor, _txn: Any) -> Generator[Any, Any, tuple[bool, int]]:
    """A prepared transaction is finished only with the outcome that its home has recorded."""
    yield from ()
    return False, 0


@GROUP.mutant(client_commit, "are_all_finished", _TWO_PHASES)
def outcome_forgotten_early(_answers: Any) -> bool:
    """A commit is forgotten only when every other group has finished it."""
    return True


@GROUP.mutant(client_commit, "is_in_doubt", _TWO_PHASES)
def client_aborts_on_a_guess(_answer: object) -> bool:
    """A client whose decide is unanswered leaves the transaction to the supervisors."""
    return False
