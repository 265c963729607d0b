"""A cancelled call in a thread never runs after its block has ended, whenever it is cancelled."""

import asyncio
import subprocess
import sys
import time
from functools import partial

import anyio
import pytest

from quorate.client.hooks.executor_calls import ExecutorCalls

pytestmark = [pytest.mark.process, pytest.mark.short]

WAYS = {
    "asyncio": asyncio.to_thread,
    "anyio": anyio.to_thread.run_sync,
    "anyio abandons": partial(anyio.to_thread.run_sync, abandon_on_cancel=True),
}

LATE_IMPORT = """
import asyncio, threading
from quorate.client.hooks.executor_calls import ExecutorCalls

async def main():
    calls, meeting = ExecutorCalls(), threading.Barrier(2, timeout=20)
    import anyio.to_thread
    task = asyncio.create_task(anyio.to_thread.run_sync(lambda: (meeting.wait(), meeting.wait())))
    await asyncio.to_thread(meeting.wait)
    task.cancel()
    running = calls.end()
    meeting.wait()
    await running

asyncio.run(main())
"""


@pytest.mark.parametrize("way", WAYS)
def test_a_cancelled_call_ends_before_its_block_or_never_starts(way):
    """It may wait for a limiter, be queued for a thread, or run."""
    ended, late = set(), []

    def step(attempt):
        time.sleep(0.003)
        if attempt in ended:
            late.append(attempt)

    async def main():
        for attempt in range(30):
            calls, task = ExecutorCalls(), asyncio.create_task(WAYS[way](step, attempt))
            for _ in range(attempt % 6):
                await asyncio.sleep(0)
            task.cancel()
            if running := calls.end():
                await running
            ended.add(attempt)
            await asyncio.sleep(0.006)

    asyncio.run(main())
    assert not late


@pytest.mark.parametrize("way", WAYS)
def test_results_and_errors_pass_through(way):
    """And a call that has returned leaves nothing to wait for."""

    async def main():
        calls = ExecutorCalls()
        assert await WAYS[way](divmod, 7, 2) == (3, 1)
        with pytest.raises(ZeroDivisionError):
            await WAYS[way](divmod, 7, 0)
        assert calls.end() is None

    asyncio.run(main())


def test_a_block_may_be_the_first_to_import_anyio():
    """Libraries import it when they first need it."""
    subprocess.run([sys.executable, "-c", LATE_IMPORT], check=True, timeout=60)
