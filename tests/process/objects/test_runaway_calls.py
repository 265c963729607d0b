"""Callers that send endless loops and huge arguments harm nobody else."""

import asyncio
import inspect
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import quorate
from support.hall import Hall
from support.harness import Cluster, wait_until

pytestmark = [pytest.mark.process, pytest.mark.alone]

CALLERS = 8
"""For each kind of call."""
REFUSALS = 4
"""Of each kind, before the test ends."""


CALLS = {"spin": 3, "add": 2**58, "keep": ["x" * 9] * 90_000, "power": 15}


async def abuse(cluster: Cluster) -> Counter[str]:
    async def caller(name: str) -> None:
        while min(refused[each] for each in CALLS) < REFUSALS:
            with pytest.raises(quorate.CallFailed):
                await getattr(hall, name)(CALLS[name])
            refused[name] += 1

    refused: Counter[str] = Counter()
    async with (
        quorate.connect(cluster.servers, session_timeout_ms=10_000) as holder,
        quorate.connect(
            cluster.servers, session_timeout_ms=60_000, request_timeout_ms=300_000
        ) as other,
    ):
        hall = other.object("/hall", Hall)
        await hall.add(1)
        async with holder.lock("/lock") as hold:  # raises HoldLost if it was lost
            with hold.outside():  # the callers play other processes
                await asyncio.gather(*(caller(name) for name in [*CALLS] * CALLERS))
        assert await hall.power(1) == 45
        assert (await other.get("/hall")).stat.version == 1
    return refused


def test_a_lock_is_kept_while_callers_send_runaway_calls(tmp_path: Path) -> None:
    """Each call fails alone and changes nothing, and all nodes go on."""
    with Cluster(tmp_path, 3, ["--objects", f"{inspect.getfile(Hall)}:Hall"]) as cluster:
        cluster.start()
        epoch = cluster.leader().status()["epoch"]
        assert min(asyncio.run(abuse(cluster)).values()) >= REFUSALS
        assert all(node.is_running for node in cluster.nodes.values())
        print("elections:", cluster.leader().status()["epoch"] - epoch)


def test_a_blocking_client_keeps_its_order_behind_a_command_that_rests(tmp_path: Path) -> None:
    """The command began on the fast path, and another thread writes while it waits."""
    with Cluster(tmp_path, 1, ["--objects", f"{inspect.getfile(Hall)}:Hall"]) as cluster:
        cluster.start()
        with quorate.connect_sync(cluster.servers) as client, ThreadPoolExecutor(1) as pool:
            hall = client.object("/new/hall", Hall)
            hall.add(1)
            with pytest.raises(quorate.CallFailed):
                hall.add(CALLS["add"])
            resting, traffic = pool.submit(hall.add, 1), client._engine.core.traffic
            wait_until(lambda: traffic._put_off or resting.done(), 30, "the rest")
            later = client.create("/later")
            resting.result()
            command = client.get("/new/hall").stat
            assert (command.version, command.mzxid < later.stat.czxid) == (2, True)
