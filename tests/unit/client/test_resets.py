"""What a link says of its socket after a reset or a close, on each event loop."""

import asyncio
import os
import resource
import socket
import ssl
import struct
import sys
import threading
from contextlib import ExitStack

import pytest

from quorate.cli.certs.dev_authority import DevAuthority
from quorate.client import dialling
from quorate.client.core.host_selector import Endpoint
from quorate.client.engine import _Link
from support.certificates import client_context
from support.harness import PATIENCE, wait_until
from support.ports import HOST

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="relies on Linux's loopback")


def close(sock, *, is_reset):
    if is_reset:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    sock.close()


@pytest.fixture
def listener():
    with socket.create_server((HOST, 0)) as sock:
        yield sock


class Owner:
    """Records how a link ends."""

    open_socket = None

    def __init__(self, tls):
        self.tls, self.opened, self.by_node = tls, asyncio.Event(), asyncio.Future()

    def on_opened(self, _link):
        self.opened.set()

    def on_data(self, _link, _data):
        pass

    def on_closed(self, _link, _reason, *, by_node=True):
        self.by_node.set_result(by_node)


@pytest.mark.parametrize("loop", ["asyncio", "uvloop"])
@pytest.mark.parametrize("has_tls", [False, True], ids=["plain", "tls"])
@pytest.mark.parametrize("unread", [b"", b"reply"], ids=["idle", "unread"])
@pytest.mark.parametrize("is_reset", [False, True], ids=["closed", "reset"])
def test_a_blocked_loop_hides_no_reset(listener, tmp_path, loop, has_tls, unread, is_reset):
    """The link knows at once, and its report tells a reset from the node's close."""
    new_loop = pytest.importorskip(loop).new_event_loop
    ours = theirs = None
    if has_tls:
        authority = DevAuthority(tmp_path / "certs")
        ours, theirs = client_context(authority, None), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        pair = authority.node(1)
        theirs.load_cert_chain(pair.cert, pair.key)

    def accept():
        sock = listener.accept()[0]
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return theirs.wrap_socket(sock, server_side=True) if theirs else sock

    async def main():
        owner = Owner(ours)
        link = _Link(owner, asyncio.get_running_loop(), Endpoint(*listener.getsockname()))
        node = await asyncio.to_thread(accept)
        await owner.opened.wait()
        assert link.is_sound()
        node.sendall(unread)
        close(node, is_reset=is_reset)
        wait_until(lambda: link.is_sound() is not is_reset, PATIENCE, "the kernel knows")
        assert await owner.by_node is not is_reset
        assert (link.is_sound(), link.fileno()) == (False, -1)

    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(asyncio.wait_for(main(), PATIENCE))


def test_a_high_descriptor_can_be_asked_from_any_thread(listener):
    """``select`` refuses one above 1024. Asking leaves the error for the reader."""
    if resource.getrlimit(resource.RLIMIT_NOFILE)[0] <= 2_000:
        pytest.skip("needs more descriptors")
    import fcntl

    with socket.create_connection(listener.getsockname()) as low:
        high = socket.socket(fileno=fcntl.fcntl(low, fcntl.F_DUPFD_CLOEXEC, 1_500))
    with high:
        answers = [dialling.is_sound(high)]
        close(listener.accept()[0], is_reset=True)
        wait_until(lambda: not dialling.is_sound(high), PATIENCE, "the reset")
        thread = threading.Thread(target=lambda: answers.append(dialling.is_sound(high)))
        thread.start()
        thread.join()
        assert answers == [True, False]
        with pytest.raises(ConnectionResetError):
            high.recv(1)


def test_a_reused_descriptor_does_not_answer_for_a_closed_socket(listener):
    """Another thread may close the socket and open another during the system call."""

    class Overtaken(socket.socket):
        def getpeername(self):
            descriptor = self.detach()
            os.dup2(other.fileno(), descriptor)
            return stack.enter_context(socket.socket(fileno=descriptor)).getpeername()

    with ExitStack() as stack:
        other = stack.enter_context(socket.create_connection(listener.getsockname()))
        assert not dialling.is_sound(Overtaken())
