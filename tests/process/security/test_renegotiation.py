"""A proxy with TLS 1.2 may repeat the handshake on an open connection. Nodes never do."""

import asyncio
import shutil
import subprocess

import pytest

from quorate.cli.dev_authority import DevAuthority
from quorate.transports.dialling import dial
from support.certificates import client_context
from support.harness import PATIENCE, wait_until
from support.ports import HOST, free_ports

pytestmark = [
    pytest.mark.process,
    pytest.mark.skipif(not shutil.which("openssl"), reason="needs the program openssl"),
]


def test_what_is_written_during_a_renegotiation_arrives_in_order(tmp_path):
    """``s_server`` renegotiates at the input ``r``, and prints what it receives."""
    authority, [port], output = DevAuthority(tmp_path / "certs"), free_ports(1), tmp_path / "output"
    pair, lines = authority.node(1), [b"line %d\n" % number for number in range(3)]
    command = ["openssl", "s_server", "-tls1_2", "-accept", f"{HOST}:{port}"]
    command += ["-cert", pair.cert, "-key", pair.key]

    async def shown(text):
        await asyncio.to_thread(wait_until, lambda: text in output.read_bytes(), PATIENCE, text)

    async def main():
        await shown(b"ACCEPT")
        context = client_context(authority, None)
        transport = await dial(asyncio.Protocol(), (HOST, port), context, HOST)
        await shown(b"CIPHER is")
        server.stdin.write(b"r\n")
        async with asyncio.timeout(PATIENCE):
            while transport.get_extra_info("peercert"):  # none during a handshake
                await asyncio.sleep(0)
        for line in lines:
            transport.write(line)
        assert not transport.is_closing()
        await shown(b"".join(lines))
        transport.abort()

    with (
        output.open("wb") as file,
        subprocess.Popen(command, 0, stdin=subprocess.PIPE, stdout=file) as server,
    ):
        try:
            asyncio.run(main())
        finally:
            server.kill()
