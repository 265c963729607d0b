"""The programs of the ``locks`` workload that take a lock or a permit, or run for election.

A holder checks that it is sure, works for a while, and then writes without checking again, so that
some writes come late. They go to an external store that checks fences, and with ``guarded`` also
into the tree, under the hold. A leader, and a holder with ``stop``, works in a block, which the
client cancels when the hold is lost; it makes plain writes too. Other holders call ``acquire`` and
``release``.

Invariant: when the faults end, holders release at once and every waiter must still get its turn.
"""

import asyncio
from collections import Counter
from collections.abc import Callable
from concurrent.futures import Executor, Future
from functools import partial
from typing import Any, Final, NamedTuple

from quorate.client import Hold, HoldLostBefore, HoldLostMeanwhile
from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.core.recipes.participant import Stage
from quorate.lab.simulation.checks.barriers import BarrierChecker
from quorate.lab.simulation.checks.lock_progress import LockProgressChecker
from quorate.lab.simulation.checks.locks import Attempt, LockChecker
from quorate.lab.simulation.faults.draft import MS, SECOND
from quorate.lab.simulation.model.client_process import CALL_ERRORS, ClientProcess, sleep
from quorate.lab.simulation.workloads.guarded_writes import GuardedWrites
from quorate.lab.simulation.workloads.syntax import ParsedStep

WORK_US: Final = 600 * MS
"""Longest time between a holder's check and its write."""


class Audience(NamedTuple):
    """What the programs of one run report to. ``limited`` ends a duration with the faults."""

    locks: LockChecker
    barriers: BarrierChecker
    progress: LockProgressChecker
    block_writes: GuardedWrites
    counts: Counter[str]
    report: Callable[[str, str], None]
    limited: Callable[[int], int]


class _Thread(Executor):
    """Stands for the thread of a block's work: cancelling the block does not end it."""

    def __init__(self) -> None:
        self.end: Future[Any] = Future()

    def submit(self, *_args: Any, **_named: Any) -> Future[Any]:
        self.end.set_running_or_notify_cancel()
        return self.end


