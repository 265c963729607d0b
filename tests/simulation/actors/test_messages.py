"""Messages to actors, in virtual time."""

import asyncio
from collections import Counter
from dataclasses import dataclass

import pytest

import quorate
from process.actors.stage import until
from process.behaviour.test_actor_messages import Log
from quorate.client.core.actors.store import Store
from simulation.actors.stage import staged


@staged
async def test_messages_wait_for_a_worker_and_run_once_in_order(on):
    """Those that were sent before it started, and those sent since."""
    log, lines = on.client.actor("a", Log), [str(number) for number in range(140)]
    for line in lines[:100]:
        await on.client.send(log.add, line)
    await on.worker(Log)
    for line in lines[100:]:
        await on.client.send(log.add, line=line)
    await on.emptied(Log, "a", "inbox")
    assert await log.read() == lines


@pytest.mark.parametrize("is_bare", [False, True])
@staged
async def test_the_first_messages_create_their_class_once(on, monkeypatch, is_bare):
    """Its znodes take 40 KB. A copy for each message could flood the links between the nodes."""
    if is_bare:  # as a spread leaves it
        await on.client.create("/actors/Log", make_parents=True)
    created, creation = Counter(), Store.creation

    def counted(store, path, *more, **options):
        created[path] += 1
        return creation(store, path, *more, **options)

    monkeypatch.setattr(Store, "creation", counted)
    log, lines = on.client.actor("a", Log), [str(number) for number in range(20)]
    await asyncio.gather(*(on.client.send(log.add, line) for line in lines))
    assert created["/actors/Log/workers"] == 1 + is_bare
    await on.worker(Log)
    await on.emptied(Log, "a", "inbox")
    assert await log.read() == lines


@staged
async def test_a_message_that_arrives_while_its_worker_is_disconnected_runs(on):
    """The worker keeps its session, and gets no event for it."""
    client, log = await on.connect(), on.client.actor("a", Log)
    await on.worker(Log, client=client)
    await log.add("call")
    with on.server.cut(client):
        on.server.disconnect(client)
        await on.client.send(log.add, "unseen")
    await on.emptied(Log, "a", "inbox")
    assert await log.read() == ["call", "unseen"]


@staged
async def test_a_command_that_runs_twice_sends_once(on):
    """Its messages and its state are one write, and nothing is sent before that."""
    first = await on.worker(Log)
    call = asyncio.create_task(on.client.actor("a", Log).forward("b", ["x", "y"]))
    await on.noted("forward")
    first.abort()
    second = await on.worker(Log)
    await on.noted("forward", 2)
    assert (await on.paths(Log, "b", "inbox"), on.notes["x"]) == ([], [])
    on.broken.add("x")  # so that they stay in the inbox
    on.open("forward")
    await call
    stats = [await on.client.exists(path) for path in await on.paths(Log, "b", "inbox")]
    assert [each.czxid for each in stats] == [(await on.znode(Log, "a")).stat.mzxid] * 2
    on.broken.clear()
    on.skip(second, 60_000)
    await on.emptied(Log, "b", "inbox")
    assert await on.client.actor("b", Log).read() == ["x", "y"]


@staged
async def test_a_message_for_an_unknown_method_waits_for_better_code(on):
    """It is not set aside, and runs on the first worker that has the method."""

    @dataclass
    class LogV1:
        @quorate.command
        async def other(self) -> None: ...

    old, log = await on.worker(LogV1), on.client.actor("a", Log)
    await on.client.send(log.add, "new")
    await until(lambda: old.core.counts["retries"])
    await old.close()
    await on.worker(Log)
    await on.emptied(Log, "a", "inbox")
    assert await log.read() == ["new"]


@staged
async def test_the_workers_own_client_sends_with_the_save(on):
    """Within a command, ``client.send`` is undone as ``quorate.send`` is."""
    await on.worker(Log, client=on.client)
    on.broken.add("by client")
    with pytest.raises(quorate.Refused, match="after all"):
        await on.client.actor("a", Log).forward_by_client("b")
    on.broken.clear()
    await on.client.actor("a", Log).forward_by_client("b")
    await on.emptied(Log, "b", "inbox")
    assert await on.client.actor("b", Log).read() == ["by client"]


@staged
async def test_what_cannot_be_a_message_is_refused(on):
    """A query, a call, wrong arguments, too many bytes, and a task that outlives its command."""
    await on.worker(Log)
    log = on.client.actor("a", Log)
    for wrong, text in [((log.read,), "query"), ((Log.add, "x"), "handle"), ((log.add, 1), "str")]:
        with pytest.raises(quorate.UsageError, match=text):
            await on.client.send(*wrong)
    with pytest.raises(quorate.CallFailed, match="must fit one request"):
        await log.flood()
    await log.leave_a_task()
    on.open("late")
    with pytest.raises(quorate.UsageError, match="outlived"):
        await on.notes["task"][0]
    assert (await on.paths(Log, "a", "inbox"), await log.read()) == ([], [])


@staged
async def test_a_deleted_class_comes_back_with_its_partitions(on, monkeypatch):
    """Also if several messages miss it at once."""
    await (await on.worker(Log)).close()
    log, asked, create_class = on.client.actor("a", Log), set(), Store.create_class
    await on.client.send(log.add, "first")
    await on.client.delete("/actors/Log", recursive=True)

    def noted(store, kind, partitions, releases):
        asked.add(partitions)
        return create_class(store, kind, partitions, releases)

    monkeypatch.setattr(Store, "create_class", noted)
    await asyncio.gather(*(on.client.send(log.add, line) for line in "xyz"))
    assert asked == {on.partitions}
