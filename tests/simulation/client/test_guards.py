"""A write in the block of a hold cannot take effect after that hold is lost."""

import asyncio
import contextvars
from contextlib import asynccontextmanager, suppress

import pytest

import quorate
from quorate.client.core.groups.dispatch import Dispatch
from quorate.client.core.traffic import Traffic
from quorate.client.recipes import guarded, objects
from quorate.objects.classes import register
from quorate.objects.shipped import Queue
from quorate.tree.groups import commit
from support.mutants import catches
from support.virtual_time import in_virtual_time, until

OBJECTS = (register(Queue),)
WRITES = {
    "create": lambda client: client.create("/d/new/a", make_parents=True),
    "ephemeral": lambda client: client.create("/d/new", ephemeral=True),
    "set": lambda client: client.set("/d/x", b"1"),
    "delete": lambda client: client.delete("/d/x"),
    "set_acl": lambda client: client.set_acl("/d/x", quorate.READ_ACL),
    "ensure": lambda client: client.ensure("/d/new/a"),
    "update": lambda client: client.update("/d/x", lambda _: b"1"),
    "transact": lambda client: client.transact(set_in_transaction),
    "counter": lambda client: client.counter("/d/x").add(),
    "cache": lambda client: client.cache("/d/x").set(b"1"),
    "setting": lambda client: client.follow("/d/x", int).set(1),
    "command": lambda client: client.object("/d/new", Queue).put(b"a"),
}


def leaves_a_blocked_command_waiting(patches):
    patches.put(objects, "withdraw", lambda *_: iter(()))


def checks_no_other_clients_hold(patches):
    patches.put(guarded, "_to_check", lambda *_: [])


def lets_another_client_write_unchecked(patches):
    patches.put(guarded, "require_order", lambda *_: None)
    patches.put(objects, "require_order", lambda *_: None)


def sends_a_queued_write_of_a_lost_hold(patches):
    patches.put(Traffic, "_is_refused", lambda *_: False)


async def set_in_transaction(transaction):
    transaction.set("/d/x", b"1")


async def prepare(client):
    """With groups, the data is in another one than the locks."""
    await client.place("/d", group=2)
    await client.create("/d/x", b"0")


async def seen_by(client):
    await client.sync("/d")
    return await client.children_data("/d")


async def left_behind(cluster, client, write):
    """The task of a block that was lost, which writes only afterwards."""
    go = asyncio.Event()

    async def later():
        await go.wait()
        return await write()

    with pytest.raises(quorate.HoldLostMeanwhile):
        async with client.lock("/l"):
            task = asyncio.create_task(later())
            await cluster.expire(client)
            await asyncio.sleep(60)
    go.set()
    return task


@pytest.mark.parametrize("groups", [1, 2])
@catches("guards-no-block")
def test_every_kind_of_write_works_under_a_hold_and_is_refused_after_its_loss(groups):
    """That is so for a task that the block has left behind, and in the client's next session."""

    @in_virtual_time(groups=groups, objects=OBJECTS, limit_seconds=600)
    async def scenario(cluster, ann, bob):
        await prepare(bob)
        before = await seen_by(bob)

        async def try_all():
            for write in WRITES.values():
                with pytest.raises(quorate.HoldLostBefore, match=r"hold\.outside"):
                    await write(ann)

        await (await left_behind(cluster, ann, try_all))
        assert await seen_by(bob) == before
        for name, write in WRITES.items():
            async with ann.lock("/l"):
                await write(ann)
            assert await seen_by(bob) != before, name
            for child in await bob.children("/d"):
                await ann.delete(f"/d/{child}", recursive=True)
            await bob.create("/d/x", b"0")
            before = await seen_by(bob)

    scenario()


@catches(sends_a_queued_write_of_a_lost_hold)
@in_virtual_time()
async def test_a_write_that_waits_for_a_connection_is_not_sent_after_the_loss(cluster, ann):
    """The session lives on."""
    with pytest.raises(quorate.HoldLostMeanwhile):
        async with ann.lock("/l") as hold:
            with cluster.cut(ann):
                cluster.disconnect(ann)
                await until(lambda: ann.state is not quorate.State.CONNECTED)
                task = asyncio.create_task(ann.create("/late"))
                await asyncio.sleep(0.01)
                hold.contender.lose("the lease has run out")
    with pytest.raises(quorate.HoldLostBefore):
        await task


