"""What type checkers must infer for a user's program. Checked by test_types.py, never run."""

from typing import assert_type

import quorate
from quorate.objects.shipped import Job, Queue, SharedQueue


async def with_asyncio() -> None:
    async def work(term: quorate.Hold) -> int:
        return term.fence

    client = assert_type(await quorate.connect("a", session_timeout_ms=1.5e3), quorate.Client)
    async with client.lock("/l") as hold, client.transaction(under=hold) as change:
        as_released: quorate.Result[str] = change.create("/a")
        assert_type(change.create(as_released.value).value, quorate.Created)
    assert_type(await client.semaphore("/s", permits=2).try_acquire(), quorate.Hold | None)
    assert_type(await client.election("/e").run(work), int)
    async for leader in client.election("/e").leaders():
        assert_type(leader, quorate.Contender | None)
    async for value in client.follow("/v"):
        assert_type(value, quorate.Znode | None)
    assert_type(await client.children_data("/"), dict[str, quorate.Znode])

    async def move(change: quorate.Transaction) -> list[str]:
        change.delete("/a", if_unchanged=assert_type(await change.get("/a"), quorate.Znode))
        assert_type(await change.exists("/b"), quorate.Stat | None)
        return await change.children("/")

    assert_type(await client.transact(move, under=hold), list[str])
    assert_type(await client.set("/a", b"", if_unchanged=await client.get("/a")), quorate.Stat)
    assert_type(await client.groups(), quorate.Groups)


def blocking(client: quorate.SyncClient) -> int:
    assert_type(client.election("/e").run(lambda term: term.path), str)
    assert_type(client.members("/m").changes().next(timeout_ms=5), list[bytes])
    assert_type(client.transact(lambda change: change.get("/a").data), bytes)
    client.barrier("/b", parties=2).wait()
    with client.lock("/l", timeout_ms=5) as hold:
        assert_type(hold, quorate.SyncHold)
        return client.counter("/n").add(1)


async def embedded() -> None:
    async with quorate.member(1, "data", objects=[Queue], election_timeout="1s") as member:
        assert_type(await member.client.object("/q", SharedQueue).take(), Job)
        assert_type(member.local("/q", Queue), Queue)
    with quorate.member(1, "data", peers={1: "a:1"}) as blocking_member:
        assert_type(blocking_member.client.object("/q", Queue).take(), Job)
