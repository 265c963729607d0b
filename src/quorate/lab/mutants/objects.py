"""Mutants of replicated objects: undoing, snapshots, parked calls, upgrades and audits.

The workload's rolling upgrade restarts every node, so most need no other fault. Limits, quotas and
the checks at registration do not depend on faults; unit tests cover them.
"""

from __future__ import annotations

from typing import Any

from quorate.client.core import calls, requests
from quorate.lab.mutants.mutant import Group, Patches
from quorate.lab.mutants.once import does_commands_again
from quorate.objects.classes import ObjectClass
from quorate.objects.instance import Instance
from quorate.objects.level1.instance import Level1Instance
from quorate.objects.metering import Meter
from quorate.objects.time_share import Rests
from quorate.objects.timers import Timers
from quorate.objects.values.lineage import Lineage
from quorate.objects.wire import PARKED, RESULT, WITHDRAWN, pack_call, unpack_call
from quorate.service import auditor
from quorate.service.auditor import Auditor, Vote
from quorate.service.class_switches import ClassSwitches, Trial
from quorate.service.object_upkeep import ObjectUpkeep
from quorate.tree import audits, classes, digest, object_calls, objects, parked_calls
from quorate.tree.paths import parent_of
from quorate.tree.state import State
from quorate.tree.znode import ObjectZnode, Znode, data_of

GROUP = Group("objects", workload="objects", faults=("none",))

SCRIPTED = Group("objects, by script", workload="objects")
"""Mutants that need a rare coincidence. Scripted tests catch them; campaigns leave them out."""

_DOCS = "documentation: objects"


# ---- commands and queries ------------------------------------------------------------------------


@GROUP.mutant(_DOCS)
def keeps_half_a_command(patches: Patches) -> None:
    """A command that raises changes nothing."""
    patches.put(Meter, "undo", lambda _self: None)


@GROUP.mutant(_DOCS)
def keeps_changes_of_a_waiting_command(patches: Patches) -> None:
    """A command that raises NotYet after a change is undone too."""

    def run(self: Instance, *given: Any) -> Any:
        answer = original(self, *given)
        self.has_changed &= answer != PARKED
        return answer

    original = patches.put(Instance, "_run", run)


@SCRIPTED.mutant(_DOCS)
def keeps_the_changes_of_a_query(patches: Patches) -> None:
    """A query that changes its object is undone."""
    patches.put(Instance, "query", lambda self, call: self._run(call, Meter(100_000), True))


@GROUP.mutant(_DOCS)
def undoes_earlier_commands_too(patches: Patches) -> None:
    """A rebuild replays the calls since the base."""
    patches.put(ObjectClass, "replay", lambda *_: None)


def _replay_changed(patches: Patches, later_ms: int, seed_change: int) -> None:
    def replay(self: ObjectClass, it: Any, call: bytes) -> None:
        asked, time_ms, date_ms, seed = unpack_call(call)
        original(self, it, pack_call(asked, time_ms + later_ms, date_ms, seed + seed_change))

    original = patches.put(ObjectClass, "replay", replay)


@GROUP.mutant(_DOCS)
def replays_calls_at_another_time(patches: Patches) -> None:
    """A replayed call sees the time of its log entry."""
    _replay_changed(patches, 1, 0)


@GROUP.mutant(_DOCS)
def replays_calls_with_another_seed(patches: Patches) -> None:
    """A replayed call draws the same random numbers."""
    _replay_changed(patches, 0, 1)


@GROUP.mutant("dissertation §6.3")
def repeats_a_resent_call(patches: Patches) -> None:
    """A call that is sent again gets its first answer."""
    does_commands_again(patches)


@SCRIPTED.mutant("ZooKeeper §4.4")
def queries_without_sync(patches: Patches) -> None:
    """A query waits until its node has applied all that was committed before."""
    patches.put(requests, "sync", lambda *_: requests.exists(b"/", "/"))


@SCRIPTED.mutant(_DOCS)
def never_rests(patches: Patches) -> None:
    """A method that has taken much time is put off for a while."""
    patches.put(Rests, "charge", lambda *_: None)


# ---- snapshots -----------------------------------------------------------------------------------


@GROUP.mutant(_DOCS)
def saves_only_the_base(patches: Patches) -> None:
    """The record of an object includes the calls since its base."""
    patches.put(Instance, "base", lambda self: self.history.base)


def _forget_at_a_restore(patches: Patches, forget: Any) -> None:
    def bind(state: State) -> None:
        original(state)
        forget(state)

    original = patches.put(classes, "bind", bind)


