"""Who is asked for what a damaged log lacks."""

import asyncio
from types import SimpleNamespace
from typing import Any, cast

import pytest

from quorate.cluster.addresses import Address, AddressBook, Source
from quorate.consensus.entry import Entry
from quorate.errors import NoQuorum
from quorate.node.peers import log_backfill as mending
from quorate.node.security.security import PeerSecurity

from .test_peers import hello


def test_a_member_that_moved_is_asked_where_the_settings_say(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Each round asks at the next address until somebody answers."""
    asked: list[Address] = []

    async def fetch(address: Address, *_: Any) -> tuple[list[Entry], bool]:
        asked.append(address)
        if address.host != "new":
            raise NoQuorum("nobody is there")
        return [], False

    monkeypatch.setattr(mending, "fetch_entries", fetch)
    monkeypatch.setattr(mending, "_PAUSE_SECONDS", 0)
    book = AddressBook()
    book.know(Source.SETTINGS, ["old:1"])
    book.know(Source.LOG, ["new:1"])
    log = cast("Any", SimpleNamespace(wanted=["gap"]))
    found, _ = asyncio.run(mending._gather(log, hello(1), {2: book}, PeerSecurity()))
    assert found == {"gap": []}
    assert asked == [Address("old", 1), Address("new", 1)]
