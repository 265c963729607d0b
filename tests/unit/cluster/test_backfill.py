"""Entries for a damaged log travel in chunks; whom a node asks for them, and when it gives up."""

import pytest

from quorate.cluster.addresses import AddressBook, Source
from quorate.cluster.backfill import Timeouts, poll_peers
from quorate.cluster.backfill_protocol import (
    LogGapServer,
    decode_entries,
    encode_entries,
    fetch_entries,
)
from quorate.consensus.entry import Entry
from quorate.errors import RemoteProtocolError
from quorate.protocol.peer import Hello
from quorate.storage.gaps import EntryRange, Place, entries_between
from support.tasks import Script

LOG = [Entry(index, 1, 1, bytes([index]) * 40_000 * index) for index in range(1, 7)]
WANTED = EntryRange(Place(1, 1), Place(6, 1))
OWN = Hello("c1", 1, "d1", 1, 1)
REQUEST = {"ask": "entries", "cluster_id": "c1", "after": [1, 1], "before": [6, 1], "offset": 0}


def read(wanted):
    return entries_between(LOG, 1, wanted)


def peer(read=read, **options):
    """A function that answers as a node with this log does."""
    server = LogGapServer("c1", read, **options)
    return lambda request: Script().run(server.answer(request))


def fetch(answer):
    return Script({"a:1": answer}).run(fetch_entries("a:1", OWN, WANTED))


def poll(script, *addresses):
    """Ask one peer, whose addresses are tried in this order."""
    book = AddressBook()
    book.know(Source.SETTINGS, addresses)
    return script.run(poll_peers([WANTED], OWN, [book], Timeouts()))


def test_long_entries_come_in_chunks_from_whoever_answers():
    """600 kB in answers of 64 KiB, in turn from two nodes."""
    peers, offsets = [peer(), peer()], []

    def answer(request):
        offsets.append(request["offset"])
        return peers[len(offsets) % 2](request)

    assert fetch(answer) == (LOG[1:5], False)
    assert len(offsets) > 10


def test_a_range_is_read_once_while_its_chunks_are_fetched():
    """It may have 64 MiB: it is kept for two nodes that ask in turn, but not for ever."""
    readings, script = [], Script()
    server = LogGapServer("c1", lambda wanted: readings.append(wanted) or read(wanted))
    for offset in (0, 45_000):
        for last in (5, 6):
            script.run(server.answer(REQUEST | {"before": [last, 1], "offset": offset}))
            if len(script.spawned) > 1:  # the timer of the chunk before
                script.run(script.spawned.pop(0))
    assert len(readings) == 2
    script.run(script.spawned.pop())
    assert not server._kept


def test_a_member_that_moved_is_asked_at_its_other_addresses():
    """Each round asks at the next address until somebody answers."""
    assert poll(Script({"new:1": peer()}), "old:1", "new:1") == {WANTED: LOG[1:5]}


@pytest.mark.parametrize(
    ("peers", "reason", "seconds"),
    [
        ({"a:1": peer(lambda _: None)}, "no peer has the missing entries", 0),
        ({"a:1": peer(lambda _: None, is_final=False)}, "no peer sent the missing entries in", 15),
        ({}, "no peer answered in time", 60),
    ],
)
def test_a_node_waits_only_while_the_entries_may_still_come(peers, reason, seconds):
    """A peer that is damaged itself may have them in a moment."""
    script = Script(peers)
    assert poll(script, "a:1").startswith(reason)
    assert int(script.seconds) == seconds


def test_entries_that_arrive_after_the_deadline_are_used():
    """A silent peer can prolong the last round; dropping what it brought would cost the vote."""
    peers = {"a:1": peer(lambda _: LOG[1:5] if script.seconds > 15 else None, is_final=False)}
    script = Script(peers)
    assert poll(script, "a:1") == {WANTED: LOG[1:5]}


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
def test_answers_that_make_no_sense_are_refused(change):
    """Wrong sizes, no progress, no base64."""
    with pytest.raises(RemoteProtocolError):
        fetch(lambda request: peer()(request) | change)


def test_entries_that_were_not_asked_for_are_refused():
    """Their places are checked by whoever asked."""
    with pytest.raises(RemoteProtocolError, match="cannot be those"):
        fetch(peer(lambda _: LOG[2:4]))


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
def test_malformed_requests_are_refused(change):
    """Anybody can send anything."""
    assert peer()(REQUEST)["code"] == 200
    assert peer()(REQUEST | change)["code"] == 400


def test_bytes_that_are_cut_are_no_entries():
    """At every length but those between two entries."""
    small = [Entry(1, 1, 1, b"one"), Entry(2, 1, 0, b"")]
    data = encode_entries(small)
    assert decode_entries(data) == small
    for size in range(1, len(data)):
        if size != len(encode_entries(small[:1])):
            with pytest.raises(RemoteProtocolError):
                decode_entries(data[:size])
