"""A reusable barrier for a fixed number of parties."""

from collections.abc import Callable

from quorate.client.config.address import Duration, from_timedelta
from quorate.client.core.recipes.parties import PartyCore
from quorate.client.engine import Engine


class Barrier:
    """Blocks callers until a fixed number wait, in ``wait`` or on entering ``async with``.

    Made by ``Client.barrier``.
    """

    def __init__(
        self, engine: Engine, party: Callable[..., PartyCore], timeout_ms: Duration | None
    ) -> None:
        self.path: str = party().parent  # also validates the arguments
        self._engine = engine
        self._party = party
        self._timeout_ms = timeout_ms

    async def wait(self, *, timeout_ms: Duration | None = None) -> None:
        """Wait for all parties. Once the barrier opens they all pass, even one that is timing out.

        Args:
            timeout_ms: withdraw after this long; with 0, pass only if the others already wait.

        Raises:
            TimedOutBefore: too few came, and this party has withdrawn.
            OutcomeUnknown: the others may pass. It is a ``TimedOutMeanwhile`` if no node confirmed
                the withdrawal within 2 s, an ``ExpiredMeanwhile`` if the session or znode is gone.
        """
        timeout_ms = self._timeout_ms if timeout_ms is None else timeout_ms
        await self._engine.pass_barrier(
            self._party(wait=from_timedelta(timeout_ms) != 0), self._engine.due(timeout_ms)
        )

    async def __aenter__(self) -> None:
        await self.wait()

    async def __aexit__(self, *_: object) -> None:
        pass  # a party that has passed holds nothing