@pytest.mark.parametrize("is_turn_due", [False, True])
@in_virtual_time()
async def test_a_write_just_after_a_pause_is_refused_before_the_client_has_noticed(
    cluster, ann, is_turn_due
):
    """The event loop has had no turn since the lease ran out; in a burst, the turn finds that."""
    with pytest.raises(quorate.HoldLostMeanwhile):
        async with ann.lock("/l"):
            if is_turn_due:
                ann._engine._turn_soon()
            cluster.block(30)
            with pytest.raises(quorate.HoldLostBefore, match="did not confirm"):
                await ann.create("/late")


@in_virtual_time()
async def test_writes_in_a_block_have_their_plain_results_until_its_znode_is_deleted(ann, bob):
    """ZooKeeper gets each in a transaction with a check."""
    top = await ann.create("/guarded-", sequential=True)

    async def write_late(hold):
        with hold.outside():
            await bob.delete(hold.path)
        await hold.wait_over()
        await ann.set(top, b"late")

    with pytest.raises(quorate.HoldLostMeanwhile):
        async with ann.lock(f"{top}/l") as hold:
            created = await ann.create(f"{top}/a/b", b"1", ephemeral=True, make_parents=True)
            assert created.stat == await ann.exists(created)
            assert await ann.set(created, b"2") == await ann.exists(created)
            with pytest.raises(quorate.BadVersion) as caught:
                await ann.delete(created, version=0)
            assert (caught.value.path, caught.value.part) == (created, None)
            with pytest.raises(quorate.NoNode) as caught:
                async with ann.transaction() as both:
                    both.set(top, b"")
                    both.set(f"{top}/missing", b"")
            assert caught.value.part == 1
            assert await ann.counter(f"{top}/n").add() == 1
            late = asyncio.create_task(write_late(hold))
            await asyncio.sleep(60)
    with pytest.raises(quorate.HoldLostBefore):
        await late


@in_virtual_time()
async def test_outside_lifts_the_guard_of_one_hold_only(cluster, ann):
    """Nested blocks guard by all their holds."""
    await prepare(ann)

    async def record(outer, inner):
        await inner.wait_over()
        with inner.outside():
            with pytest.raises(quorate.HoldLostBefore, match="/outer"):
                await ann.set("/d/x", b"1")
            with outer.outside():
                await ann.set("/d/x", b"2")
        with outer.outside(), pytest.raises(quorate.HoldLostBefore, match="/inner"):
            await ann.set("/d/x", b"3")

    with pytest.raises(quorate.HoldLostMeanwhile):
        async with ann.lock("/outer") as outer, ann.lock("/inner") as inner:
            task = asyncio.create_task(record(outer, inner))
            await cluster.expire(ann)
            await asyncio.sleep(60)
    await task
    assert (await ann.get("/d/x")).data == b"2"


@in_virtual_time()
async def test_a_released_hold_and_one_without_a_block_guard_nothing(cluster, ann):
    """The task outlives a block that ended cleanly."""
    go = asyncio.Event()

    async def later():
        await go.wait()
        await ann.create("/a")

    async with ann.lock("/l"):
        task = asyncio.create_task(later())
    hold = await ann.lock("/l").acquire()
    await cluster.expire(ann)
    await hold.wait_over()
    go.set()
    await task
    await ann.create("/b")


@in_virtual_time()
async def test_a_block_that_another_context_ends_leaves_its_own_context_free(cluster, ann):
    """Fixtures and lifespans do that. A copy that was made in the block stays refused."""

    @asynccontextmanager
    async def lifespan():
        async with ann.lock("/l"):
            yield

    manager = lifespan()
    await manager.__aenter__()
    inherited = contextvars.copy_context()
    with suppress(asyncio.CancelledError):
        await cluster.expire(ann)
        await asyncio.sleep(60)
    with pytest.raises(quorate.HoldLostBefore):
        await ann.create("/a")
    with pytest.raises(quorate.HoldLostMeanwhile):
        await asyncio.create_task(manager.__aexit__(None, None, None))
    await ann.create("/a")
    with pytest.raises(quorate.HoldLostBefore):
        await asyncio.create_task(ann.create("/b"), context=inherited)


