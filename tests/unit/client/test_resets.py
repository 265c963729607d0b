"""Orderly closes and resets on real sockets: what a client's links send, and what a node sees."""

import asyncio
import select
import socket
import ssl
import sys
from contextlib import suppress
from unittest.mock import MagicMock

import pytest

from quorate.cli.certs.dev_authority import DevAuthority
from quorate.client.core.host_selector import Endpoint
from quorate.client.engine import _Link
from quorate.client.sync.link import SocketLink
from quorate.transports.closing import reset_at_close, was_closed_in_order
from support.certificates import client_context
from support.harness import PATIENCE
from support.mutants import must_fail, rewritten
from support.ports import HOST

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="relies on Linux's loopback")


@pytest.fixture
def listener():
    with socket.create_server((HOST, 0)) as sock:
        yield sock


def wait_for(sock, event):
    poll = select.poll()
    poll.register(sock, event)
    assert poll.poll(PATIENCE * 1000)


def ends_with_a_reset(sock):
    sock.settimeout(PATIENCE)
    try:
        while socket.socket.recv(sock, 1 << 16):  # below TLS
            pass
    except ConnectionResetError:
        return True
    return False


@pytest.mark.parametrize("sends", [False, True], ids=["silent", "replying"])
@pytest.mark.parametrize("is_reset", [False, True], ids=["closed", "reset"])
def test_a_node_tells_an_orderly_close_from_a_reset(listener, is_reset, sends):
    """A reply takes the error of a reset away, and causes a reset after an orderly close."""
    client = socket.create_connection(listener.getsockname())
    with listener.accept()[0] as node:
        if is_reset:
            reset_at_close(client)
        client.close()
        wait_for(node, select.POLLIN)
        if sends:
            with suppress(ConnectionResetError):
                node.send(b"reply")
            wait_for(node, select.POLLHUP)
        with suppress(ConnectionResetError):
            assert node.recv(1) == b""
        assert was_closed_in_order(node) is not is_reset


class Owner:
    """Fails on any data, and records that its link has opened and ended."""

    open_socket = None

    def __init__(self, tls):
        self.tls, self.opened, self.closed = tls, asyncio.Event(), asyncio.Event()

    def on_opened(self, _link):
        self.opened.set()

    def on_data(self, _link, _data):
        raise RuntimeError("a bug")

    def on_closed(self, _link, _reason):
        self.closed.set()

    on_refused = on_closed


@pytest.mark.parametrize("loop", ["asyncio", "uvloop"])
@pytest.mark.parametrize("has_tls", [False, True], ids=["plain", "tls"])
@pytest.mark.parametrize("end", ["abort", "reset", "eof", "error"])
def test_only_an_abort_closes_a_link_in_order(listener, tmp_path, loop, has_tls, end):
    """After an end of file that the node may not have sent, or an error, the session lives on."""
    new_loop = pytest.importorskip(loop).new_event_loop
    ours = theirs = None
    if has_tls:
        authority = DevAuthority(tmp_path / "certs")
        ours, theirs = client_context(authority, None), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        pair = authority.node(1)
        theirs.load_cert_chain(pair.cert, pair.key)
        theirs.num_tickets = 0  # unread bytes would turn any close into a reset

    def accept():
        sock = listener.accept()[0]
        return theirs.wrap_socket(sock, server_side=True) if theirs else sock

    async def main():
        owner, running = Owner(ours), asyncio.get_running_loop()
        running.set_exception_handler(lambda *_: None)
        link = _Link(owner, running, Endpoint(*listener.getsockname()))
        with await asyncio.to_thread(accept) as node:
            await owner.opened.wait()
            if end == "eof":
                socket.socket.shutdown(node, socket.SHUT_WR)
            elif end == "error":
                socket.socket.send(node, bytes(64))
            else:
                getattr(link, end)()
            await owner.closed.wait()
            assert await asyncio.to_thread(ends_with_a_reset, node) is (end != "abort")

    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(asyncio.wait_for(main(), PATIENCE))


@pytest.mark.parametrize("end", ["abort", "reset", "eof"])
def test_only_an_abort_closes_a_blocking_link_in_order(listener, end):
    """It resets the connection when it leaves a node, and after an end of file."""
    link = SocketLink(MagicMock(), MagicMock(), Endpoint(*listener.getsockname()))
    link._adopt(socket.create_connection(listener.getsockname()))
    with listener.accept()[0] as node:
        link.lose(None) if end == "eof" else getattr(link, end)()
        link._dialling._steps.close()
        assert ends_with_a_reset(node) is (end != "abort")


def test_the_end_of_a_stream_alone_does_not_show_an_orderly_close(listener):
    """That would start the hang-up timer of a holder that lives."""
    test = test_a_node_tells_an_orderly_close_from_a_reset
    mutant = rewritten(was_closed_in_order, "sock.getpeername()", "pass")
    must_fail(mutant, lambda: test(listener, is_reset=True, sends=True))


def test_a_link_that_leaves_a_node_needs_its_reset(listener):
    """Otherwise the node would take the client for dead."""
    mutant = rewritten(reset_at_close, "sock is not None", "False")
    must_fail(mutant, lambda: test_only_an_abort_closes_a_blocking_link_in_order(listener, "reset"))
