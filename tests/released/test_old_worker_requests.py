"""A real worker of the last release meets idempotency keys, delays and named reminders."""

import asyncio
import shutil
import subprocess
from contextlib import contextmanager

import pytest

import quorate
from process.actors.stage import until
from quorate.cli.actors.changes import delete
from quorate.protocol.actor_layout import Actor, partition_of
from released.test_upgrade import LAST, start_old
from support import ROOT
from support.harness import PATIENCE, SteadyCluster, environment, quorate_command
from support.releases import release_environ
from support.till import Till

pytestmark = pytest.mark.process

BOB = Actor("Till", partition_of("bob", 64), "bob")


@contextmanager
def old_worker(folder, servers):
    command = quorate_command("worker", "till:Till", "--servers", servers)
    environ = environment() | release_environ(LAST)
    with subprocess.Popen(command, env=environ, cwd=folder, stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout.readline().startswith(b"ready")
            yield
        finally:
            process.kill()


async def reaches(till, cash):
    async def has_reached():
        return await till.get() >= cash

    await until(has_reached)
    return await till.get() == cash


async def upgrade_and_roll_back(folder, servers):
    async with asyncio.timeout(2 * PATIENCE), quorate.connect(servers) as client:
        ann, bob = client.actor("ann", Till), client.actor("bob", Till)
        keyed = client.actor("ann", Till, idempotency_key="call")
        hurried = client.actor("ann", Till, idempotency_key="call", timeout_ms=300)
        with old_worker(folder, servers):
            await client.send(client.actor("ann", Till, delay_ms=1).add, 100)
            for _ in range(2):
                await client.send(client.actor("ann", Till, idempotency_key="message").add, 10)
            await client.send(ann.add, 1)
            assert await reaches(ann, 11)
            with pytest.raises(quorate.TimedOutBefore, match="earlier release"):
                await hurried.add(1_000)
        async with quorate.connect(servers) as own, quorate.worker(own, [Till]) as worker:
            assert await reaches(ann, 111)
            assert await keyed.add(1_000) == 1_111
            await bob.get()
            worker.core.host.ahead_ms = -7_200_000  # the reminder is due for every other worker
            await bob.plan_adding("gift", 7)
        stored = await client.get(BOB.path("state"))
        with old_worker(folder, servers):
            with pytest.raises(quorate.CallFailed, match="later form"):
                await bob.add(1)
            assert await ann.get() == 1_111
            for refused in (hurried.add(1_000), delete(client, BOB, 300)):
                with pytest.raises(quorate.TimedOutBefore, match="earlier release"):
                    await refused
        assert await client.get(BOB.path("state")) == stored
        async with quorate.worker(client, [Till]):
            await until(lambda: has_changed(client, stored))  # by its alarm, without a call
            assert (await bob.get(), await keyed.add(1_000), await ann.get()) == (7, 1_111, 1_111)


async def has_changed(client, stored):
    return await client.get(BOB.path("state")) != stored


def test_an_old_worker_refuses_or_leaves_what_it_does_not_know(tmp_path):
    """Before an upgrade and after a rollback, on a node of that release."""
    shutil.copy(ROOT / "tests/support/till.py", tmp_path)
    with SteadyCluster(tmp_path, 1) as cluster:
        start_old([cluster])
        asyncio.run(upgrade_and_roll_back(tmp_path, cluster.servers))