@in_virtual_time()
async def test_a_callback_for_a_loss_and_a_job_inherit_no_guard(cluster, ann):
    """Both are set up in the block."""
    tasks, runs = [], []

    async def work(_run):
        runs.append(await ann.create("/run-", sequential=True))

    job = ann.job("/job", work, every_ms=1_000)
    with pytest.raises(quorate.HoldLostMeanwhile):
        async with ann.lock("/l") as hold:
            hold.on_lost(lambda: tasks.append(asyncio.create_task(ann.create("/lost"))))
            await job.__aenter__()
            await cluster.expire(ann)
            await asyncio.sleep(60)
    await tasks[0]
    runs.clear()
    await until(lambda: runs)
    await job.__aexit__(None, None, None)


@in_virtual_time()
async def test_a_run_that_is_over_its_limit_writes_only_outside_its_hold(ann):
    """The job keeps its lock, so the next run may begin."""
    errors = []

    async def work(run):
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(60)
        with run.hold.outside():
            await ann.ensure("/outside")
        try:
            await ann.ensure("/inside")
        except quorate.HoldLostBefore as error:
            errors.append(error)

    async with ann.job("/job", work, every_ms=1_000, timeout_ms=100):
        await until(lambda: errors)
    assert await ann.exists("/outside") and not await ann.exists("/inside")


@pytest.mark.parametrize("groups", [1, 2])
@catches(checks_no_other_clients_hold)
def test_another_client_in_the_block_is_guarded_and_gets_the_plain_results(groups):
    """Its write is in the network while the lock passes on."""

    @in_virtual_time(groups=groups)
    async def scenario(cluster, ann, bob):
        await prepare(bob)
        async with cluster.connect(session_timeout_ms=30_000) as other:
            with pytest.raises(quorate.HoldLostMeanwhile):
                async with ann.lock("/l"):
                    created = await other.create("/d/y", b"abc")
                    assert created.stat == await other.exists("/d/y")
                    with pytest.raises(quorate.NodeExists) as caught:
                        await other.create("/d/y")
                    assert caught.value.part is None
                    (cut := cluster.cut(other)).__enter__()
                    task = asyncio.create_task(other.set("/d/x", b"late"))
                    await cluster.expire(ann)
                    await asyncio.sleep(60)
            cut.__exit__(None, None, None)
            with pytest.raises((quorate.HoldLostBefore, quorate.OutcomeUnknown)):
                await task
            await asyncio.sleep(5)
        assert (await seen_by(bob))["x"].data == b"0"

    scenario()


@pytest.mark.parametrize(
    ("groups", "name"), [(1, "set_acl"), (1, "command"), (2, "command"), (2, "ephemeral")]
)
@catches(lets_another_client_write_unchecked)
def test_another_clients_write_that_cannot_check_the_hold_is_refused(groups, name):
    """Nothing would keep it from arriving after the next holder has entered."""

    @in_virtual_time(groups=groups, objects=OBJECTS)
    async def scenario(ann, bob):
        await prepare(bob)
        before = await seen_by(bob)
        async with ann.lock("/l") as hold:
            with pytest.raises(quorate.UsageError, match="another client has the hold on /l"):
                await WRITES[name](bob)
            assert await seen_by(bob) == before
            with hold.outside():
                await WRITES[name](bob)
        assert await seen_by(bob) != before

    scenario()


@catches(lets_another_client_write_unchecked)
@in_virtual_time()
async def test_a_client_that_may_not_read_the_lock_cannot_write_in_its_block(ann, bob):
    """Its check fails as it would on another cluster, but its address shows the cluster."""
    await ann.authenticate("digest", "ann:secret")
    private = [quorate.AclEntry(quorate.Permission.ALL, "auth", "")]
    async with ann.lock("/l") as hold:
        await ann.set_acl(hold.path, private)
        with pytest.raises(quorate.UsageError, match="another client has the hold"):
            await bob.create("/a")
    assert await bob.exists("/a") is None


@in_virtual_time(groups=2, objects=OBJECTS)
async def test_such_a_refusal_has_its_cause_and_says_what_was_done_before(ann, bob):
    """A recursive delete meets the object only after it has begun."""
    await prepare(bob)
    await WRITES["command"](bob)
    async with ann.lock("/l"):
        with pytest.raises(quorate.UsageError, match="bytes"):
            await bob.set("/d/x", bytes(20 << 20))
        with pytest.raises(quorate.UsageError, match="a part of /d may have been deleted"):
            await bob.delete("/d", recursive=True)


