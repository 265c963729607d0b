"""Mutants of audits and rests, which guard classes that run in the nodes; unit tests catch them."""

from typing import Any

from quorate.lab.mutants.mutant import Group
from quorate.objects.throttle import Throttle
from quorate.objects.wire import PARKED, RESULT
from quorate.service.objects import auditor
from quorate.service.objects.auditor import Auditor, Vote
from quorate.tree.objects import audits, calls, classes, znodes
from quorate.tree.state import State
from quorate.tree.store import digest
from quorate.tree.store.znode import ObjectZnode, Znode

IN_NODES = Group("objects in the nodes", workload="objects")
_DOCS = "documentation: objects"


@IN_NODES.mutant(Throttle, "charge", _DOCS)
def never_rests(*_: Any) -> None:
    """A method that has taken much time is put off for a while."""


@IN_NODES.mutant(classes, "bind", _DOCS)
def forgets_rests_at_a_restore(original: Any, state: State) -> None:
    """A snapshot says which methods rest."""
    original(state)
    state.throttle.until_us.clear()


@IN_NODES.mutant(classes, "bind", _DOCS)
def thaws_at_a_restore(original: Any, state: State) -> None:
    """A snapshot says which objects are frozen."""
    original(state)
    state.frozen.clear()


@IN_NODES.mutant(audits, "seal", _DOCS)
def ignores_a_seal(original: Any, state: State, *given: Any) -> None:
    """A node whose hash differs from the sealed one doubts its copy."""
    original(state, *given)
    state.host.doubts.clear()


@IN_NODES.mutant(Auditor, "_seal", _DOCS)
def seals_any_hash(original: Any, self: Auditor, _voters: list[int], waited_ms: int) -> Any:
    """A seal has only hashes that a majority has reported."""
    return original(self, [self._node_id], waited_ms)


@IN_NODES.mutant(Auditor, "_vote", _DOCS)
def lets_a_doubted_copy_vote(self: Auditor, path: bytes) -> Vote:
    """A copy that its node doubts never counts."""
    return Vote(audits.hash_of(self._state, path), audits.hash_of_state(self._state, path))


@IN_NODES.mutant(auditor, "winner", _DOCS)
def settles_from_the_odd_node(_votes: dict[int, Vote], voters: list[int]) -> int:
    """A repair takes the copy that has won the vote."""
    return min(voters)


@IN_NODES.mutant(calls, "withdraw", _DOCS)
def settles_with_a_stale_copy(original: Any, state: State, *given: Any) -> Any:
    """A copy from before a withdrawal does not end the freeze."""
    frozen = dict(state.frozen)
    try:
        return original(state, *given)
    finally:
        state.frozen.update(frozen)


@IN_NODES.mutant(znodes, "thaw", _DOCS)
def stays_frozen_after_a_set(_state: State) -> None:
    """A set ends the freeze of an object."""


@IN_NODES.mutant(calls, "_call", _DOCS)
def refuses_a_call_without_a_zxid(original: Any, state: State, *given: Any) -> Any:
    """Every call takes a zxid, whatever the class makes of it."""
    answer = original(state, *given)
    state.zxid -= state.is_audited and answer[:1] not in (RESULT, PARKED)
    return answer


@IN_NODES.mutant(digest, "digest_share", _DOCS)
def keeps_objects_in_the_digest(
    original: Any, path: bytes, it: Znode, _: dict[bytes, ObjectZnode]
) -> Any:
    """The digest, over which a node stops, does not cover objects."""
    return original(path, it, {})


def mutant(name: str) -> Any:
    """The patch with this name, for ``@catches``."""
    return next(each.patch for each in IN_NODES.mutants if each.name == name)
