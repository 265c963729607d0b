"""Mutants of replicated objects: undoing, snapshots, parked calls and upgrades.

The workload's rolling upgrade restarts every node, so most need no other fault. Limits, quotas and
the checks at registration do not depend on faults; unit tests cover them. Mutants that need a rare
coincidence are in ``tests/support/object_mutants.py``.
"""

import asyncio
from typing import Any
from zlib import crc32

from quorate.client.core.numbering import Numbering
from quorate.client.core.put_off import PutOff
from quorate.client.core.recipes import calls
from quorate.client.driver import Driver
from quorate.client.recipes.objects import ObjectLink
from quorate.errors import OutcomeUnknown
from quorate.lab.mutants.mutant import Group
from quorate.lab.mutants.once import forget_answer
from quorate.objects.instance import Instance
from quorate.objects.metering import Meter
from quorate.objects.runner.edits import ChangeMeter
from quorate.objects.stored import StoredInstance
from quorate.objects.values.layout import Layout
from quorate.objects.wire import PARKED, WITHDRAWN
from quorate.objects.work import COMMAND
from quorate.service.objects.class_switches import ClassSwitches
from quorate.service.objects.runner_lane import Lane
from quorate.service.objects.runner_schedule import RunnerSchedule
from quorate.service.objects.upkeep import ObjectUpkeep
from quorate.tree.objects import calls as object_calls
from quorate.tree.objects import classes, parked_calls
from quorate.tree.paths import parent_of
from quorate.tree.sessions import once
from quorate.tree.state import State
from quorate.tree.store.znode import ObjectZnode, Znode, data_of

GROUP = Group("objects", workload="objects", faults=("none",))


_DOCS = "documentation: objects"


# ---- commands and queries ------------------------------------------------------------------------


@GROUP.mutant(Meter, "undo", _DOCS)
def keeps_half_a_command(_self: Meter) -> None:
    """A command that raises changes nothing."""


@GROUP.mutant(Instance, "_run", _DOCS)
def keeps_changes_of_a_waiting_command(original: Any, self: Instance, *given: Any) -> Any:
    """A command that raises NotYet after a change is undone too."""
    answer = original(self, *given)
    self.has_changed &= answer != PARKED
    return answer


@GROUP.mutant(Layout, "apply", _DOCS)
def undoes_earlier_commands_too(*_: Any) -> None:
    """A rebuild applies the changes since the base."""


@GROUP.mutant(once, "find_answer", "dissertation §6.3")
def repeats_a_resent_call(original: Any, *arguments: Any) -> None:
    """A call that is sent again gets its first answer."""
    forget_answer(original, *arguments)


@GROUP.mutant(ObjectLink, "command", _DOCS)
async def repeats_a_command_in_doubt(original: Any, *given: Any) -> Any:
    """A handle does not send a command again after an unknown outcome."""
    try:
        return await original(*given)
    except OutcomeUnknown:
        return await original(*given)


# ---- the order behind a command that is put off --------------------------------------------------

_ORDER = "documentation: exactly-once"


@GROUP.mutant(once, "refuse_behind_a_gap", _ORDER)
def executes_writes_behind_a_gap() -> None:
    """No write is executed behind one that was put off, until its client knows."""


@GROUP.mutant(PutOff, "restore", _ORDER)
def resends_at_the_end_of_the_queue(original: Any, self: PutOff, queue: Any, now_ms: int) -> None:
    """Writes that were put off are sent again before those that were made later."""
    later = len(queue)
    original(self, queue, now_ms)
    queue.rotate(later)


@GROUP.mutant(Numbering, "withhold", _ORDER)
def confirms_a_put_off_at_once(self: Numbering, request: Any) -> None:
    """The client confirms a reply that puts a write off only when no other is in flight."""
    self.answered(request)


# ---- runners -------------------------------------------------------------------------------------


@GROUP.mutant(ChangeMeter, "note_removed", _DOCS)
def sends_half_a_change(*_: Any) -> None:
    """A change also says which keys have left their place."""


@GROUP.mutant(Lane, "clear", _DOCS)
def trusts_the_copies_of_an_ended_runner(_self: Lane) -> None:
    """A new runner is sent its objects again."""


