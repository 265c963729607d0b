"""Mutants of actors: saves, repeated calls, queries, joined commands, messages and reminders.

They need only the faults of clients, which the workload injects by itself.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final

from msgspec.structs import replace

from quorate.actors.classes import ActorClass
from quorate.actors.context import Running
from quorate.actors.core import batch
from quorate.actors.core.activation import Activation
from quorate.actors.core.batch import Batch
from quorate.actors.core.joining import Joins
from quorate.actors.core.ledger import Ledger
from quorate.actors.core.partition import Partition
from quorate.actors.core.peer import Peer
from quorate.actors.core.turn import Turn
from quorate.actors.core.worker import WorkerCore
from quorate.actors.instance import Instance
from quorate.client.actor_handles import Stub
from quorate.client.core.actors.fibers import Steps
from quorate.client.core.actors.store import Store
from quorate.client.core.actors.wire import Ask, Change, Status
from quorate.client.core.requests import Request
from quorate.lab.mutants.mutant import Group, Patches
from quorate.protocol.actor_records import State

GROUP = Group("actors", workload="actors", faults=("none",))

_SOURCE: Final = "documentation: actors"


def _saves_apart(patches: Patches, is_apart: Callable[[str], bool]) -> None:
    """Write the parts with these paths in a transaction that follows the save."""

    def commit(self: Partition, parts: Sequence[Request[Any]]) -> Steps[Any]:
        rest = [part for part in parts if is_apart(part.path)]
        error = yield from original(self, [part for part in parts if part not in rest])
        return (yield from original(self, rest)) if rest and error is None else error

    original = patches.put(Partition, "commit", commit)


# ---- the save ------------------------------------------------------------------------------------


@GROUP.mutant(_SOURCE)
def replies_before_the_save(patches: Patches) -> None:
    """No reply to a command leaves before its save."""

    def save(self: Batch) -> Steps[bool]:
        for job in self.jobs:
            job.reply(job.status, job.answer)
        return (yield from original(self))  # type: ignore[no-any-return]

    original = patches.put(Batch, "_save", save)


@GROUP.mutant(_SOURCE)
def saves_without_the_hold(patches: Patches) -> None:
    """Every save is a transaction under the partition's hold."""
    patches.put(Partition, "guard", lambda _self: [])


@GROUP.mutant(_SOURCE)
def saves_over_any_version(patches: Patches) -> None:
    """A save replaces the record only in the version that was read."""

    def parts_of(store: Store, change: Change) -> Any:
        return original(store, change if change.version < 0 else replace(change, version=None))

    original = patches.put(batch, "parts_of", parts_of)


@GROUP.mutant(_SOURCE)
def keeps_the_fields_of_a_failed_command(patches: Patches) -> None:
    """The changes of a command that raises are undone."""

    def restore(self: Instance, state: State) -> None:
        if state != self._state:
            original(self, state)

    original = patches.put(Instance, "_restore", restore)


@GROUP.mutant(_SOURCE)
def drops_unknown_fields(patches: Patches) -> None:
    """A worker keeps the fields that its class does not know."""

    def state_of(self: ActorClass, it: Any, _kept: Any, *rest: Any) -> Any:
        return original(self, it, {}, *rest)

    original = patches.put(ActorClass, "state_of", state_of)


@GROUP.mutant(_SOURCE)
def deletes_a_message_after_its_save(patches: Patches) -> None:
    """The save of a message's command deletes the message."""
    _saves_apart(patches, lambda path: "/inbox/" in path and not path.endswith("-"))


@GROUP.mutant(_SOURCE)
def sets_an_alarm_after_its_save(patches: Patches) -> None:
    """The save of a reminder creates its alarm."""
    _saves_apart(patches, lambda path: "/alarms/" in path)


# ---- repeated calls ------------------------------------------------------------------------------


@GROUP.mutant(_SOURCE)
def saves_no_answers(patches: Patches) -> None:
    """The record keeps a call's answer until its caller has it."""
    patches.put(Ledger, "keep_answer", lambda *_: None)


@GROUP.mutant(_SOURCE)
def repeats_a_forgotten_call(patches: Patches) -> None:
    """A repeated call whose answer may have expired does not run."""
    patches.put(Ledger, "may_have_forgotten", lambda *_: False)


@GROUP.mutant(_SOURCE)
def serves_calls_for_another_hold(patches: Patches) -> None:
    """Only the hold whose fence a call names takes it."""
    patches.put(Partition, "serves", lambda self, _fence: self.is_serving)


@GROUP.mutant(_SOURCE)
def keeps_older_connections(patches: Patches) -> None:
    """A caller's new connection closes its older ones."""

    def on_trusted(self: WorkerCore, peer: Peer) -> None:
        del self._strangers[peer]

    patches.put(WorkerCore, "on_trusted", on_trusted)


# ---- queries -------------------------------------------------------------------------------------


@GROUP.mutant(_SOURCE)
def answers_queries_when_unsure(patches: Patches) -> None:
    """A query runs only while the hold is sure."""
    patches.put(Partition, "is_sure", True)


@GROUP.mutant(_SOURCE)
def answers_from_memory_while_joined(patches: Patches) -> None:
    """A query reads the record while its actor has joined a transaction."""
    patches.put(Activation, "is_in_doubt", property(lambda self: self.is_telling))


@GROUP.mutant(_SOURCE)
def answers_from_memory_during_a_wide_save(patches: Patches) -> None:
    """A query reads the record during a save that also changes other znodes."""
    patches.put(Activation, "is_in_doubt", property(lambda self: self.joins.joint is not None))


# ---- joined commands -----------------------------------------------------------------------------


@GROUP.mutant(_SOURCE)
def saves_awaited_commands_alone(patches: Patches) -> None:
    """A command that a command awaits joins its transaction."""

    def call(self: Running, stub: Stub, asked: bytes, then: Callable[[Any], None]) -> Any:
        return stub.begin(self.caller, asked, then)

    patches.put(Running, "call", call)


@GROUP.mutant(_SOURCE)
def leaves_a_doubtful_commit_open(patches: Patches) -> None:
    """A callee that hears no outcome rewrites its record before it reloads."""
    patches.put(Joins, "_resolve", lambda *_: iter(()))


@GROUP.mutant(_SOURCE)
def accepts_a_callee_that_joined_twice(patches: Patches) -> None:
    """A transaction runs again if a callee has left it and joined again."""

    def merge(self: Turn, change: Change) -> None:
        original(self, replace(change, joining=b""))

    original = patches.put(Turn, "_merge", merge)


@GROUP.mutant(_SOURCE)
def refuses_joins_during_a_drain(patches: Patches) -> None:
    """A partition that is being handed over takes joined calls, or makes them start over."""

    def objection(self: Partition, ask: Ask, found: Activation | None) -> Any:
        return Status.MOVED if self.is_closing and ask.joint else original(self, ask, found)

    original = patches.put(Partition, "_objection", objection)
