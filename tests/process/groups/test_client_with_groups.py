"""The blocking client on a tree that lies in several groups at once.

The clients enter through group 3. Their chroot is in group 1, ``/far`` is placed in group 2, and
``/wide`` is spread. tests/simulation/client/test_groups.py runs the scenarios with asyncio.
"""

import os
from contextlib import suppress

import pytest

import quorate
from quorate import EventKind, State
from quorate.objects.shipped import Counter, Queue
from support.behaviour import behaviour
from support.behaviour_site import WAIT_MS

pytestmark = pytest.mark.process

NAMES = [f"name-{number:02}" for number in range(20)]

on_three_groups = behaviour(under=["three_groups"], only="blocking")


@pytest.fixture(autouse=True)
def hosts(clusters, monkeypatch):
    """Lays out the chroot that the test's site gets too."""
    cluster = clusters["three_groups"]
    root = cluster.new_root()
    monkeypatch.setattr(cluster, "new_root", lambda: root)
    with quorate.connect_sync(cluster.hosts(root)) as client:
        client.place("/far", group=2)
        client.spread("/wide")
    return cluster.hosts(root)


@on_three_groups
async def test_the_layout_is_shown_within_the_chroot(site, ann, bob):
    """Placing and spreading are idempotent, and what cannot be done is refused in words."""
    assert [await bob.group_of(path) for path in ("/", "/far", "/far/missing")] == [1, 2, 2]
    before = await ann.groups()
    await ann.place("/far", group=2)
    await ann.spread("/wide")
    assert await ann.groups() == before
    assert (before.placed, list(before.servers), before.entry) == ({"/far": 2}, [1, 2, 3], 3)
    assert before.spread == {"/wide": {1: 86, 2: 85, 3: 85}}
    with pytest.raises(quorate.UsageError, match="no group 4; the groups are 1, 2, 3"):
        await ann.place("/other", group=4)
    await ann.create("/full/child", make_parents=True)
    await ann.spread("/full")
    assert await bob.children("/full") == ["child"]
    await ann.place("/deep/down", group=3)
    assert await bob.group_of("/deep/down") == 3
    await ann.place("/deep/down", group=1)
    await ann.delete("/deep", recursive=True)
    assert await bob.children("/") == ["far", "full", "wide"]


@on_three_groups
async def test_plain_calls_find_their_group(site, ann, bob):
    """One tree is read and written, whichever group owns a path."""
    made = await bob.create("/far/a/b", b"1", make_parents=True)
    paths = [await bob.create(f"/wide/{name}", name.encode()) for name in NAMES]
    assert {await ann.group_of(path) for path in paths} == {1, 2, 3}
    await ann.sync()
    assert await ann.get(made) == (b"1", made.stat)
    assert (await ann.set(made, b"2", if_unchanged=made.stat)).version == 1
    assert await ann.create("/far/a/n-", sequential=True) == "/far/a/n-0000000001"
    assert await ann.children("/wide") == NAMES
    assert (await ann.exists("/wide")).num_children == len(NAMES)
    assert [each.data.decode() for each in (await ann.children_data("/wide")).values()] == NAMES
    assert await ann.count("/") == len(await ann.descendants("/")) == 5 + len(NAMES)
    await ann.delete("/far/a", recursive=True, if_unchanged=await ann.get("/far/a"))
    assert await ann.exists(made) is None
    for path in ("/far", "/wide"):
        with pytest.raises(quorate.UsageError, match=r"placed|spread"):
            async with ann.transaction() as change:
                change.delete(path)
    assert await ann.children("/wide") == NAMES


