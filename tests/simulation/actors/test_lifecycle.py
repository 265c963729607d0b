"""Activations and workers: their beginnings and ends, and where partitions go. In virtual time."""

import asyncio
import gc
from collections import Counter
from dataclasses import dataclass, field

import pytest

import quorate
from process.actors.stage import stage, until
from quorate.actors.core.method_run import MethodRun
from quorate.protocol.actor_layout import partition_of
from simulation.actors.stage import staged
from support.no_cycles import without_the_collector


@quorate.named("Meter")
@dataclass
class Meter:
    count: int = 0
    _seen: list[int] = field(default_factory=list)

    async def __aenter__(self):
        stage().note("life", f"+{quorate.this_call().key}")
        if "enter" in stage().broken:
            raise ConnectionError("no database")
        self._timer = asyncio.create_task(self._tick())
        stage().note("timer", self._timer)

    async def __aexit__(self, *_):
        self._timer.cancel()
        stage().note("life", f"-{quorate.this_call().key}")

    async def _tick(self):
        await stage().gate("tick")
        await quorate.actor(quorate.this_call().key, Meter).add(1_000)
        stage().note("ticked")
        await stage().gate("never")

    @quorate.command
    async def add(self, amount: int, *, is_last: bool = False) -> int:
        self._seen.append(amount)
        self.count += amount
        if self.count < 0:
            raise quorate.Refused("negative")
        if is_last:
            quorate.deactivate()
        return self.count

    @quorate.command
    async def add_at(self, gate: str) -> int:
        self.count += 1
        await stage().gate(gate)
        return self.count

    @quorate.query
    async def get(self) -> tuple[int, list[int]]:
        return self.count, self._seen


@dataclass
class Plain:
    count: int = 0

    async def __aenter__(self):
        pass

    @quorate.command
    async def add(self, also: str = "") -> None:
        self.count += 1
        if also:
            await quorate.actor(also, Plain).add()


@staged
async def test_gr_5_deactivate_ends_the_activation_after_the_save(on):
    """But not if its command raises."""
    await on.worker(Meter)
    meter = on.client.actor("a", Meter)
    with pytest.raises(quorate.Refused):
        await meter.add(-1, is_last=True)
    assert (await meter.add(5, is_last=True), await meter.add(1)) == (5, 6)
    assert (await meter.get(), on.notes["life"]) == ((6, [1]), ["+a", "-a", "+a"])


@staged
async def test_beyond_active_max_the_least_recently_used_end(on):
    """No call fails for that."""
    worker = await on.worker(Meter, active_max=2)
    for key in "abac":
        await on.client.actor(key, Meter).add(1)
    assert on.notes["life"][:3] == ["+a", "+b", "-b"]
    assert await asyncio.gather(*(on.client.actor(key, Meter).add(1) for key in "defgh")) == [1] * 5
    assert len(worker.core.active) <= 2


@pytest.mark.long
@staged
async def test_idle_activations_keep_no_run_and_no_read(on):
    """Nor do they leave these in cycles: garbage collection is much of a busy worker's time."""

    def count():
        return sum(type(each) in (MethodRun, quorate.Znode) for each in gc.get_objects())

    async def call_all():
        for number in range(100):
            await on.client.actor(str(number), Plain).add("sum")
        await asyncio.sleep(1)  # until the searches for deadlocks have ended

    worker = await on.worker(Plain)
    await call_all()
    await worker.close()
    worker = await on.worker(Plain)
    with without_the_collector():
        before = count()
        await call_all()
        assert len(worker.core.active) == 101 and count() - before < 20


@staged
async def test_gr_8_a_timer_ends_with_its_activation(on):
    """A task of ``__aenter__`` changes the actor through a handle, until ``__aexit__``."""
    worker, meter = await on.worker(Meter), on.client.actor("a", Meter)
    await meter.add(1)
    on.open("tick")
    await on.noted("ticked")
    assert await meter.add(0) == 1_001
    await worker.close()
    assert [timer.cancelled() for timer in on.notes["timer"]] == [True]


@staged
async def test_a_failed_aenter_fails_the_call_and_the_next_tries_again(on):
    """``__aexit__`` does not run for it."""
    await on.worker(Meter)
    meter = on.client.actor("a", Meter)
    on.broken.add("enter")
    with pytest.raises(quorate.CallFailed, match="no database"):
        await meter.add(1)
    on.broken.clear()
    assert (await meter.add(1), on.notes["life"]) == (1, ["+a", "+a"])


