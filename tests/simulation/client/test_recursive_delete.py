"""A recursive delete spares a subtree that is in use, and ``force`` gives no lock two holders."""

import asyncio
from contextlib import ExitStack, suppress

import pytest

import quorate
from quorate.client.recipes.subtree import Subtree
from quorate.objects.classes import register
from quorate.objects.shipped import Queue, Semaphore
from support.mutants import catches, rewritten
from support.virtual_time import in_virtual_time

OBJECTS = tuple(map(register, (Queue, Semaphore)))


async def register_a_member(ann, bob):
    await ann.create("/app/web", ephemeral=True)


async def hold_a_lock(ann, bob):
    await ann.lock("/app/lock").acquire()


async def hold_a_lock_in_the_same_client(ann, bob):
    await bob.lock("/app/lock").acquire()


async def lose_a_lock_with_a_delay(ann, bob):
    hold = await ann.lock("/app/lock", delay_ms=600_000).acquire()
    await bob.delete(hold.path)
    await hold.wait_over()
    await hold.release()


async def take_a_permit(ann, bob):
    await ann.object("/app/pool", Semaphore).acquire()


async def lease_a_permit(ann, bob):
    await ann.object("/app/pool", Semaphore).acquire(lease_ms=600_000)


async def take_a_job(ann, bob):
    await ann.object("/app/mail", Queue).put(b"hello")
    await ann.object("/app/mail", Queue).take(lease_ms=600_000)


uses = pytest.mark.parametrize(
    "use",
    [
        register_a_member,
        hold_a_lock,
        hold_a_lock_in_the_same_client,
        lose_a_lock_with_a_delay,
        take_a_permit,
        lease_a_permit,
        take_a_job,
    ],
)


def always_forces(patches):
    clear = patches.put(Subtree, "clear", lambda self, **_: clear(self, force=True))


@uses
@catches(always_forces)
@in_virtual_time(objects=OBJECTS)
async def test_a_subtree_in_use_is_refused_whole_and_goes_by_force(ann, bob, use):
    """The error names the znode and the remedy."""
    await bob.create("/app/z/config", b"1", make_parents=True)
    await use(ann, bob)
    await bob.sync()
    before = await bob.descendants("/app")
    with pytest.raises(quorate.NotEmpty) as refusal:
        await bob.delete("/app", recursive=True)
    assert await bob.descendants("/app") == before
    assert "force=True" in str(refusal.value)
    assert refusal.value.path in before
    await bob.delete("/app", recursive=True, force=True)
    assert await bob.exists("/app") is None


@in_virtual_time(objects=OBJECTS)
async def test_what_nobody_else_relies_on_needs_no_force(ann, bob):
    """The caller's own ephemeral znodes, idle objects, and the path of a free lock."""
    await bob.create("/app/own", ephemeral=True, make_parents=True)
    await bob.create("/app/brief", ttl_ms=600_000)
    await ann.object("/app/mail", Queue).put(b"hello")
    await (await ann.lock("/app/lock").acquire()).release()
    await bob.delete("/app", recursive=True)
    assert await bob.exists("/app") is None


@in_virtual_time()
async def test_a_forced_delete_returns_only_when_the_holder_has_left(ann, bob):
    """Its block takes a second to clean up."""
    entered, steps = asyncio.Event(), []

    async def work():
        async with ann.lock("/app/lock"):
            entered.set()
            try:
                await asyncio.sleep(3600)
            finally:
                await asyncio.sleep(1)
                steps.append("left")

    holder = asyncio.ensure_future(work())
    await entered.wait()
    await bob.delete("/app", recursive=True, force=True)
    assert steps == ["left"]
    with pytest.raises(quorate.HoldLost):
        await holder


@pytest.mark.long
@in_virtual_time()
async def test_a_forced_delete_outlasts_the_session_of_a_silent_holder(cluster, bob):
    """That session is longer than the deleter's request timeout."""
    async with cluster.connect(session_timeout_ms=50_000) as ann:
        await ann.lock("/app/lock").acquire()
        with cluster.cut(ann):
            await bob.delete("/app", recursive=True, force=True)
    assert await bob.exists("/app") is None


@pytest.mark.long
@catches(
    rewritten(Subtree.clear, "self._first or set(in_use)", 'self._first or {"", *in_use}'),
    error=quorate.NotEmpty,
)
@in_virtual_time()
async def test_a_forced_delete_waits_for_a_holder_that_comes_after_its_first_look(
    cluster, bob, monkeypatch
):
    """That holder falls silent, for longer than the deleter's request timeout."""

    async def come_meanwhile(self, stats):
        monkeypatch.undo()
        await ann.lock("/app/lock").acquire()
        cuts.enter_context(cluster.cut(ann))
        return await self._held_objects(stats)

    await bob.create("/app/lock", make_parents=True)
    monkeypatch.setattr(Subtree, "_held_objects", come_meanwhile)
    async with cluster.connect(session_timeout_ms=50_000) as ann:
        with ExitStack() as cuts:
            await bob.delete("/app", recursive=True, force=True)
    assert await bob.exists("/app") is None


def waits_for_contenders_that_queue_again(patches):
    async def clear(self, *, force):
        answers = await original(self, force=force)
        self.waits_for_holders = True
        return answers

    original = patches.put(Subtree, "clear", clear)


@pytest.mark.long
@catches(waits_for_contenders_that_queue_again)
@in_virtual_time(limit_seconds=200)
async def test_a_forced_delete_gives_up_on_contenders_that_keep_queueing(ann, bob):
    """Each of them leaves only when the next one has come."""

    async def work():
        with suppress(quorate.HoldLost):
            async with ann.semaphore("/app/lock", 100):
                try:
                    await asyncio.sleep(3600)
                finally:
                    await asyncio.sleep(3)

    async def keep_coming():
        async with asyncio.TaskGroup() as group:
            while True:
                group.create_task(work())
                await asyncio.sleep(1)

    coming = asyncio.ensure_future(keep_coming())
    await asyncio.sleep(1.5)
    with pytest.raises(quorate.NotEmpty):
        await bob.delete("/app", recursive=True, force=True)
    coming.cancel()
    await asyncio.wait([coming])


@in_virtual_time()
async def test_force_alone_is_refused(ann):
    """It would do nothing."""
    with pytest.raises(quorate.UsageError, match="recursive=True"):
        await ann.delete("/app", force=True)