@on_three_groups
async def test_identities_and_ephemerals_hold_in_all_groups(site, ann, bob):
    """They also reach groups that the client uses later, and end with the client."""
    await bob.authenticate("digest", "bob:secret")
    assert ("digest", "bob") in await bob.whoami()
    await bob.create("/far/own", acl=quorate.CREATOR_ACL, ephemeral=True)
    async with bob.transaction() as change:
        made = change.create("/far/too", ephemeral=True)
    assert made.value.stat.ephemeral_owner == (await bob.exists("/far/too")).ephemeral_owner
    await bob.create("/near", ephemeral=True)
    assert sorted(await bob.ephemerals()) == ["/far/own", "/far/too", "/near"]
    with pytest.raises(quorate.NoAuth):
        await ann.get("/far/own")
    await bob.set_acl("/wide", quorate.READ_ACL)
    assert (await ann.get_acl("/wide")).entries == quorate.READ_ACL
    for name in NAMES:
        with pytest.raises(quorate.NoAuth):
            await ann.create(f"/wide/{name}")
    await bob.close()
    assert await ann.descendants("/") == ["/far", "/wide"]


@on_three_groups
async def test_watches_report_from_all_groups(site, ann, bob):
    """Each change is reported once, also below a path that is placed while it is watched."""
    paths = ["/far/a", "/near", *(f"/wide/{name}" for name in NAMES)]
    async with bob.watch("/", recursive=True) as everything, bob.watch("/wide") as listing:
        for path in paths:
            await ann.create(path)
        events = [await everything.next(timeout_ms=WAIT_MS) for _ in paths]
        assert {event.kind for event in events} == {EventKind.CREATED}
        assert sorted(event.path for event in events) == paths
        for _ in NAMES:
            assert (await listing.next(timeout_ms=WAIT_MS))[:2] == (EventKind.CHILDREN, "/wide")
    async with bob.follow("/near/value", int, default=0) as value:
        assert await value.next() == await value.get() == 0
        await ann.place("/near", group=2)
        await ann.create("/near/value", b"7")
        assert await value.next(timeout_ms=WAIT_MS) == await value.get() == 7


@on_three_groups
async def test_a_transaction_across_groups_has_the_results_and_errors_of_one_cluster(
    site, ann, bob
):
    """Each new znode has its own group's zxid, and a refused part has the caller's number."""
    async with bob.lock("/wide/lock") as hold:
        async with bob.transaction(under=hold) as change:
            made = [change.create(path, b"1") for path in ("/far/a", "/near", "/wide/a")]
        for each in made:
            assert each.value.fence == (await ann.exists(each.value)).fence
        await ann.set("/far/a", b"2")
        change.delete("/near", if_unchanged=made[1].value.stat)
        change.delete("/far/a", if_unchanged=made[0].value.stat)
        with pytest.raises(quorate.BadVersion, match=r"^part 1, delete /far/a: "):
            await change.commit()
        assert await change.children("/wide") == ["a", "lock"]
        await ann.create("/wide/b")
        change.delete("/near")
        with pytest.raises(quorate.Conflict, match="/wide has changed"):
            await change.commit()
    change.delete("/near")
    with pytest.raises(quorate.HoldLostBefore):
        await change.commit()
    assert await ann.exists("/near")


@on_three_groups
async def test_locks_exclude_in_any_group(site, ann, bob):
    """A holder sees what the last one wrote in another group, and fences rise."""
    async with bob.lock("/far/lock", note="bob") as hold:
        assert hold.is_sure
        await bob.create("/near", b"0")
        with pytest.raises(quorate.LockBusy, match="held by 'bob'"):
            await ann.lock("/far/lock").acquire(timeout_ms=0)
        assert await ann.lock("/far/lock").contenders() == [(b"bob", hold.fence)]
    fences = []

    async def add(client):
        async with client.lock("/wide", key="ann@example.com") as own:
            await client.set("/near", b"%d" % (int((await client.get("/near")).data) + 1))
            fences.append(own.fence)

    await site.together(*[lambda: add(ann), lambda: add(bob)] * 4)
    assert fences == sorted(set(fences))
    assert (await ann.get("/near")).data == b"8"
    async with ann.semaphore("/far/two", 2), bob.semaphore("/far/two", 2) as hold:
        assert await ann.semaphore("/far/two", 2).try_acquire() is None
    hold = await bob.lock("/far/lock").acquire()
    await ann.delete(hold.path)
    assert await hold.wait_over(timeout_ms=WAIT_MS)
    with pytest.raises(quorate.UsageError, match="spread"):
        await ann.lock("/wide").acquire(timeout_ms=WAIT_MS)