@pytest.mark.long
@staged
async def test_gr_6_workers_get_equal_shares_and_keys_spread_evenly(on):
    """Of 64 partitions, as workers join and leave; the callers meanwhile see no error."""
    on.partitions, rounds, is_over = 64, 0, False

    async def call():
        nonlocal rounds
        while not is_over:
            rounds += 1
            calls = (on.client.actor(str(key), Meter).add(1) for key in range(8))
            assert await asyncio.gather(*calls) == [rounds] * 8
            await asyncio.sleep(0.01)

    def has_shares(share_max):
        held = [[it.is_serving for it in each.core.partitions.values()] for each in workers]
        sizes = [len(each) for each in held]
        return all(map(all, held)) and sum(sizes) == 64 and max(sizes) == share_max

    workers = [await on.worker(Meter)]
    caller = asyncio.create_task(call())
    workers += [await on.worker(Meter), await on.worker(Meter)]
    await until(lambda: has_shares(22))
    await workers.pop(0).close()
    await until(lambda: has_shares(32))
    is_over = True
    await caller
    sizes = Counter(partition_of(f"user-{number}", 64) for number in range(64_000)).values()
    assert 850 < min(sizes) <= max(sizes) < 1_150


@staged
async def test_a_worker_that_stops_finishes_its_command_first(on):
    """It answers queries meanwhile, and the next activation begins after this one has ended."""
    first, meter = await on.worker(Meter), on.client.actor("a", Meter)
    call = asyncio.create_task(meter.add_at("gate"))
    await on.noted("gate")
    closing = asyncio.create_task(first.close())
    await on.worker(Meter)
    await until(lambda: len(first.core.partitions) == 1)
    assert (await meter.get(), closing.done()) == ((0, []), False)
    on.open("gate")
    await closing
    assert (await call, await meter.add(1), len(on.notes["gate"])) == (1, 2, 1)
    assert on.notes["life"] == ["+a", "-a", "+a"]


@staged
async def test_after_drain_ms_a_command_runs_again_elsewhere(on):
    """With the same id and a larger fence; the caller gets one answer."""
    first = await on.worker(Meter, drain_ms=50)
    call = asyncio.create_task(on.client.actor("a", Meter).add_at("gate"))
    await on.noted("gate")
    await first.close()
    on.open("gate")
    await on.worker(Meter)
    assert await call == 1
    before, after = on.notes["gate"]
    assert (before.id, before.fence < after.fence) == (after.id, True)


@staged
async def test_gr_3_an_activation_whose_hold_is_gone_cannot_save(on):
    """Its worker has not heard of that, and the record is as it left it."""
    on.partitions = 1
    client = await on.connect()
    first, meter = await on.worker(Meter, client=client), on.client.actor("a", Meter)
    await meter.add(1)
    call = asyncio.create_task(meter.add_at("gate"))
    await on.noted("gate")
    with on.server.cut(client):
        await on.client.delete(*await on.paths(Meter, "a", "lock"))
        on.open("gate")
        await until(lambda: first.core.counts["saves"] == 2)
    assert await call == 2
    before, after = on.notes["gate"]
    assert before.fence < after.fence


@staged
async def test_gr_9_a_worker_that_is_cut_off_stops_serving_and_joins_again(on):
    """It has cancelled its command before another takes over; the caller only waits."""
    client = await on.connect(session_timeout_ms=1_000)
    first, meter = await on.worker(Meter, client=client), on.client.actor("a", Meter)
    call = asyncio.create_task(meter.add_at("gate"))
    await on.noted("gate")
    with on.server.cut(client):
        second = await on.worker(Meter)
        await on.noted("gate", 2)
        assert on.notes["life"] == ["+a", "-a", "+a"]
        on.open("gate")
        assert await call == 1
    await on.key_at(Meter, first)
    await second.close()
    assert await meter.add(1) == 2


@staged
async def test_a_worker_ends_with_its_client(on):
    """``wait`` raises the reason, and a call of that client says that it may have happened."""
    client = await on.connect()
    worker = await on.worker(Meter, client=client)
    call = asyncio.create_task(client.actor("a", Meter).add_at("gate"))
    await on.noted("gate")
    await client.close()
    with pytest.raises(quorate.ClientClosed):
        await worker.wait()
    with pytest.raises(quorate.OutcomeUnknown):
        await call


@staged
async def test_what_cannot_be_a_worker_is_refused_at_once(on):
    """Wrong classes and wrong arguments, each with its remedy."""

    @dataclass
    class Blocking:
        def get(self) -> None: ...

    @dataclass
    class Needy:
        name: str

        async def get(self) -> None: ...

    class Plain:
        async def get(self) -> None: ...

    for cls, text in [(Blocking, "async def"), (Needy, "a default"), (Plain, "@dataclass")]:
        with pytest.raises(quorate.InvalidClass, match=text):
            quorate.worker(on.client, [cls])
    for classes, settings, text in [
        (Meter, {}, r"\[Meter\]"),
        ([], {}, "needs classes"),
        ([Meter], {"listen": "0.0.0.0:0"}, "advertise"),
        ([Meter], {"listen": "7000"}, "HOST:PORT"),
        ([Meter], {"idle_ms": 0}, "idle_ms"),
    ]:
        with pytest.raises(quorate.UsageError, match=text):
            quorate.worker(on.client, classes, **settings)
