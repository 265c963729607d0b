# pyright: reportUnnecessaryTypeIgnoreComment=error
"""Followed settings, for ``test_types.py``; never run."""

from dataclasses import dataclass
from typing import assert_type

import quorate


@dataclass
class Limits:
    workers: int = 1


async def with_asyncio(client: quorate.Client) -> None:
    assert_type(await client.follow("/a").next(), quorate.Znode | None)
    assert_type(client.follow("/a", Limits, default=Limits()), quorate.Setting[Limits])
    assert_type(await client.follow("/a", Limits).get(), Limits | None)
    async for value in client.follow("/a", dict[str, int], default={}):
        assert_type(value, dict[str, int])


def blocking() -> None:
    client = quorate.connect_sync(lazy=True)
    assert_type(client.follow("/a", int, default=4).get(), int)
    assert_type(client.follow("/a", decode=bytes.decode).get(), str | None)
    assert_type(next(client.follow("/a", decode=float, default=0.5)), float)
    client.follow("/a", default=4)  # type: ignore[call-overload]
