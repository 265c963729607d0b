"""A program that contends for locks and elections, and reports what it believes.

    python contender.py HOSTS SESSION_TIMEOUT_MS HANGUP_TIMEOUT_MS HOLD_SECONDS BUGS PATH...

A path that ends in "election" is one. SIGTERM cancels the program's task, and SIGUSR1 makes it
leave its block and exit. Each event is one line on standard output; see ``hold_checks.Event``.
With a finite HOLD_SECONDS it also writes to PATH-store under each hold.
"""

import asyncio
import math
import os
import signal
import sys
import time
from contextlib import suppress
from functools import partial

import quorate

STEP_SECONDS = 0.1
DELAY_SECONDS = 1.0


class Contender:
    def __init__(self, client, path, hold_seconds, bugs, leave):
        self.client, self.path, self.hold_seconds = client, path, hold_seconds
        self.bugs, self.leave = bugs, leave
        self.tasks = set()

    def report(self, kind, hold, value=0.0, now=None):
        line = f"{now or time.monotonic()} {kind} {os.getpid()} {self.path} {hold.fence} {value}\n"
        os.write(1, line.encode())

    async def run(self):
        note = b"%d" % os.getpid()
        while not self.leave.is_set():
            if self.path.endswith("election"):
                await self.client.election(self.path, note=note).run(self.work)
            else:
                with suppress(quorate.HoldLost):
                    async with self.client.lock(self.path, note=note) as hold:
                        await self.work(hold)

    async def work(self, hold):
        end = time.monotonic() + self.hold_seconds
        self.begin(self.write_under(hold))
        try:
            # The clock is read first: a pause in between can only shorten the claim.
            while (now := time.monotonic()) < end and not self.leave.is_set():
                if sure_ms := hold.sure_for_ms:
                    factor = 10 if "long-deadline" in self.bugs else 1
                    self.report("sure", hold, now + factor * sure_ms / 1000, now)
                    self.report("write", hold)
                with suppress(TimeoutError):
                    async with asyncio.timeout(STEP_SECONDS):
                        await self.leave.wait()
        finally:
            self.report("end", hold)
            self.begin(self.write_late(hold))

    def begin(self, work):
        if math.isinf(self.hold_seconds):
            work.close()
            return
        task = asyncio.create_task(work)
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)

    async def write_under(self, hold):
        with suppress(quorate.QuorateError):
            async with self.client.transaction(under=hold) as change:
                result = change.set(f"{self.path}-store", b"")
            self.report("stored", hold, result.value.version)

    async def write_late(self, hold):
        """Write to both stores after the hold has ended, like a request that was delayed."""
        await asyncio.sleep(DELAY_SECONDS)
        self.report("write", hold)
        with suppress(quorate.QuorateError):
            async with self.client.transaction() as change:
                if "no-check" not in self.bugs:
                    change.check(hold.path)  # not under=, so that the node must refuse it
                result = change.set(f"{self.path}-store", b"")
            self.report("stored", hold, result.value.version)


async def main(hosts, session_timeout_ms, hangup_timeout_ms, hold_seconds, bugs, *paths):
    leave, loop = asyncio.Event(), asyncio.get_running_loop()
    loop.add_signal_handler(signal.SIGTERM, asyncio.current_task().cancel)
    loop.add_signal_handler(signal.SIGUSR1, leave.set)
    loop.add_reader(0, partial(os._exit, 1))  # the test has ended
    async with (
        quorate.connect(
            hosts,
            session_timeout_ms=int(session_timeout_ms),
            hangup_timeout_ms=int(hangup_timeout_ms) if hangup_timeout_ms else None,
        ) as client,
        asyncio.TaskGroup() as group,
    ):
        for path in paths:
            group.create_task(Contender(client, path, float(hold_seconds), bugs, leave).run())


if __name__ == "__main__":
    with suppress(asyncio.CancelledError):
        asyncio.run(main(*sys.argv[1:]))
