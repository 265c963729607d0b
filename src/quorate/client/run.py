"""``Run``, which a job's work is called with, and ``RunInfo``. Both clients share them."""

import asyncio
import inspect
import threading
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, Literal, cast

from quorate.client.config.address import Duration, milliseconds
from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.driver import Loop
from quorate.client.guards import EnteredBlock, unguarded
from quorate.client.recipes.hold import Hold
from quorate.errors import UsageError
from quorate.protocol.job_record import Entry

if TYPE_CHECKING:
    from quorate.client.sync.recipes.hold import Hold as SyncHold

    class _EitherHold(Hold, SyncHold):  # type: ignore[misc]
        """For type checkers: a hold that the transactions of both clients accept as ``under``."""

else:
    _EitherHold = Hold


class RunHold(_EitherHold):
    """The job's hold during one run. A task awaits its methods; in a thread they block."""

    def __init__(self, engine: Any, contender: ContenderCore) -> None:
        super().__init__(engine, contender)
        self.block = EnteredBlock(engine, contender)
        self._over = threading.Event()
        self._lost = ""
        self._listeners: dict[Callable[[], None], None] = {}
        self._mutex = threading.Lock()

    @property
    def sure_for_ms(self) -> int:
        """How long the hold would last if the service stopped answering now."""
        return 0 if self._over.is_set() else super().sure_for_ms

    @property
    def lost(self) -> str:
        """Why the hold was lost during this run; "" if it was not."""
        return self._lost if self._over.is_set() else self.contender.lost

    def on_lost(self, call: Callable[[], object]) -> None:
        """Call ``call()`` if the hold is lost during the run: on a task's loop, or in a thread."""
        given: object = call
        if not callable(given) or inspect.iscoroutinefunction(given):
            raise UsageError(f"on_lost takes a plain function without arguments, not {call!r}")
        call = unguarded(call)
        start = threading.Thread(target=call, name="quorate-on-lost", daemon=True).start
        deliver = _on_this_loop(call) if _is_task() else start
        self._listen(lambda: deliver() if self._lost else None)

    def wait_over(self, *, timeout_ms: Duration | None = None) -> Any:
        """Wait until the hold is lost or released; return False if it outlasts the timeout."""
        seconds = None if timeout_ms is None else milliseconds("timeout_ms", timeout_ms, 0) / 1000
        if _is_task():
            return self._wait_in_task(seconds)
        return not self.is_sure or self._over.wait(seconds) or not self.is_sure

    def release(self) -> Any:
        """Mark this hold as over. The next run still waits until the job's function returns."""
        self.end()
        self.end_block()
        return asyncio.sleep(0) if _is_task() else None

    def end(self, reason: str = "") -> None:
        """Mark this hold as over, and as lost if there is a reason. The job keeps its lock."""
        with self._mutex:
            self._lost = self.lost or reason
            if self._lost and self.block.verdict is None:
                self.block.verdict = self._lost
            self._over.set()
            listeners, self._listeners = self._listeners, {}
        for listener in list(listeners):
            listener()

    def end_block(self) -> None:
        """Stop guarding the writes of the run's tasks and threads, unless the hold was lost."""
        if self.block.verdict is None:
            self.block.verdict = self.block.doubt()

    def _listen(self, listener: Callable[[], None]) -> None:
        with self._mutex:
            if not self._over.is_set():
                self._listeners[listener] = None
                return
        listener()

    async def _wait_in_task(self, seconds: float | None) -> bool:
        over = asyncio.Event()
        listener = _on_this_loop(over.set)
        self._listen(listener)
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(seconds):
                    if self.is_sure:
                        await over.wait()
        finally:
            self._listeners.pop(listener, None)
        return not self.is_sure


@dataclass(frozen=True)
class Run:
    """One run of a job.

    Attributes:
        due: the time for which the run was scheduled, in the job's time zone; for
            ``run_now``, when it began. Retries have the same.
        hold: no other run begins while ``hold.is_sure``; the hold ends with the run.
        attempt: 1, or more in a retry.
    """

    due: datetime
    hold: RunHold
    attempt: int = 1


@dataclass(frozen=True)
class RunInfo:
    """A run in a job's history. Its times are in UTC.

    Attributes:
        due: as in ``Run``.
        attempt: as in ``Run``.
        cause: ``"schedule"``, ``"request"`` (``run_now``) or ``"retry"``.
        started: when it began.
        ended: None while it runs, and if nobody saw its end.
        outcome: ``"ok"``, ``"failed"``, ``"interrupted"`` or ``"running"``. The run of a dead
            process is ``"running"`` until another process leads the job.
        error: why it failed or was interrupted; else "".
        where: the file, line and function in which it raised, after the calls that led there.
        by: the ``note`` of its process.
    """

    due: datetime
    attempt: int
    cause: str
    started: datetime
    ended: datetime | None
    outcome: Literal["ok", "failed", "interrupted", "running"]
    error: str
    where: str
    by: str


def info_of(entry: Entry) -> RunInfo:
    """An entry of a job's record as users see it."""
    run, error = entry
    return RunInfo(
        _date(run.due_ms),
        run.attempt,
        run.cause,
        _date(run.started_ms),
        None if run.ended_ms is None else _date(run.ended_ms),
        cast("Any", run.outcome),
        error.text if error else "",
        error.where if error else "",
        run.by,
    )


def _date(date_ms: int) -> datetime:
    return datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=date_ms)


def _is_task() -> bool:
    try:
        return asyncio.current_task() is not None
    except RuntimeError:
        return False


def post(loop: Loop, call: Callable[[], object]) -> None:
    """Schedule ``call`` on an event loop from any thread; do nothing if the loop is closed."""
    with suppress(RuntimeError):
        loop.call_soon_threadsafe(call)


def _on_this_loop(call: Callable[[], object]) -> Callable[[], None]:
    return partial(post, asyncio.get_running_loop(), call)
