"""A fault of the event loop's own TLS, with which a node asks other groups, stops no node.

Seen with uvloop on a stalled node: its TLS wrote to a transport that it had closed.
"""

import asyncio
from unittest.mock import Mock

import pytest

from quorate.node.checks import other_groups
from quorate.node.node import Node

CLOSED = RuntimeError("unable to perform operation on <TCPTransport>; the handler is closed")


@pytest.mark.parametrize("is_of_tls", [True, False])
def test_only_other_errors_of_a_callback_stop_the_node(is_of_tls):
    """uvloop names the protocol in which the error arose."""
    kind = pytest.importorskip("uvloop").loop.SSLProtocol
    node, protocol = Mock(_socket_errors=0), kind.__new__(kind) if is_of_tls else asyncio.Protocol()
    Node._unexpected(node, None, {"message": "Fatal", "exception": CLOSED, "protocol": protocol})
    assert node._finish.called != is_of_tls


def test_a_question_that_ends_so_has_no_answer(monkeypatch):
    """uvloop also hands the error to whoever waits for the connection."""
    monkeypatch.setattr(asyncio, "open_connection", Mock(side_effect=CLOSED))
    assert not asyncio.run(other_groups._ask(2, ("127.0.0.1", 1), None)).heard.namespace
