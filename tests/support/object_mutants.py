"""Mutants of replicated objects that need a rare coincidence: scripts catch them, seeds do not."""

from __future__ import annotations

from typing import Any

from quorate.client.core import requests
from quorate.lab.mutants.mutant import Group, Patches
from quorate.objects.instance import Instance
from quorate.objects.level1.instance import Level1Instance
from quorate.objects.metering import Meter
from quorate.objects.throttle import Throttle
from quorate.objects.timers import Timers
from quorate.objects.values.lineage import Lineage
from quorate.objects.wire import PARKED, RESULT, pack_call
from quorate.service import auditor
from quorate.service.auditor import Auditor, Vote
from quorate.service.class_switches import ClassSwitches, Trial
from quorate.tree import audits, classes, digest, object_calls, objects, parked_calls
from quorate.tree.state import State
from quorate.tree.znode import ObjectZnode, Znode

SCRIPTED = Group("objects, by script", workload="objects")
_DOCS = "documentation: objects"


@SCRIPTED.mutant(Instance, "query", _DOCS)
def keeps_the_changes_of_a_query(self: Instance, call: bytes) -> bytes:
    """A query that changes its object is undone."""
    return self._run(call, Meter(100_000), True)


@SCRIPTED.mutant(requests, "sync", "ZooKeeper §4.4")
def queries_without_sync(*_: Any) -> Any:
    """A query waits until its node has applied all that was committed before."""
    return requests.exists(b"/", "/")


@SCRIPTED.mutant(Throttle, "charge", _DOCS)
def never_rests(*_: Any) -> None:
    """A method that has taken much time is put off for a while."""


@SCRIPTED.mutant(classes, "bind", _DOCS)
def forgets_rests_at_a_restore(original: Any, state: State) -> None:
    """A snapshot says which methods rest."""
    original(state)
    state.throttle.until_us.clear()


@SCRIPTED.mutant(classes, "bind", _DOCS)
def thaws_at_a_restore(original: Any, state: State) -> None:
    """A snapshot says which objects are frozen."""
    original(state)
    state.frozen.clear()


@SCRIPTED.mutant(classes, "bind", _DOCS)
def forgets_retry_times_at_a_restore(original: Any, state: State) -> None:
    """A leader that was restored from a snapshot has all parked calls tried once."""
    original(state)
    state.host.timers = Timers()


@SCRIPTED.mutant(parked_calls, "may_wait", _DOCS)
def serves_a_parked_call_without_rights(*_: Any) -> bool:
    """A parked call is withdrawn if its caller has lost the right to write."""
    return True


@SCRIPTED.mutant(Trial, "advance", _DOCS)
def switches_without_a_trial(_self: Trial) -> bool:
    """If one conversion raises, the class is not switched."""
    return True


@SCRIPTED.mutant(ClassSwitches, "_is_converting", _DOCS)
def switches_during_a_sweep(*_: Any) -> bool:
    """The next switch waits until the objects have been converted for the last one."""
    return False


@SCRIPTED.mutant(Lineage, "runs_upgrade", _DOCS)
def runs_an_upgrade_twice(*_: Any, **__: Any) -> bool:
    """An upgrade method that is left in the source never meets data that it has converted."""
    return True


@SCRIPTED.mutant(objects, "current", _DOCS)
def converts_at_the_present_time(original: Any, state: State, path: bytes, it: ObjectZnode) -> Any:
    """A conversion sees the time of its switch, whenever it runs."""
    active = it.instance.active
    with Patches() as meanwhile:
        meanwhile.put(active, "since", pack_call(b"", state.time_ms, 0, 0))
        return original(state, path, it)


@SCRIPTED.mutant(classes, "switch", _DOCS)
def wakes_no_call_at_a_switch(original: Any, *given: Any) -> None:
    """Parked calls are tried again under the new code."""
    with Patches() as meanwhile:
        meanwhile.put(Timers, "set", lambda *_: None)
        original(*given)


@SCRIPTED.mutant(Level1Instance, "upgraded", _DOCS)
def converts_the_living_object(self: Level1Instance, kind: Any, _call: bytes) -> Any:
    """At feature level 1 a conversion gets a copy, because it may be only a trial."""
    return self._of(self.active, self.path, kind, kind.convert(self.live_object()))


@SCRIPTED.mutant(audits, "seal", _DOCS)
def ignores_a_seal(original: Any, state: State, *given: Any) -> None:
    """A node whose hash differs from the sealed one doubts its copy."""
    original(state, *given)
    state.host.doubts.clear()


@SCRIPTED.mutant(Auditor, "_seal", _DOCS)
def seals_any_hash(original: Any, self: Auditor, _voters: list[int], waited_ms: int) -> Any:
    """A seal has only hashes that a majority has reported."""
    return original(self, [self._node_id], waited_ms)


@SCRIPTED.mutant(Auditor, "_vote", _DOCS)
def lets_a_doubted_copy_vote(self: Auditor, path: bytes) -> Vote:
    """A copy that its node doubts never counts."""
    return Vote(audits.hash_of(self._state, path), audits.hash_of_state(self._state, path))


@SCRIPTED.mutant(auditor, "winner", _DOCS)
def settles_from_the_odd_node(_votes: dict[int, Vote], voters: list[int]) -> int:
    """A repair takes the copy that has won the vote."""
    return min(voters)


@SCRIPTED.mutant(object_calls, "withdraw", _DOCS)
def settles_with_a_stale_copy(original: Any, state: State, *given: Any) -> Any:
    """A copy from before a withdrawal does not end the freeze."""
    frozen = dict(state.frozen)
    try:
        return original(state, *given)
    finally:
        state.frozen.update(frozen)


@SCRIPTED.mutant(objects, "thaw", _DOCS)
def stays_frozen_after_a_set(_state: State) -> None:
    """A set ends the freeze of an object."""


@SCRIPTED.mutant(object_calls, "_call", _DOCS)
def refuses_a_call_without_a_zxid(original: Any, state: State, *given: Any) -> Any:
    """Every call takes a zxid, whatever the class makes of it."""
    answer = original(state, *given)
    state.zxid -= state.is_audited and answer[:1] not in (RESULT, PARKED)
    return answer


@SCRIPTED.mutant(digest, "digest_share", _DOCS)
def keeps_objects_in_the_digest(
    original: Any, path: bytes, it: Znode, _: dict[bytes, ObjectZnode]
) -> Any:
    """The digest, over which a node stops, does not cover objects."""
    return original(path, it, {})