@SCRIPTED.mutant(_DOCS)
def forgets_rests_at_a_restore(patches: Patches) -> None:
    """A snapshot says which methods rest."""
    _forget_at_a_restore(patches, lambda state: state.rests.until_us.clear())


@SCRIPTED.mutant(_DOCS)
def thaws_at_a_restore(patches: Patches) -> None:
    """A snapshot says which objects are frozen."""
    _forget_at_a_restore(patches, lambda state: state.frozen.clear())


# ---- parked calls --------------------------------------------------------------------------------


@GROUP.mutant(_DOCS)
def tries_only_the_oldest_parked_call(patches: Patches) -> None:
    """A call that still has to wait does not hold up those that ask something else."""
    original: Any = patches.put(parked_calls, "oldest_first", lambda *given: original(*given)[:1])


@GROUP.mutant(_DOCS)
def wakes_the_newest_call_first(patches: Patches) -> None:
    """Parked calls are tried oldest first."""
    original: Any = patches.put(parked_calls, "oldest_first", lambda *given: original(*given)[::-1])


@GROUP.mutant(_DOCS)
def lists_a_parked_call_twice(patches: Patches) -> None:
    """A parked call is served once."""

    def park(state: State, txn: Any, path: bytes, znode: ObjectZnode, *call: Any) -> Any:
        name = original(state, txn, path, znode, *call)
        znode.waiting[call[1]].append(path + b"/" + name)
        return name

    original = patches.put(object_calls, "park", park)


@GROUP.mutant(_DOCS)
def forgets_parked_calls_at_a_restore(patches: Patches) -> None:
    """A restored replica finds the parked calls among an object's children."""

    def forget(state: State) -> None:
        for each in state.objects.values():
            each.waiting, each.waiting_cversion = {}, each.cversion

    _forget_at_a_restore(patches, forget)


@GROUP.mutant(_DOCS)
def parks_beyond_the_session(patches: Patches) -> None:
    """A parked call ends with its caller's session."""

    def add_child(state: State, txn: Any, path: bytes, znode: Znode, parent: Znode) -> None:
        original(state, txn, path, znode, parent)
        txn.session.ephemerals.discard(path)

    original = patches.put(parked_calls, "add_child", add_child)


@GROUP.mutant(_DOCS)
def withdraws_a_served_call(patches: Patches) -> None:
    """A caller that gives up too late gets its result."""
    original: Any = patches.put(
        object_calls, "withdraw", lambda *given: original(*given[:-1], True)
    )


@GROUP.mutant(_DOCS)
def gives_up_without_withdrawing(patches: Patches) -> None:
    """A caller that gives up removes its call through the log."""

    def send(self: calls.ParkedCall, asked: bytes) -> Any:
        return (yield from original(self, asked)) if self.answer else WITHDRAWN

    original = patches.put(calls.ParkedCall, "_send", send)


@GROUP.mutant(_DOCS)
def gives_a_parked_call_another_answer(patches: Patches) -> None:
    """Each parked call keeps its own answer."""

    def changed(state: State, sink: Any, path: bytes, znode: Znode, data: bytes, *at: int) -> None:
        if (znode.data or b"")[:1] == PARKED:
            siblings = state.objects[parent_of(path)].children or ()
            others = [data_of(state.znodes[each]) or b"" for each in sorted(siblings)]
            data = next((each for each in others if each[:1] != PARKED), data)
        original(state, sink, path, znode, data, *at)

    original = patches.put(parked_calls, "changed", changed)


@GROUP.mutant(_DOCS)
def never_retries_by_time(patches: Patches) -> None:
    """The leader has a parked call tried again after its retry time."""
    patches.put(ObjectUpkeep, "wakes", lambda _self: [])


@SCRIPTED.mutant(_DOCS)
def forgets_retry_times_at_a_restore(patches: Patches) -> None:
    """A leader that was restored from a snapshot has all parked calls tried once."""
    _forget_at_a_restore(patches, lambda state: setattr(state.host, "timers", Timers()))


@SCRIPTED.mutant(_DOCS)
def serves_a_parked_call_without_rights(patches: Patches) -> None:
    """A parked call is withdrawn if its caller has lost the right to write."""
    patches.put(parked_calls, "may_wait", lambda *_: True)


# ---- upgrades ------------------------------------------------------------------------------------


@GROUP.mutant(_DOCS)
def upgrades_with_a_majority(patches: Patches) -> None:
    """A class is switched only when every member has the new code."""
    original: Any = patches.put(ClassSwitches, "lacking", lambda *given: original(*given)[1:])


