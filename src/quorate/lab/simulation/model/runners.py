"""A node's runners in virtual time: the real ``Runner``, whose calls take time, hang or crash.

A workload says what a call does to its process through ``CONDUCT``. Otherwise a call takes
a fixed short time.
"""

from collections.abc import Callable
from typing import Any, Final

from quorate.objects.host import Host
from quorate.objects.work import CPU_MS_MAX, SLOW
from quorate.service.controls import RunnerDone, RunnerEnded

LINK_US: Final = 100
CALL_US: Final = 20
START_US: Final = 3_000


class Conduct:
    """What the call that runs now does to its runner.

    Attributes:
        spent_us: the time of the present work.
        crashes: the process ends in this call.
    """

    def __init__(self) -> None:
        self.spent_us = 0
        self.crashes = False

    def spend(self, duration_us: int) -> None:
        """The call takes this long, if its runner lasts."""
        self.spent_us += duration_us

    def crash(self) -> None:
        """The call ends its process."""
        self.crashes = True


CONDUCT: Final = Conduct()


class _Ended(Exception):
    """Stands for the end of the process; raised between calls, where no class can catch it."""


class Runners:
    """The runners of one process of a node.

    Attributes:
        on_start: is shown the host of each new runner, to hook into its calls.
        on_end: is called when a call has ended a runner.
    """

    def __init__(self, host: Host) -> None:
        self.on_start: Callable[[Host], None] = lambda _: None
        self.on_end: Callable[[], None] = lambda: None
        self._host = host
        self._runners: dict[int, Any] = {}
        self._place = (0, 0)
        self._limit_us = 0

    def perform(self, lane: int, work: bytes) -> tuple[int, RunnerDone | RunnerEnded]:
        """Do work at once; return how long it takes, and how it ends."""
        from quorate.objects.runner.core import Runner  # noqa: PLC0415 - loads msgspec

        wait_us = LINK_US if lane in self._runners else START_US
        if lane not in self._runners:
            host = Host(self._host.classes.values(), self._host.find_kept)
            self.on_start(host)
            self._runners[lane] = Runner(host, lambda: CONDUCT.spent_us / 1_000, self._announce)
        runner, self._limit_us = self._runners[lane], 1_000 * CPU_MS_MAX[lane]
        CONDUCT.spent_us, CONDUCT.crashes = 0, False
        runner.prepare(work)
        try:
            done = runner.perform(self._renew if lane == SLOW else None)
        except _Ended:
            del self._runners[lane]
            self.on_end()
            is_late = CONDUCT.spent_us > self._limit_us
            reason = "was ended after its time" if is_late else "crashed"
            ended = RunnerEnded(lane, *self._place, is_late, reason)
            return wait_us + min(CONDUCT.spent_us, self._limit_us), ended
        return wait_us + CONDUCT.spent_us, RunnerDone(lane, done)

    def _renew(self) -> None:
        self._announce(*self._place)
        self._limit_us = CONDUCT.spent_us + 1_000 * CPU_MS_MAX[SLOW]

    def _announce(self, item: int, key: int) -> None:
        if CONDUCT.crashes or CONDUCT.spent_us > self._limit_us:
            raise _Ended
        self._place = (item, key)
        CONDUCT.spent_us += CALL_US * bool(key)
