"""Rule programs whose peers keep their tables and messages in the tree."""

import asyncio
from functools import partial

import pytest

import quorate
from quorate.client.rules import Peer
from quorate.merging.rules import Channel, Program, Scratch, Table
from support.virtual_time import in_virtual_time

READERS = ("east", "../wést")


class Diary(Program):
    say, wire = Scratch("text"), Channel("to text", ordered=True)
    heard = Table("position text")

    @wire.send
    def tell(self, say):
        yield from ((to, say.text) for to in READERS)

    @heard.next
    def note(self, wire, *, heard):
        yield len(heard), wire.text.upper()


@in_virtual_time()
async def test_bl_7_peers_get_ordered_messages_once_and_in_one_order(client):
    """With concurrent senders, and several waiting receivers for each address."""
    peer = partial(Peer, client, "/diary", Diary)
    receiving = [peer(to).receive() for to in READERS * 6]
    await asyncio.gather(*receiving, *(peer(text).insert("say", text) for text in "aabcde"))
    east, west = [await peer(to).rows("heard") for to in READERS]
    assert east == west
    assert sorted(row.text for row in east) == list("AABCDE")


@in_virtual_time()
async def test_bl_10_tables_and_messages_outlive_peers_and_nodes(cluster):
    """A turn that fails or is too large changes nothing, and its message stays."""
    async with cluster.connect() as client:
        peer = partial(Peer, client, "/diary", Diary)
        for text in ("a", 7, "b"):
            await peer("ann").insert("say", text)
        await peer("east").receive()
        with pytest.raises(quorate.QuorateError, match="bytes"):
            await peer("east").insert("heard", 9, "x" * 2_000_000)

    await cluster.restart()
    async with cluster.connect() as client:
        peer = partial(Peer, client, "/diary", Diary)
        with pytest.raises(AttributeError, match="stays in /diary/inbox-east/m-0000000001"):
            await peer("east").receive()
        await client.delete("/diary/inbox-east/m-0000000001")
        await peer("east").receive()
        assert await peer("east").rows("heard") == [(0, "A"), (1, "B")]
        assert await client.children("/diary/inbox-east") == []
