"""Mutants of groups: routing, two-phase commit, and what waits for its locks.

The rules are those of docs/groups-protocol.md.
"""

from __future__ import annotations

from collections.abc import Generator
from typing import Any, Final

from quorate.client.core import draft, requests
from quorate.client.core.routing import commit as client_commit
from quorate.client.core.routing.dispatch import Dispatch
from quorate.client.core.routing.sessions import Sessions
from quorate.client.core.routing.siblings import Sibling
from quorate.client.core.routing.supervisor import Supervisor
from quorate.client.values import Znode
from quorate.lab.mutants.mutant import Group, Patches
from quorate.protocol.zookeeper import ErrorCode
from quorate.service.group_machine import GroupMachine
from quorate.tree.group import commit
from quorate.tree.group import group as tree_group
from quorate.tree.group.ledger import Ledger
from quorate.tree.refused import Misplaced

GROUP = Group("groups", workload="groups")
_SOURCE: Final = "documentation: groups"
_TWO_PHASES: Final = "Gray 1978: two-phase commit"
_LOCKING: Final = "Eswaran et al. 1976: two-phase locking"


# ---- routing -------------------------------------------------------------------------------------


@GROUP.mutant(_SOURCE)
def foreign_path_is_missing(patches: Patches) -> None:
    """A ZooKeeper client is never told that a znode of another group does not exist."""

    def moved(session: Any) -> Misplaced:
        error: Misplaced = original(session)
        return error if error.code == ErrorCode.MOVED else Misplaced(ErrorCode.NO_NODE)

    original = patches.put(tree_group, "moved", moved)


@GROUP.mutant("RIFL: a retry must find the completion record")
def unanswered_write_rerouted(patches: Patches) -> None:
    """An unanswered write is sent again only to the group that has its stored reply."""

    def await_answer(self: Dispatch, request: Any, call: Any, group: int) -> None:
        original(self, request, call, group)
        queue = call.core.traffic._queue
        if request in queue:
            queue.remove(request)
            self._hold(request, call)

    original = patches.put(Dispatch, "await_answer", await_answer)


@GROUP.mutant(_SOURCE, faults=("none",))
def one_session_for_all(patches: Patches) -> None:
    """A finish has its own session, so it cannot queue behind the write that it would free."""
    patches.put(Sessions, "session_for", lambda self, group, _role: self.main(group))


@GROUP.mutant(_SOURCE)
def no_sync_on_switch(patches: Patches) -> None:
    """A read follows a sync if its client has heard from another group since the last one."""
    patches.put(Sibling, "needs_sync", lambda _self: False)


# ---- locks ---------------------------------------------------------------------------------------


@GROUP.mutant("Chubby §2.4: instance numbers")
def version_instead_of_zxid(patches: Patches) -> None:
    """A read is validated by a zxid, which a znode that is created again does not repeat."""

    def check_of(wire_path: bytes, path: str, znode: Znode | None) -> Any:
        if znode is None:
            return original(wire_path, path, znode)
        return requests.check(wire_path, path, znode.version)

    original = patches.put(draft, "check_of", check_of)


@GROUP.mutant(_LOCKING)
def no_read_locks(patches: Patches) -> None:
    """A prepared transaction locks what it has only checked."""
    patches.put(commit, "checked_paths", lambda _parts: {})


@GROUP.mutant("Eswaran et al. 1976: phantoms")
def parent_not_locked(patches: Patches) -> None:
    """A prepared create or delete locks the parent, whose listing it will change."""
    patches.put(commit, "changed_parents", lambda _parts: {})


@GROUP.mutant(_LOCKING)
def write_ignores_locks(patches: Patches) -> None:
    """A write waits for the transaction that has locked its znode."""
    patches.put(tree_group.Group, "wait_for", lambda _self, _path: None)


@GROUP.mutant("ZooKeeper §2.3: FIFO client order")
def parked_write_overtaken(patches: Patches) -> None:
    """The later writes of a session wait behind its parked one."""
    patches.put(GroupMachine, "stays_behind", lambda *_: False)


@GROUP.mutant(_LOCKING)
def expiry_ignores_locks(patches: Patches) -> None:
    """The end of a session waits while one of its ephemeral znodes is locked."""
    patches.put(tree_group.Group, "admit_end", lambda _self, _session: None)


@GROUP.mutant(_LOCKING)
def read_ignores_locks(patches: Patches) -> None:
    """A read waits for a prepared write, which may have been committed at its home."""
    patches.put(tree_group.Group, "is_changing", lambda _self, _path: False)


# ---- outcomes ------------------------------------------------------------------------------------


@GROUP.mutant(_TWO_PHASES)
def abort_not_recorded(patches: Patches) -> None:
    """A home that has answered "aborted" refuses a later decide."""
    patches.put(Ledger, "record_abort", lambda _self, _txn: None)


@GROUP.mutant(_TWO_PHASES)
def participant_aborts_alone(patches: Patches) -> None:
    """A prepared transaction is finished only with the outcome that its home has recorded."""

    def outcome(_self: Supervisor, _txn: Any) -> Generator[Any, Any, tuple[bool, int]]:
        yield from ()
        return False, 0

    patches.put(Supervisor, "_outcome", outcome)


@GROUP.mutant(_TWO_PHASES)
def outcome_forgotten_early(patches: Patches) -> None:
    """A commit is forgotten only when every other group has finished it."""
    patches.put(client_commit, "are_all_finished", lambda _answers: True)


@GROUP.mutant(_TWO_PHASES)
def client_aborts_on_a_guess(patches: Patches) -> None:
    """A client whose decide is unanswered leaves the transaction to the supervisors."""
    patches.put(client_commit, "is_in_doubt", lambda _answer: False)
