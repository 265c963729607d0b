"""Mutants of the grant: the node's queue of a lock, its events, and what a contender believes."""

from typing import Any

from quorate.client.core.recipes.contender import ContenderCore
from quorate.lab.mutants.mutant import Group
from quorate.protocol.lock_grants import GRANTED, Ruling
from quorate.tree.lock_queue import LockQueue
from quorate.tree.watching.watches import ClientWatches

GROUP = Group("lock grants", workload="locks", faults=("none",))

_LOCKS = "documentation: locks"


@GROUP.mutant(LockQueue, "_has_room", "ZooKeeper §2.4")
def admits_a_writer_beside_readers(original: Any, self: LockQueue, is_shared: bool) -> Any:
    """A node grants an exclusive lock only when the shared contenders ahead have left."""
    return self._are_shared or original(self, is_shared)


@GROUP.mutant(LockQueue, "_has_room", "ZooKeeper §2.4")
def admits_a_reader_beside_a_writer(original: Any, self: LockQueue, is_shared: bool) -> Any:
    """A node grants a shared lock only when the exclusive contenders ahead have left."""
    return is_shared or original(self, is_shared)


@GROUP.mutant(LockQueue, "_has_room", _LOCKS)
def admits_more_than_its_permits(original: Any, self: LockQueue, is_shared: bool) -> Any:
    """A node grants a permit only if fewer contenders than permits are ahead."""
    return len(self._admitted) == self._permits > 1 or original(self, is_shared)


@GROUP.mutant(LockQueue, "remove", "ZooKeeper §2.4")
def admits_when_a_waiter_leaves(original: Any, self: LockQueue, path: bytes) -> Any:
    """A waiter that gives up frees no permit."""
    if path in self._waiting:
        self._admitted.clear()
    return original(self, path)


@GROUP.mutant(LockQueue, "_add_marker", "Chubby §2.4")
def admits_past_a_delay_marker(_self: LockQueue, _path: bytes) -> None:
    """A node grants no lock while the delay marker of a lost hold exists."""


@GROUP.mutant(LockQueue, "remove", _LOCKS)
def wakes_one_reader(original: Any, self: LockQueue, path: bytes) -> Any:
    """A node tells all contenders that a release admits."""
    return original(self, path)[:1]


@GROUP.mutant(ClientWatches, "_tell_verdict", _LOCKS)
def keeps_its_doubt_to_itself(original: Any, self: ClientWatches, verdict: int, *rest: Any) -> None:
    """A node that cannot grant a waiter's turn tells the waiter to list the queue."""
    if verdict == GRANTED:
        original(self, verdict, *rest)


@GROUP.mutant(ContenderCore, "on_ruling", _LOCKS)
def takes_any_event_for_a_grant(original: Any, self: ContenderCore, ruling: Ruling) -> None:
    """A waiter that is told to list the queue does not hold yet."""
    is_event = ruling.name in self._watches
    original(self, Ruling(GRANTED, ruling.name) if is_event else ruling)


@GROUP.mutant(ContenderCore, "_verdict", _LOCKS)
def waits_for_a_forgotten_grant(self: ContenderCore) -> int:
    """A waiter asks again once its watch has fired, or was lost with the connection."""
    return self._ruling.verdict
