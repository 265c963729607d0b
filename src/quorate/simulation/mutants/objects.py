"""Mutants of replicated objects: undoing, snapshots, parked calls and upgrades.

The workload's rolling upgrade restarts every node, so most need no other fault. Limits, ACLs,
quotas and the checks at registration do not depend on faults; unit tests cover them.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from quorate.client.core import calls, requests
from quorate.errors import NotYet
from quorate.objects.classes import ObjectClass
from quorate.objects.instance import Instance
from quorate.objects.running import Copy
from quorate.objects.timers import Timers
from quorate.objects.wire import PARKED, WITHDRAWN, pack_call, unpack_call
from quorate.service.object_upkeep import ObjectUpkeep
from quorate.simulation.mutants.mutant import Group, Patches
from quorate.simulation.mutants.once import does_commands_again
from quorate.tree import classes, objects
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
    patches.put(Instance, "_roll_back", lambda _self: None)


@GROUP.mutant(_DOCS)
def keeps_changes_of_a_waiting_command(patches: Patches) -> None:
    """A command that raises NotYet after a change is undone too."""
    original: Any = patches.put(
        Instance,
        "_is_untouched",
        lambda self, method: isinstance(self.error, NotYet) or original(self, method),
    )


@GROUP.mutant(_DOCS)
def undoes_earlier_commands_too(patches: Patches) -> None:
    """A rebuild replays the calls since the base."""
    patches.put(Copy, "_replay", lambda *_: None)


def _replay_changed(patches: Patches, later_ms: int, seed_change: int) -> None:
    def replay(self: Copy, kind: ObjectClass, call: bytes) -> None:
        asked, time_ms, date_ms, seed = unpack_call(call)
        original(self, kind, pack_call(asked, time_ms + later_ms, date_ms, seed + seed_change))

    original = patches.put(Copy, "_replay", replay)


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


# ---- parked calls --------------------------------------------------------------------------------


@GROUP.mutant(_DOCS)
def tries_only_the_oldest_parked_call(patches: Patches) -> None:
    """A call that still has to wait does not hold up those that ask something else."""
    original: Any = patches.put(objects, "oldest_first", lambda *given: original(*given)[:1])


@GROUP.mutant(_DOCS)
def wakes_the_newest_call_first(patches: Patches) -> None:
    """Parked calls are tried oldest first."""
    original: Any = patches.put(objects, "oldest_first", lambda *given: original(*given)[::-1])


@GROUP.mutant(_DOCS)
def lists_a_parked_call_twice(patches: Patches) -> None:
    """A parked call is served once."""

    def park(state: State, txn: Any, path: bytes, znode: ObjectZnode, *call: Any) -> Any:
        name = original(state, txn, path, znode, *call)
        znode.waiting[call[1]].append(path + b"/" + name)
        return name

    original = patches.put(objects, "park", park)


@GROUP.mutant(_DOCS)
def forgets_parked_calls_at_a_restore(patches: Patches) -> None:
    """A restored replica finds the parked calls among an object's children."""

    def bind(state: State) -> None:
        original(state)
        for znode in state.objects.values():
            znode.waiting, znode.waiting_cversion = {}, znode.cversion

    original = patches.put(classes, "bind", bind)


@GROUP.mutant(_DOCS)
def parks_beyond_the_session(patches: Patches) -> None:
    """A parked call ends with its caller's session."""

    def add_child(state: State, txn: Any, path: bytes, znode: Znode, parent: Znode) -> None:
        original(state, txn, path, znode, parent)
        txn.session.ephemerals.discard(path)

    original = patches.put(objects, "_add_child", add_child)


@GROUP.mutant(_DOCS)
def withdraws_a_served_call(patches: Patches) -> None:
    """A caller that gives up too late gets its result."""
    original: Any = patches.put(objects, "withdraw", lambda *given: original(*given[:-1], True))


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

    original = patches.put(objects, "changed", changed)


@GROUP.mutant(_DOCS)
def never_retries_by_time(patches: Patches) -> None:
    """The leader has a parked call tried again after its retry time."""
    patches.put(ObjectUpkeep, "wakes", lambda _self: [])


@SCRIPTED.mutant(_DOCS)
def forgets_retry_times_at_a_restore(patches: Patches) -> None:
    """A leader that was restored from a snapshot has all parked calls tried once."""

    def bind(state: State) -> None:
        original(state)
        state.host.timers = Timers()

    original = patches.put(classes, "bind", bind)


# ---- upgrades ------------------------------------------------------------------------------------


@GROUP.mutant(_DOCS)
def upgrades_with_a_majority(patches: Patches) -> None:
    """A class is switched only when every member has the new version."""
    original: Any = patches.put(ObjectUpkeep, "lacking", lambda *given: original(*given)[1:])


@GROUP.mutant(_DOCS)
def converts_only_one_object(patches: Patches) -> None:
    """A switch converts all objects of the class."""

    def convert_all(*given: Any) -> Any:
        found = original(*given)
        return found if isinstance(found, str) else dict([*found.items()][:1])

    original = patches.put(classes, "convert_all", convert_all)


@GROUP.mutant(_DOCS)
def switches_despite_a_failed_conversion(patches: Patches) -> None:
    """If one conversion raises, the class is not switched."""

    def converted(self: Instance, kind: ObjectClass, call: bytes) -> Any:
        with suppress(ValueError):
            return original(self, kind, call)
        return self

    original = patches.put(Instance, "converted", converted)


@GROUP.mutant(_DOCS)
def converts_the_living_object(patches: Patches) -> None:
    """A conversion gets a copy, because it may be only a trial."""
    patches.put(
        Instance, "converted", lambda self, kind, _: self.of(kind, kind.convert(self.living()))
    )


@GROUP.mutant(_DOCS)
def wakes_no_call_at_a_switch(patches: Patches) -> None:
    """Parked calls are tried again after their object's conversion."""

    def switch(*given: Any) -> None:
        with Patches() as meanwhile:
            meanwhile.put(objects, "wake", lambda *_: False)
            original(*given)

    original = patches.put(classes, "switch", switch)