@in_virtual_time(groups=2)
async def test_writes_across_groups_keep_their_order_and_their_results(ann):
    """They are pipelined, and a read is between them."""
    await prepare(ann)
    async with ann.lock("/l"):
        created, read, stat = await asyncio.gather(
            ann.create("/d/y", b"1"), ann.get("/d/y"), ann.set("/d/y", b"2")
        )
        assert (read.data, read.stat, stat.version) == (b"1", created.stat, 1)
        async with ann.transaction() as both:
            both.create("/a")
            result = both.set("/d/y", b"3")
        assert result.value.version == 2


@pytest.mark.parametrize("groups", [1, 2])
@catches(leaves_a_blocked_command_waiting)
def test_a_blocked_command_of_a_lost_hold_never_runs(groups):
    """The session lives on, and the caller is a task that nobody cancels."""

    @in_virtual_time(groups=groups, objects=OBJECTS)
    async def scenario(ann, bob):
        await prepare(bob)
        with pytest.raises(quorate.HoldLostMeanwhile):
            async with ann.lock("/l") as hold:
                task = asyncio.create_task(ann.object("/d/q", Queue).take())
                await asyncio.sleep(3)
                hold.contender.lose("the lease has run out")
                await asyncio.sleep(60)
        async with bob.lock("/l"):
            await bob.object("/d/q", Queue).put(b"a")
        with pytest.raises((quorate.HoldLostBefore, quorate.OutcomeUnknown)):
            await task

    scenario()


def writes_to_another_group_without_a_pin(patches):
    patches.put(Dispatch, "_pin", lambda *_: [])


def aborts_a_pin_of_a_live_session(patches):
    patches.put(commit, "_require_given_up", lambda *_: None)


@catches(writes_to_another_group_without_a_pin, aborts_a_pin_of_a_live_session)
@in_virtual_time(groups=2)
async def test_the_next_holder_waits_for_a_write_on_its_way_to_another_group(cluster, ann, bob):
    """The session of the lock ends, while that of the write lives on."""
    await prepare(ann)

    async def next_holder():
        async with bob.lock("/l"):
            await bob.set("/d/x", b"next")

    async def hold():
        async with ann.lock("/l"):
            await ann.set("/d/x", b"first")
            link = ann._engine._links[ann._engine.router.core_of(b"/d")]
            send, link.write = link.write, delayed.append
            asyncio.get_running_loop().call_later(3, lambda: send(b"".join(delayed)))
            await asyncio.shield(ann.set("/d/x", b"late"))

    delayed = []
    holder = asyncio.create_task(hold())
    await until(lambda: delayed)
    await asyncio.gather(cluster.expire(ann), next_holder(), holder, return_exceptions=True)
    await asyncio.sleep(5)
    assert (await seen_by(bob))["x"].data == b"next"


@in_virtual_time(groups=2, objects=OBJECTS)
async def test_a_pin_ends_with_the_sessions_of_a_client_that_is_cut_off(cluster, ann, bob):
    """Its write is blocked in an object, so the pin is open."""
    await prepare(bob)

    async def hold():
        async with ann.lock("/l"):
            await ann.object("/d/q", Queue).take()

    holder = asyncio.create_task(hold())
    await asyncio.sleep(3)
    assert cluster.tree(1).state.group.ledger.prepared
    with cluster.cut(ann):
        await bob.lock("/l").acquire(timeout_ms=15_000)
    await asyncio.gather(holder, return_exceptions=True)


@pytest.mark.parametrize("moved", ["/l", "/d"])
def test_a_block_goes_on_writing_while_its_lock_or_its_data_moves(moved):
    """No write fails, and none is applied twice."""

    @in_virtual_time(groups=2)
    async def scenario(ann, bob):
        await bob.ensure("/d/x")
        async with ann.lock("/l"):
            moves = asyncio.create_task(there_and_back(bob), context=contextvars.Context())
            count = 0
            while not moves.done():
                count += 1
                assert (await ann.set("/d/x", b"")).version == count
        await moves

    async def there_and_back(client):
        for group in (2, 1):
            await client.move(moved, group=group)

    scenario()
