"""Sessions that send the requests of ``every_request.py``, to real and to simulated nodes."""

import asyncio
from contextlib import asynccontextmanager, suppress
from itertools import count

from quorate.lab.simulation.model.sockets import BufferedConnection, Route
from quorate.protocol import cuts
from quorate.protocol import zookeeper_client as zk
from quorate.protocol.extensions import OWN_CLIENT, encode_negotiate
from quorate.protocol.handshake import NO_PASSWORD, encode_connect, parse_connected
from quorate.protocol.jute import LONG, Reader, encode_buffer
from quorate.protocol.zookeeper import OpCode, Xid, encode_request
from support.every_request import Probe
from support.sasl_client import SaslClient
from support.virtual_time import until


@asynccontextmanager
async def real_link(server, tls=None):
    """A reader, and a function that sends."""
    host, _, port = server.rpartition(":")
    reader, writer = await asyncio.open_connection(host, int(port), ssl=tls)
    try:
        yield reader, writer.write
    finally:
        writer.transport.abort()
        with suppress(OSError):
            await writer.wait_closed()


@asynccontextmanager
async def simulated_link(cluster, node):
    """The same for a node of a ``SimulatedCluster``."""

    def on_input():
        reader.feed_data(bytes(link.received))
        link.received.clear()
        if link.closed:
            reader.feed_eof()

    reader = asyncio.StreamReader()
    key = next(key for key, host in cluster.sockets.hosts.items() if host is node)
    route = Route("10.3.0.2", cluster.world.rng("wire"))
    link = BufferedConnection(cluster.sockets, key, route, on_input)
    try:
        yield reader, link.send
    finally:
        link.close()


class WireSession:
    """One connection.

    Attributes:
        heard: every frame that the node has sent, with what it answers.
        events: the frames of events.
    """

    def __init__(self, reader, send):
        self._reader, self._send, self._numbers = reader, send, count(1)
        self.id, self.heard, self.events = 0, [], []
        self._mark = 0

    async def open(self, login=None, *, is_own=True, is_read_only=False):
        """Begin as quorate's client or as ZooKeeper's; ``login`` is for SASL."""
        password = OWN_CLIENT if is_own else NO_PASSWORD
        self._send(encode_connect(0, 60_000, 0, password, is_read_only))
        self.heard.append(("the handshake", frame := await self._frame()))
        self.id = parse_connected(frame)[1]
        if login:
            await self.log_in(login)
        if is_own:
            await self.call(OpCode.NEGOTIATE, encode_negotiate(0, ("", 0), ("", 0)))
        return self

    async def log_in(self, login):
        """Prove a name and password with SASL."""
        challenge = (await self.call(OpCode.SASL, encode_buffer(b""))).data()
        response = SaslClient(*map(str.encode, login)).respond(challenge)
        assert not (await self.call(OpCode.SASL, encode_buffer(response))).error

    async def _frame(self):
        head = await self._reader.readexactly(4)
        return head + await self._reader.readexactly(int.from_bytes(head))

    async def ask(self, probes):
        """Send all at once; return their replies."""
        asked, frames, replies = {}, [], {}
        for probe in probes:
            number, opcode = next(self._numbers), probe.opcodes[0]
            xid = {OpCode.PING: Xid.PING, OpCode.AUTH: Xid.AUTH}.get(opcode, number)
            serials = LONG.pack(number) * 2 if opcode is OpCode.ONCE else b""
            frames.append(encode_request(xid, opcode, serials + probe.body))
            asked[xid] = probe
        self._send(b"".join(frames))
        while len(replies) < len(asked):
            reply = zk.decode_reply(frame := await self._frame())
            self.heard.append((asked.get(reply.xid, "an event"), frame))
            if reply.xid == Xid.EVENT:
                self.events.append(frame)
            else:
                replies[reply.xid] = reply
        return [replies[xid] for xid in asked]

    async def call(self, opcode, body=b""):
        """One request, and its reply."""
        return (await self.ask([Probe((OpCode(opcode),), body)]))[0]

    async def open_view(self, wait_ms=0):
        """Make a cut in this group, as soon as it accepts one; return its number."""

        async def accepted():
            reply = await self.call(OpCode.CUT, cuts.encode_cut(self._mark + 1, wait_ms))
            is_accepted, self._mark, _ = cuts.read_answer(Reader(reply.body))
            return is_accepted and self._mark

        return await until(accepted)
