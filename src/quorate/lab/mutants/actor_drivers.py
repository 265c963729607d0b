"""Mutants of what connects the core of actors to asyncio: the handles, the host and the worker."""

from contextlib import suppress
from typing import Any, Final

from quorate.actors.serving import Worker
from quorate.client.actors.handles import Stub
from quorate.client.actors.host import DriverHost
from quorate.client.errors import TimedOut
from quorate.errors import OutcomeUnknown
from quorate.lab.mutants.mutant import Group

GROUP = Group("actors' handles and workers", workload="actors", faults=("none",))

_SOURCE: Final = "documentation: actors"


@GROUP.mutant(Stub, "_call", _SOURCE)
async def calls_an_actor_again_when_in_doubt(original: Any, self: Stub, asked: bytes) -> Any:
    """A handle reports an unknown outcome, because a new call would not count as a repeat."""
    with suppress(OutcomeUnknown):
        return await original(self, asked)
    return await original(self, asked)


@GROUP.mutant(DriverHost, "post", _SOURCE)
async def hides_the_timeout_of_a_message(original: Any, *given: Any) -> None:
    """``client.send`` returns only if the message is saved."""
    with suppress(TimedOut):
        await original(*given)


@GROUP.mutant(Worker, "close", _SOURCE)
async def closes_a_worker_without_a_drain(self: Worker) -> None:
    """Closing a worker waits until it has handed its partitions over."""
    self.core.stop()
    self.abort()
