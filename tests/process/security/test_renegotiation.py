"""A proxy with TLS 1.2 may repeat the handshake on an open connection. Nodes never do."""

import asyncio
import shutil
import subprocess
from unittest.mock import Mock

import pytest

from quorate.cli.certs.dev_authority import DevAuthority
from quorate.client.sync.link import SocketLink
from quorate.client.sync.loop_thread import LoopThread
from quorate.transports.dialling import dial
from support.certificates import client_context
from support.harness import PATIENCE, wait_until
from support.ports import HOST, free_ports

pytestmark = [
    pytest.mark.process,
    pytest.mark.skipif(not shutil.which("openssl"), reason="needs the program openssl"),
]

LINES = [b"line %d\n" % number for number in range(3)]


class Proxy:
    """``s_server`` renegotiates at the input ``r``, and prints what it receives."""

    def __init__(self, directory):
        authority, [port] = DevAuthority(directory / "certs"), free_ports(1)
        self.address, self.context = (HOST, port), client_context(authority, None)
        self._output, pair = directory / "output", authority.node(1)
        command = ["openssl", "s_server", "-tls1_2", "-accept", f"{HOST}:{port}"]
        command += ["-cert", pair.cert, "-key", pair.key]
        with self._output.open("wb") as file:
            self.process = subprocess.Popen(command, 0, stdin=subprocess.PIPE, stdout=file)

    def wait_for(self, text):
        wait_until(lambda: text in self._output.read_bytes(), PATIENCE, text[:50])

    def renegotiate(self):
        self.wait_for(b"CIPHER is")
        self.process.stdin.write(b"r\n")


@pytest.fixture
def proxy(tmp_path):
    started = Proxy(tmp_path)
    with started.process:
        try:
            started.wait_for(b"ACCEPT")
            yield started
        finally:
            started.process.kill()


def test_what_is_written_during_a_renegotiation_arrives_in_order(proxy):
    """The asyncio client holds it back until the new handshake is done."""

    async def main():
        transport = await dial(asyncio.Protocol(), proxy.address, proxy.context, HOST)
        try:
            await asyncio.to_thread(proxy.wait_for, b"CIPHER is")
            proxy.renegotiate()  # not in a thread, or the loop might finish the handshake unseen
            async with asyncio.timeout(PATIENCE):
                while transport.get_extra_info("peercert"):  # none during a handshake
                    await asyncio.sleep(0)
            for line in LINES:
                transport.write(line)
            assert not transport.is_closing()
            await asyncio.to_thread(proxy.wait_for, b"".join(LINES))
        finally:
            transport.abort()

    asyncio.run(main())


@pytest.mark.parametrize(("copies", "congestion"), [(1, []), (10_000, [True, False])])
def test_the_blocking_client_holds_its_writes_back_too(proxy, copies, congestion):
    """They count towards congestion, which bounds them."""
    driver, loop = Mock(tls=proxy.context, open_socket=None), LoopThread(lambda _: None)
    parts, link = [line * copies for line in LINES], SocketLink(driver, loop, proxy.address)

    def write_after_the_request_to_renegotiate():
        loop.readers[link.descriptor] = link.read
        link.read()
        for part in parts:
            link.write(part)

    def reported():
        return [call.kwargs["congested"] for call in driver.on_congested.call_args_list]

    try:
        loop.wakeup.wake()
        wait_until(lambda: driver.on_opened.called, PATIENCE, "a connection")
        loop.readers[link.descriptor] = write_after_the_request_to_renegotiate
        proxy.renegotiate()
        proxy.wait_for(b"".join(parts))
        wait_until(lambda: reported() == congestion, PATIENCE, "the end of the congestion")
        assert link.idle_wire is None  # a calling thread could not tell whether it has written
    finally:
        loop.call_soon_threadsafe(link.abort)
        loop.release()
