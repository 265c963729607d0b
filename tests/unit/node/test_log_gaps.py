"""Entries for a damaged log travel in pieces, whoever sends which; nonsense is refused."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from quorate.cluster.addresses import Address
from quorate.consensus.entry import Entry
from quorate.errors import RemoteProtocolError
from quorate.node.peers import log_gaps as missing_entries
from quorate.node.peers.log_gaps import LogGapServer, decode_entries, encode_entries, fetch_entries
from quorate.node.peers.requests import in_the_clear
from quorate.protocol.peer import Hello
from quorate.storage.gaps import EntryRange, Place, entries_between

LOG = [Entry(index, 1, 1, bytes([index]) * 40_000 * index) for index in range(1, 7)]
WANTED = EntryRange(Place(1, 1), Place(6, 1))
OWN = Hello("c1", 1, "d1", 1, 1)
ANYWHERE = Address("127.0.0.1", 1)


async def otherwise(request: dict[str, Any]) -> dict[str, Any]:
    return {"code": 418, "words": str(request["ask"])}


def desk(**options: bool) -> LogGapServer:
    return LogGapServer("c1", lambda wanted: entries_between(LOG, 1, wanted), otherwise, **options)


def fetch(monkeypatch, answer, wanted: EntryRange = WANTED):
    """Ask, with these answers in place of another node's."""

    async def ask(_address, own, request, _seconds, _secured):
        return own, await answer(request)

    monkeypatch.setattr(missing_entries, "ask", ask)
    return asyncio.run(fetch_entries(ANYWHERE, OWN, "c1", wanted, in_the_clear))


def test_long_entries_come_in_pieces_from_whoever_answers(monkeypatch):
    """600 kB in answers of 64 KiB, in turn from two nodes."""
    desks, asked = [desk(), desk()], []

    async def answer(request):
        asked.append(request["offset"])
        return await desks[len(asked) % 2].answer(dict(request))

    assert fetch(monkeypatch, answer) == (LOG[1:5], False)
    assert len(asked) > 10


def test_two_nodes_that_ask_in_turn_cost_two_readings():
    """Each reading may be of 64 MiB, and each piece is 45 kB."""
    read = []

    def entries(wanted: EntryRange) -> list[Entry] | None:
        read.append(wanted)
        return entries_between(LOG, 1, wanted)

    async def story() -> None:
        one = LogGapServer("c1", entries, otherwise)
        for offset in range(0, 90_000, 45_000):
            for last in (5, 6):
                request = {"ask": "entries", "cluster_id": "c1", "after": [1, 1]}
                answer = await one.answer(request | {"before": [last, 1], "offset": offset})
                assert answer["code"] == 200

    asyncio.run(story())
    assert len(read) == 2


def test_what_is_not_there_may_come_later_or_never(monkeypatch):
    """A node that is damaged itself may have it in a moment."""
    nowhere = EntryRange(Place(1, 1), Place(6, 2))
    assert fetch(monkeypatch, desk().answer, nowhere) == (None, False)
    assert fetch(monkeypatch, desk(is_final=False).answer, nowhere) == (None, True)


@pytest.mark.parametrize(
    "change",
    [
        {"size": 5},
        {"size": 1 << 40},
        {"size": None},
        {"data": "?"},
        {"data": "\N{SNOWMAN}"},
        {"data": ""},
    ],
    ids=str,
)
def test_answers_that_make_no_sense_are_refused(monkeypatch, change):
    """Wrong sizes, no progress, no base64."""

    async def answer(request):
        return await desk().answer(request) | change

    with pytest.raises(RemoteProtocolError):
        fetch(monkeypatch, answer)


def test_entries_that_were_not_asked_for_are_refused(monkeypatch):
    """Their places are checked by whoever asked."""
    wrong = LogGapServer("c1", lambda _: LOG[2:4], otherwise)
    with pytest.raises(RemoteProtocolError, match="cannot be those"):
        fetch(monkeypatch, wrong.answer)


@pytest.mark.parametrize(
    "change",
    [
        {"after": 1},
        {"after": [-1, 1]},
        {"before": [6]},
        {"before": [6, None]},
        {"offset": -1},
        {"offset": "x"},
        {"cluster_id": "c2"},
    ],
    ids=str,
)
def test_malformed_requests_are_refused_in_words(change):
    """Anybody can send anything."""
    request = {"ask": "entries", "cluster_id": "c1", "after": [1, 1], "before": [6, 1], "offset": 0}
    assert asyncio.run(desk().answer(request))["code"] == 200
    assert asyncio.run(desk().answer(request | change))["code"] == 400


def test_other_requests_are_passed_on():
    """The peer port has other business."""
    assert asyncio.run(desk().answer({"ask": "join"})) == {"code": 418, "words": "join"}


def test_bytes_that_are_cut_are_no_entries():
    """At every length but those between two entries."""
    small = [Entry(1, 1, 1, b"one"), Entry(2, 1, 0, b"")]
    data = encode_entries(small)
    assert decode_entries(data) == small
    for size in range(1, len(data)):
        if size != len(encode_entries(small[:1])):
            with pytest.raises(RemoteProtocolError):
                decode_entries(data[:size])
