"""Mutants of actors: idempotency keys, delayed messages and named reminders."""

from typing import Any, Final

from msgspec.structs import replace

from quorate.actors.core.batch import Batch
from quorate.actors.core.hold import Hold
from quorate.actors.core.job import Job
from quorate.actors.core.method_run import MethodRun, Outcome
from quorate.actors.core.wakeups import WakeupSchedule
from quorate.client.actors.host import DriverHost
from quorate.client.core.actors.fibers import Steps
from quorate.client.core.actors.message import Message
from quorate.lab.mutants.actors import save_apart
from quorate.lab.mutants.mutant import Group
from quorate.objects.wire import RESULT
from quorate.protocol.actor_records import Receipt, Reminder, encode, method_of

GROUP = Group("repeated and delayed requests to actors", workload="idempotency", faults=("none",))

_SOURCE: Final = "documentation: actors"


@GROUP.mutant(Hold, "commit", _SOURCE)
def keeps_a_key_after_its_save(original: Any, self: Hold, parts: Any) -> Steps[Any]:
    """The save of a call creates the receipt of its idempotency key."""
    return save_apart(original, self, parts, lambda path: "/receipts/" in path)


@GROUP.mutant(DriverHost, "post", _SOURCE)
async def ignores_the_key_of_a_message(
    original: Any, self: DriverHost, message: Message, *rest: Any
) -> None:
    """A message is stored together with the receipt of its idempotency key."""
    await original(self, message._replace(receipt=b""), *rest)


@GROUP.mutant(Batch, "_keep_receipt", _SOURCE)
def keeps_a_key_without_its_result(original: Any, self: Batch, name: str, it: Receipt) -> None:
    """A repeat gets the result of the first call."""
    original(self, name, replace(it, answer=RESULT + encode(None)))


@GROUP.mutant(Batch, "_on_failure", _SOURCE)
def forgets_a_refusal(original: Any, self: Batch, job: Job, run: MethodRun, it: Outcome) -> None:
    """A call with an idempotency key that was refused stays refused."""
    original(self, job, run, replace(it, is_refusal=False) if job.receipt else it)


@GROUP.mutant(Job, "public_id", _SOURCE)
def gives_each_repeat_its_own_id(self: Job) -> str:
    """Calls with one idempotency key have one ``this_call().id``."""
    return self.id


@GROUP.mutant(WakeupSchedule, "_deliver_delayed", _SOURCE)
def delivers_delayed_messages_early(original: Any, self: WakeupSchedule, date_ms: int) -> None:
    """A delayed message waits for its date."""
    original(self, date_ms + 100)


@GROUP.mutant(MethodRun, "remind", _SOURCE)
def names_reminders_by_their_commands(
    original: Any, self: MethodRun, name: str, reminder: Reminder, **how: bool
) -> None:
    """A reminder replaces only the one of its name."""
    original(self, method_of(reminder.call(name)), reminder, **how)