@on_three_groups
async def test_closing_within_a_block_frees_the_locks_of_all_groups(site, ann, bob):
    """The block of a lock in another group than the entry ends, and then all sessions do."""
    states = bob.states()
    await bob.lock("/near").acquire()
    with suppress(quorate.HoldLost):
        async with bob.lock("/far/lock") as hold:
            await bob.close()
    assert not hold.is_sure
    assert [state async for state in states][-1] is bob.state is State.CLOSED
    for path in ("/near", "/far/lock"):
        assert await ann.lock(path).acquire(timeout_ms=WAIT_MS)


@on_three_groups
async def test_the_other_recipes_work_in_any_group(site, ann, bob):
    """Members, elections, barriers and counters."""
    async with bob.members("/far/web").join(b"bob"), ann.members("/far/web").changes() as seen:
        assert await seen.next() == [b"bob"]

    async def lead(term):
        return await ann.election("/far/leader").leader(), term.fence

    leader, fence = await bob.election("/far/leader", note="bob").run(lead)
    assert leader == (b"bob", fence)
    await site.together(*[each.barrier("/far/both", parties=2).wait for each in (ann, bob)])
    added = await site.together(*[each.counter("/wide/n").add for each in (ann, bob)] * 4)
    assert sorted(added) == list(range(1, 9))


@on_three_groups
async def test_a_job_runs_in_any_group(site, ann, bob):
    """Its work writes to another group under the job's hold."""

    async def work(run):
        async with bob.transaction(under=run.hold) as change:
            change.set("/near", b"ran")

    async with bob.job("/far/job", work, every_ms=100), ann.watch("/near") as events:
        await ann.create("/near")
        while (await events.next(timeout_ms=WAIT_MS)).kind is not EventKind.CHANGED:
            pass
    assert (await ann.get("/near")).data == b"ran"


@on_three_groups
async def test_objects_answer_in_any_group(site, ann, bob):
    """Commands, queries, and a call that is parked until another client's command."""
    for name in NAMES[:6]:
        assert await bob.object(f"/wide/{name}", Counter).add(2) == 2
        assert await ann.object(f"/wide/{name}", Counter).get() == 2
    theirs, ours = (each.object("/far/below/queue", Queue) for each in (ann, bob))
    job, _ = await site.together(ours.take, lambda: theirs.put(b"work"))
    assert job.data == b"work"


@on_three_groups
async def test_a_setting_shows_its_clients_own_commit(site, ann, bob):
    """The event comes through another session than the commit's answer."""
    await bob.create("/near")
    await bob.create("/far/limit", b"0")
    limit = ann.follow("/far/limit", int)
    for number in range(1, 60):
        async with ann.transaction() as change:
            change.set("/near", b"")
            change.set("/far/limit", b"%d" % number)
        assert await limit.get() == number


@on_three_groups
async def test_a_recursive_delete_ends_a_placement(site, ann, bob):
    """The path is then free for any use."""
    for path in ("/far", "/wide"):
        await ann.create(f"{path}/child")
        await bob.delete(path, recursive=True)
        async with ann.lock(path):
            assert await ann.group_of(path) == 1


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_forked_child_has_sessions_of_its_own_in_all_groups(hosts):
    """The parent's hold in another group is not sure in the child, and outlives it."""
    client = quorate.connect_sync(hosts, lazy=True)
    try:
        hold = client.lock("/far/lock").acquire()
        if not (child := os.fork()):
            try:
                if not hold.is_sure and client.lock("/far/lock").try_acquire() is None:
                    hold.release()
                    client.create("/far/child")
            finally:
                os._exit(0)
        os.waitpid(child, 0)
        assert client.exists("/far/child")
        assert hold.is_sure
        assert client.exists(hold.path)
    finally:
        client.close()
