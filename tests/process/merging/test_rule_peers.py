"""Rule programs on a real node."""

import asyncio

import pytest

import quorate
from quorate.client.rules import Peer
from quorate.merging.rules import Channel, Program, Scratch, Table

pytestmark = pytest.mark.process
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


def on_cluster(hosts, program):
    async def main():
        async with asyncio.timeout(120), quorate.connect(hosts) as client:
            await program(client, lambda address: Peer(client, "/diary", Diary, address))

    asyncio.run(main())


@pytest.mark.short
def test_bl_7_peers_get_ordered_messages_once_and_in_one_order(hosts):
    """With concurrent senders, and several waiting receivers for each address."""

    async def program(client, peer):
        receiving = [peer(to).receive() for to in READERS * 6]
        await asyncio.gather(*receiving, *(peer(text).insert("say", text) for text in "aabcde"))
        east, west = [await peer(to).rows("heard") for to in READERS]
        assert east == west
        assert sorted(row.text for row in east) == list("AABCDE")

    on_cluster(hosts, program)


def test_bl_10_tables_and_messages_outlive_peers_and_nodes(quorate_server):
    """A turn that fails or is too large changes nothing, and its message stays."""

    async def before(client, peer):
        for text in ("a", 7, "b"):
            await peer("ann").insert("say", text)
        await peer("east").receive()
        with pytest.raises(quorate.QuorateError, match="bytes"):
            await peer("east").insert("heard", 9, "x" * 2_000_000)

    async def after(client, peer):
        with pytest.raises(AttributeError, match="stays in /diary/inbox-east/m-0000000001"):
            await peer("east").receive()
        await client.delete("/diary/inbox-east/m-0000000001")
        await peer("east").receive()
        assert await peer("east").rows("heard") == [(0, "A"), (1, "B")]
        assert await client.children("/diary/inbox-east") == []

    on_cluster(quorate_server.hosts, before)
    quorate_server.restart()
    on_cluster(quorate_server.hosts, after)