class LockCall:
    """One ``lock`` or ``lead`` step.

    Attributes:
        attempt: the latest contender that the recipe has started; an election has one per term.
        stop_us: how long the work goes on after its block is cancelled.
    """

    attempt: Attempt

    def __init__(self, process: ClientProcess, step: ParsedStep, audience: Audience) -> None:
        self.process, self.step, self.stop_us = process, step, step.options.get("stop", 0)
        self._to, self._locks, self._counts = audience, audience.locks, audience.counts
        self._report = partial(audience.report, process.name)
        self._note = b"%d" % self._counts["attempts"]

    async def run(self) -> None:
        """Wait, hold and release."""
        try:
            await self._contend()
        except HoldLostMeanwhile:
            self._locks.blocks_report_a_lost_hold(self.attempt, is_reported=True)
        except CALL_ERRORS as error:
            is_timeout = "wait" in self.step.options and isinstance(error, TimeoutError)
            self._counts["cancelled"] += is_timeout
            if not is_timeout:
                self._locks.faults_fail_no_waiter(self.attempt, error)
        finally:
            if hasattr(self, "attempt"):  # else the recipe has refused its arguments
                self.attempt.is_over = True

    async def _contend(self) -> None:
        client, path, options = self.process.client, self.step.name, self.step.options
        note, delay_ms = self._note, options.get("delay", 0) // MS
        if self.step.verb == "lead":
            await client.election(path, note=note, delay_ms=delay_ms).run(self._work_in_block)
            self._locks.blocks_report_a_lost_hold(self.attempt, is_reported=False)
            return
        make = partial(client.lock, shared="shared" in options, delay_ms=delay_ms)
        if options.get("permits", 1) > 1:
            make = partial(client.semaphore, permits=options["permits"])
        lock = make(path, note=note, timeout_ms=options["wait"] / MS if "wait" in options else None)
        if "stop" in options:
            async with lock.if_free() if "try" in options else lock as hold:
                if hold:
                    await self._work_in_block(hold)
            self._locks.blocks_report_a_lost_hold(self.attempt, is_reported=False)
        elif hold := await (lock.try_acquire() if "try" in options else lock.acquire()):
            try:
                await sleep(self._begin_work(hold))
            finally:
                self._end_work(self.attempt)
                await hold.release()

    async def _work_in_block(self, hold: Hold) -> None:
        attempt, loop, thread = self.attempt, self.process.loop, _Thread()

        def finish() -> None:
            if attempt.is_in_block:
                self._end_work(attempt)
                thread.end.set_result(None)

        attempt.is_in_block = True
        timer = loop.call_later(self._begin_work(hold) / SECOND, finish)
        try:
            await loop.run_in_executor(thread, int)
        except asyncio.CancelledError:
            timer.cancel()
            if stop_us := self._to.limited(self.stop_us):
                loop.call_later(stop_us / SECOND, finish)
            else:
                finish()
            if hold.lost and self.process.route.rng.chance(0.5):  # the task, too, is slow to stop
                await sleep(stop_us)
            raise

    def _begin_work(self, hold: Hold) -> int:
        """Start to write; return how long to hold."""
        self.attempt.hold = hold
        self._locks.callers_get_a_sure_hold(self.attempt)
        self.process.spawn(self._write, self.attempt, hold)
        return self._to.limited(self.step.options.get("hold", SECOND))

    def _end_work(self, attempt: Attempt) -> None:
        is_retired = attempt.stopping_since_us is not None and not attempt.contender.lost
        attempt.is_in_block, attempt.stopping_since_us = False, None
        if is_retired or attempt.is_sure(self.process.world.now_ms):
            attempt.is_released = True
            self._report(f"releases {self.step.name}")

    async def _write(self, attempt: Attempt, hold: Hold) -> None:
        while hold.is_sure:
            self._locks.sure_holders_have_their_znode(attempt)
            await sleep(self.process.route.rng.draw(WORK_US))
            if attempt.contender.permits == 1 and not attempt.contender.shared:
                self._counts["fenced"] += 1
                self._locks.on_store(attempt)
            if "guarded" in self.step.options:
                self.process.spawn(self._write_under, hold)
                self._write_in_block(hold)
        if hold.lost:  # as a task that the block has left behind
            await sleep(self._to.limited(self.process.route.rng.draw(4 * WORK_US)))
            self._write_in_block(hold)

    def _write_in_block(self, hold: Hold) -> None:
        if "stop" in self.step.options or self.step.verb == "lead":
            self.process.spawn(self._to.block_writes.write, self.process, hold)

    async def _write_under(self, hold: Hold) -> None:
        was_sure = hold.is_sure  # otherwise the client refuses without asking a node
        try:
            async with self.process.client.transaction(under=hold) as transaction:
                transaction.set(self.step.name, hold.path.encode())
            self._counts["acknowledged"] += 1
        except CALL_ERRORS as error:
            self._counts["guard_refused"] += was_sure and isinstance(error, HoldLostBefore)

    # ---- what only the checks see --------------------------------------------------------------

    def observe(self, contender: ContenderCore) -> Attempt:
        """Check a contender of this call after each change, before the program learns of it."""
        self._counts["attempts"] += 1
        contender.asks_node = self.process.route.rng.chance(0.6)  # others list, as old ones do
        self.attempt = Attempt(self._note, self.process, contender)
        self._locks.on_enter(self.attempt)
        contender.observers.append(partial(self._on_change, self.attempt))
        return self.attempt

    def _on_change(self, attempt: Attempt) -> None:
        contender, core, to = attempt.contender, self.process.core, self._to
        if contender.was_granted and not attempt.is_granted:
            attempt.is_granted, attempt.session_id = True, core.session.id
            self._counts["grants"] += 1
            self._report(f"holds {contender.parent} with fence {contender.fence}")
            to.locks.on_grant(attempt, to.progress.is_disturbed)
        self._locks.faults_fail_no_waiter(attempt)
        if attempt.is_over or contender.stage not in (Stage.LEAVING, Stage.OUT):
            return
        attempt.is_over = True
        if attempt.is_in_block:
            attempt.stopping_since_us = self.process.world.now_us
            self._counts["work_overdue"] += to.limited(self.stop_us) > core.lease.span_ms * MS
        if contender.lost:
            self._counts["lost"] += 1
            self._report(f"has lost {contender.parent}: {contender.lost}")
            to.progress.only_faults_end_a_hold(attempt)
        elif attempt.hold is None:  # its caller gave up in the moment of the grant
            attempt.is_released = True