@GROUP.mutant(RunnerSchedule, "_blame", _DOCS)
def blames_the_first_call_of_a_work(
    original: Any, self: RunnerSchedule, flight: Any, event: Any, answers: Any
) -> None:
    """Only the call that has ended a runner fails."""
    first = next((at for at, it in enumerate(flight.items) if it[0] == COMMAND), event.item)
    key = event.key if first == event.item else flight.items[first][2]
    original(self, flight, event._replace(item=first, key=key), answers)


# ---- snapshots -----------------------------------------------------------------------------------


@GROUP.mutant(StoredInstance, "history_in", _DOCS)
def restores_only_the_base(original: Any, *given: Any) -> Any:
    """The record of an object includes the changes since its base."""
    history = original(*given[-3:])
    return history._replace(calls=[], saved=history.base, saved_at=0)


# ---- parked calls --------------------------------------------------------------------------------


@GROUP.mutant(parked_calls, "oldest_first", _DOCS)
def tries_only_the_oldest_parked_call(original: Any, *given: Any) -> Any:
    """A call that still has to wait does not hold up those that ask something else."""
    return original(*given)[:1]


@GROUP.mutant(parked_calls, "czxid_of", _DOCS)
def wakes_the_newest_call_first(child: Any) -> int:
    """Parked calls are tried oldest first."""
    return crc32(data_of(child) or b"")  # the tree and the runner must agree on the wrong order


@GROUP.mutant(object_calls, "park", _DOCS)
def lists_a_parked_call_twice(
    original: Any, state: State, txn: Any, path: bytes, znode: ObjectZnode, *call: Any
) -> Any:
    """A parked call is served once."""
    name = original(state, txn, path, znode, *call)
    znode.waiting[call[1]].append(path + b"/" + name)
    return name


@GROUP.mutant(classes, "bind", _DOCS)
def forgets_parked_calls_at_a_restore(original: Any, state: State) -> None:
    """A restored replica finds the parked calls among an object's children."""
    original(state)
    for each in state.objects.values():
        each.waiting, each.waiting_cversion = {}, each.cversion


@GROUP.mutant(parked_calls, "add_child", _DOCS)
def parks_beyond_the_session(
    original: Any, state: State, txn: Any, path: bytes, znode: Znode, parent: Znode
) -> None:
    """A parked call ends with its caller's session."""
    original(state, txn, path, znode, parent)
    txn.session.ephemerals.discard(path)


@GROUP.mutant(object_calls, "withdraw", _DOCS)
def withdraws_a_served_call(original: Any, *given: Any) -> Any:
    """A caller that gives up too late gets its result."""
    return original(*given[:-1], True)


@GROUP.mutant(calls.ParkedCall, "_send", _DOCS)
def gives_up_without_withdrawing(original: Any, self: calls.ParkedCall, asked: bytes) -> Any:
    """A caller that gives up removes its call through the log."""
    return (yield from original(self, asked)) if self.answer else WITHDRAWN


@GROUP.mutant(Driver, "finish", _DOCS)
async def cancels_a_served_call(original: Any, *given: Any) -> None:
    """A parked call that has happened returns its result, even if its task is cancelled."""
    await original(*given)
    await asyncio.sleep(0)  # delivers the postponed cancellation


@GROUP.mutant(parked_calls, "changed", _DOCS)
def gives_a_parked_call_another_answer(
    original: Any, state: State, sink: Any, path: bytes, znode: Znode, data: bytes, *at: int
) -> None:
    """Each parked call keeps its own answer."""
    if (znode.data or b"")[:1] == PARKED:
        siblings = state.objects[parent_of(path)].children or ()
        others = [data_of(state.znodes[each]) or b"" for each in sorted(siblings)]
        data = next((each for each in others if each[:1] != PARKED), data)
    original(state, sink, path, znode, data, *at)


@GROUP.mutant(ObjectUpkeep, "wakes", _DOCS)
def never_retries_by_time(_self: ObjectUpkeep) -> Any:
    """The leader has a parked call tried again after its retry time."""
    return []


# ---- upgrades ------------------------------------------------------------------------------------


@GROUP.mutant(ClassSwitches, "lacking", _DOCS)
def upgrades_with_a_majority(original: Any, *given: Any) -> Any:
    """A class is switched only when every member has the new code."""
    return original(*given)[1:]
