"""The client with which a node settles its group's work."""

import asyncio

from quorate.client.core.effects import SessionSettings
from quorate.client.driver import DRIVERS
from quorate.node.supervisor_client import _Engine


def test_a_fork_passes_over_a_disposed_client():
    """An error there would leave the program's other clients with their parent's sockets."""

    async def story():
        engine = _Engine(SessionSettings((("127.0.0.1", 1),)), None)
        DRIVERS.add(engine)  # as ``start`` does
        await engine.dispose()
        assert engine not in DRIVERS

    asyncio.run(story())
