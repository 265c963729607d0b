"""The spans of a lock, in both clients: one for the wait, and one for the hold.

Neither is ever current. A hold may end in another task, thread or context than it began in
(``hooks/pairing.py``), or without any code of its caller (``hooks/statements.py``); a current span
would stay behind there. And the work of a leader would make one trace that lasts for weeks.

Only ``Lock`` makes these spans, so the locks inside caches, jobs and actors have none.

Invariant: no exporter runs in the blocking client's thread, whose heartbeats it could delay.
"""

import asyncio
import threading
from contextlib import suppress

from quorate.client import tracing
from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.core.recipes.participant import Stage
from quorate.client.environment import Environment
from quorate.client.errors import HoldLost, shown_path


def kind_of(contender: ContenderCore) -> str:
    """The attribute ``quorate.lock.kind``."""
    return "semaphore" if contender.permits > 1 else "shared" if contender.shared else "exclusive"


class HoldSpan:
    """Lasts until its hold is released, lost or abandoned.

    Attributes:
        is_releasing: a caller is releasing the hold, and will call ``end``.
    """

    def __init__(
        self, engine: Environment, contender: ContenderCore, attributes: dict[str, str]
    ) -> None:
        self.is_releasing = False
        self._contender = contender
        fenced: dict[str, str | int] = {**attributes, "quorate.fence": contender.fence}
        self._span = tracing.start(engine, "lock hold", fenced)
        contender.observers.append(self._observe)
        self._observe()

    def end(self) -> None:
        """End the span, with an error if the hold was lost; harmless if it has ended."""
        self._stop_observing()
        path, lost = shown_path(self._contender.parent), self._contender.lost
        self._span.end(HoldLost(f"the hold on {path} was lost: {lost}") if lost else None)

    def _stop_observing(self) -> None:
        with suppress(ValueError):
            self._contender.observers.remove(self._observe)

    def _observe(self) -> None:
        if self._contender.stage is Stage.HOLDING or self.is_releasing:
            return
        self._stop_observing()
        try:
            asyncio.get_running_loop().call_soon(self.end)
        except RuntimeError:
            with suppress(RuntimeError):  # too many threads, or the interpreter is exiting
                threading.Thread(target=self.end, name="quorate-span", daemon=True).start()
