"""When the asyncio client's requests leave, and which of them share a packet."""

import asyncio

import pytest

from quorate.client.engine import _Link
from support.prompt_node import PATH, call, connected


@pytest.fixture
def packets(monkeypatch):
    """What clients write to their connections."""
    written, write = [], _Link.write
    monkeypatch.setattr(
        _Link, "write", lambda link, data: (written.append(data), write(link, data))
    )
    return written


@pytest.mark.parametrize(("kind", "at_once"), [("get", 1), ("set", 0)])
def test_only_a_lone_read_leaves_before_the_event_loop_runs(packets, kind, at_once):
    """A write waits for the rest of a burst, with which it shares a commit."""

    async def story():
        async with connected() as client:
            await client.get(PATH)
            packets.clear()
            seen = []
            asyncio.get_running_loop().call_soon(lambda: seen.append(len(packets)))
            await (client.get(PATH) if kind == "get" else client.set(PATH, b""))
            assert (seen, len(packets)) == ([at_once], 1)

    asyncio.run(story())


@pytest.mark.parametrize("kind", ["get", "set"])
@pytest.mark.parametrize("tasks", [2, 64])
def test_tasks_that_are_answered_together_send_together(packets, kind, tasks):
    """Each round of calls is one packet."""

    async def story():
        async with connected() as client:
            packets.clear()
            await call(client, kind, tasks, 5)
            assert len(packets) == 5

    asyncio.run(story())
