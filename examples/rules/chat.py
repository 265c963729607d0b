"""A chat over a cluster. The server keeps every line, so a late member misses none."""

import asyncio
import sys

import quorate
from quorate.client.rules import Peer
from quorate.merging.rules import Channel, Output, Program, Scratch, Table

HOSTS = "127.0.0.1:2181,127.0.0.1:2182,127.0.0.1:2183"
PATH = "/examples/chat"


class Chat(Program):
    typed = Scratch("number text")
    post = Channel("to author number text")
    line = Table("author number text")
    relay = Channel("to author number text")
    shown = Output("author text")

    @post.send
    def submit(self, typed):
        yield "server", self.address, *typed

    @line.now
    def keep(self, post):
        yield post[1:]

    @relay.send
    def tell_the_other_authors(self, line, line_):
        if line_.author != line.author:
            yield line_.author, *line

    @shown.now
    def show(self, relay):
        yield relay.author, relay.text


async def main(hosts):
    async with quorate.connect(hosts) as client:
        await client.delete(PATH, recursive=True, missing_ok=True)
        peers = {name: Peer(client, PATH, Chat, name) for name in ("server", "ann", "bob")}
        for name, text in [("ann", "anybody here?"), ("bob", "hello")]:
            await peers[name].insert("typed", 1, text)
            await peers["server"].receive()
        for name in ("bob", "ann"):
            for _, row in await peers[name].receive():
                print(f"{name} reads <{row.author}> {row.text}")


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1] if len(sys.argv) > 1 else HOSTS))