@SCRIPTED.mutant(_DOCS)
def switches_without_a_trial(patches: Patches) -> None:
    """If one conversion raises, the class is not switched."""
    patches.put(Trial, "advance", lambda _self: True)


@SCRIPTED.mutant(_DOCS)
def switches_during_a_sweep(patches: Patches) -> None:
    """The next switch waits until the objects have been converted for the last one."""
    patches.put(ClassSwitches, "_is_converting", lambda *_: False)


@SCRIPTED.mutant(_DOCS)
def runs_an_upgrade_twice(patches: Patches) -> None:
    """An upgrade method that is left in the source never meets data that it has converted."""
    patches.put(Lineage, "runs", lambda *_, **__: True)


@SCRIPTED.mutant(_DOCS)
def converts_at_the_present_time(patches: Patches) -> None:
    """A conversion sees the time of its switch, whenever it runs."""

    def current(state: State, path: bytes, it: ObjectZnode) -> Any:
        active = it.instance.active
        with Patches() as meanwhile:
            meanwhile.put(active, "since", pack_call(b"", state.time_ms, 0, 0))
            return original(state, path, it)

    original = patches.put(objects, "current", current)


@SCRIPTED.mutant(_DOCS)
def wakes_no_call_at_a_switch(patches: Patches) -> None:
    """Parked calls are tried again under the new code."""

    def switch(*given: Any) -> None:
        with Patches() as meanwhile:
            meanwhile.put(Timers, "set", lambda *_: None)
            original(*given)

    original = patches.put(classes, "switch", switch)


@SCRIPTED.mutant(_DOCS)
def converts_the_living_object(patches: Patches) -> None:
    """At feature level 1 a conversion gets a copy, because it may be only a trial."""

    def upgraded(self: Level1Instance, kind: Any, _call: bytes) -> Any:
        return self._of(self.active, self.path, kind, kind.convert(self.living()))

    patches.put(Level1Instance, "upgraded", upgraded)


# ---- audits --------------------------------------------------------------------------------------


@SCRIPTED.mutant(_DOCS)
def ignores_a_seal(patches: Patches) -> None:
    """A node whose hash differs from the sealed one doubts its copy."""

    def seal(state: State, *given: Any) -> None:
        original(state, *given)
        state.host.doubts.clear()

    original = patches.put(audits, "seal", seal)


@SCRIPTED.mutant(_DOCS)
def seals_any_hash(patches: Patches) -> None:
    """A seal has only hashes that a majority has reported."""

    def seal(self: Auditor, _voters: list[int], waited_ms: int) -> Any:
        return original(self, [self._node_id], waited_ms)

    original = patches.put(Auditor, "_seal", seal)


@SCRIPTED.mutant(_DOCS)
def lets_a_doubted_copy_vote(patches: Patches) -> None:
    """A copy that its node doubts never counts."""

    def vote(self: Auditor, path: bytes) -> Vote:
        return Vote(audits.hash_of(self._state, path), audits.hash_of_state(self._state, path))

    patches.put(Auditor, "_vote", vote)


@SCRIPTED.mutant(_DOCS)
def settles_from_the_odd_node(patches: Patches) -> None:
    """A repair takes the copy that has won the vote."""
    patches.put(auditor, "winner", lambda _votes, voters: min(voters))


@SCRIPTED.mutant(_DOCS)
def settles_with_a_stale_copy(patches: Patches) -> None:
    """A copy from before a withdrawal does not end the freeze."""

    def withdraw(state: State, *given: Any) -> Any:
        frozen = dict(state.frozen)
        try:
            return original(state, *given)
        finally:
            state.frozen.update(frozen)

    original = patches.put(object_calls, "withdraw", withdraw)


@SCRIPTED.mutant(_DOCS)
def stays_frozen_after_a_set(patches: Patches) -> None:
    """A set ends the freeze of an object."""
    patches.put(objects, "thaw", lambda _state: None)


@SCRIPTED.mutant(_DOCS)
def refuses_a_call_without_a_zxid(patches: Patches) -> None:
    """Every call takes a zxid, whatever the class makes of it."""

    def call(state: State, *given: Any) -> Any:
        answer = original(state, *given)
        state.zxid -= state.is_audited and answer[:1] not in (RESULT, PARKED)
        return answer

    original = patches.put(object_calls, "_call", call)


@SCRIPTED.mutant(_DOCS)
def keeps_objects_in_the_digest(patches: Patches) -> None:
    """The digest, over which a node stops, does not cover objects."""
    original: Any = patches.put(digest, "digest_share", lambda path, it, _: original(path, it, {}))
