"""Mutants of actors: saves, repeated calls, queries, joined commands, messages and reminders.

They need only the faults of clients, which the workload injects by itself.
"""

from collections.abc import Callable, Sequence
from typing import Any, Final

from msgspec.structs import replace

from quorate.actors.classes import ActorClass
from quorate.actors.context import Running
from quorate.actors.core import batch, record
from quorate.actors.core.batch import Batch
from quorate.actors.core.hold import Hold
from quorate.actors.core.job import Job
from quorate.actors.core.joining import JoinedCalls
from quorate.actors.core.method_run import MethodRun
from quorate.actors.core.partition import Partition
from quorate.actors.core.peer import Peer
from quorate.actors.core.record import ABSENT, CachedRecord
from quorate.actors.core.worker import WorkerCore
from quorate.actors.live_object import LiveObject
from quorate.client.actors.handles import Stub
from quorate.client.core.actors.fibers import Steps
from quorate.client.core.actors.store import Store
from quorate.client.core.actors.wire import Change, Status
from quorate.client.core.requests import Request
from quorate.lab.mutants.mutant import Group
from quorate.protocol.actor_records import State

GROUP = Group("actors", workload="actors", faults=("none",))

_SOURCE: Final = "documentation: actors"


def save_apart(
    commit: Any,
    hold: Hold,
    parts: Sequence[Request[Any]],
    is_apart: Callable[[str], bool],
) -> Steps[Any]:
    """Write the parts with these paths in a transaction that follows the save."""
    rest = [part for part in parts if is_apart(part.path)]
    error = yield from commit(hold, [part for part in parts if part not in rest])
    return (yield from commit(hold, rest)) if rest and error is None else error


# ---- the save ------------------------------------------------------------------------------------


@GROUP.mutant(Batch, "save", _SOURCE)
def replies_before_the_save(original: Any, self: Batch, confirm: Any) -> Steps[Any]:
    """No reply to a command leaves before its save."""
    for job in self.jobs:
        job.reply(job.status, job.answer)
    return (yield from original(self, confirm))


@GROUP.mutant(Hold, "guard", _SOURCE)
def saves_without_the_hold(_self: Hold) -> list[Request[Any]]:
    """Every save is a transaction under the partition's hold."""
    return []


@GROUP.mutant(batch, "parts_of", _SOURCE)
def saves_over_any_version(original: Any, store: Store, change: Change) -> Any:
    """A save replaces the record only in the version that was read."""
    return original(store, change if change.version < 0 else replace(change, version=None))


@GROUP.mutant(LiveObject, "restore", _SOURCE)
def keeps_the_fields_of_a_failed_command(original: Any, self: LiveObject, state: State) -> None:
    """The changes of a command that raises are undone."""
    if state != getattr(self, "state", None):
        original(self, state)


@GROUP.mutant(ActorClass, "state_of", _SOURCE)
def drops_unknown_fields(original: Any, self: ActorClass, it: Any, _kept: Any, *rest: Any) -> Any:
    """A worker keeps the fields that its class does not know."""
    return original(self, it, {}, *rest)


@GROUP.mutant(Hold, "commit", _SOURCE)
def deletes_a_message_after_its_save(original: Any, self: Hold, parts: Any) -> Steps[Any]:
    """The save of a message's command deletes the message."""
    return save_apart(original, self, parts, lambda path: "/inbox/" in path and path[-1] != "-")


@GROUP.mutant(Hold, "commit", _SOURCE)
def sets_an_alarm_after_its_save(original: Any, self: Hold, parts: Any) -> Steps[Any]:
    """The save of a reminder creates its alarm."""
    return save_apart(original, self, parts, lambda path: "/alarms/" in path)


# ---- repeated calls ------------------------------------------------------------------------------


@GROUP.mutant(CachedRecord, "keep_answer", _SOURCE)
def saves_no_answers(*_: Any) -> None:
    """The record keeps a call's answer until its caller has it."""


@GROUP.mutant(CachedRecord, "may_have_forgotten", _SOURCE)
def repeats_a_forgotten_call(*_: Any) -> bool:
    """A repeated call whose answer may have expired does not run."""
    return False


@GROUP.mutant(Partition, "serves", _SOURCE)
def serves_calls_for_another_hold(self: Partition, _fence: int) -> bool:
    """Only the hold whose fence a call names takes it."""
    return self.is_serving


@GROUP.mutant(WorkerCore, "_on_trusted", _SOURCE)
def keeps_older_connections(self: WorkerCore, peer: Peer) -> None:
    """A caller's new connection closes its older ones."""
    del self._unauthenticated[peer]


# ---- queries -------------------------------------------------------------------------------------


@GROUP.mutant(CachedRecord, "has_seen", _SOURCE)
def answers_from_an_outdated_copy(*_: Any) -> bool:
    """A query reads the record if that has a write which the worker's copy lacks."""
    return True


# ---- joined commands -----------------------------------------------------------------------------


@GROUP.mutant(Running, "call", _SOURCE)
def saves_awaited_commands_alone(
    self: Running, stub: Stub, asked: bytes, then: Callable[[Any], None]
) -> Any:
    """A command that a command awaits joins its transaction."""
    return stub.begin(self.caller, asked, then)


@GROUP.mutant(MethodRun, "joins_queries", _SOURCE)
def leaves_awaited_queries_out(_self: MethodRun) -> bool:
    """A query that a command awaits joins its transaction."""
    return False


@GROUP.mutant(CachedRecord, "check", _SOURCE)
def commits_without_checking_reads(original: Any, *given: Any) -> Change:
    """A save checks the version of each record that its command has read."""
    change: Change = original(*given)
    return replace(change, version=ABSENT, pzxid=0)


@GROUP.mutant(JoinedCalls, "prevent_commit", _SOURCE)
def leaves_a_doubtful_commit_open(*_: Any) -> Any:
    """A callee that hears no outcome rewrites its record before it reloads."""
    return iter(())


@GROUP.mutant(MethodRun, "_merge", _SOURCE)
def accepts_a_callee_that_joined_twice(original: Any, self: MethodRun, change: Change) -> None:
    """A transaction runs again if a callee has left it and joined again."""
    original(self, replace(change, joining=b""))


@GROUP.mutant(Partition, "_refusal_of", _SOURCE)
def refuses_joins_during_a_drain(original: Any, self: Partition, key: str, job: Job) -> Any:
    """A partition that is being handed over takes joined calls, or makes them start over."""
    return Status.MOVED if self._hold.is_closing and job.joint else original(self, key, job)


# ---- records that somebody else has written ------------------------------------------------------


@GROUP.mutant(record, "checks_of", _SOURCE)
def saves_over_a_new_znode(*_: Any) -> list[Request[Any]]:
    """A save fails if its record was created again, even with the same version."""
    return []


@GROUP.mutant(Batch, "_compare", _SOURCE)
def refuses_for_an_outdated_copy(*_: Any) -> Any:
    """A command that saves nothing is answered only if the records that it has read are current."""
    return iter(())
