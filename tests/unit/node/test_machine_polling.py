"""How a machine passes its agent's requests to a node, between reads of the node's status."""

import asyncio
from types import SimpleNamespace

import pytest

from quorate.machines.agent import Key
from quorate.machines.leads import Sight
from quorate.node.machines import nodes


@pytest.mark.parametrize(("before", "lead", "count"), [(1, 1, 1), (1, 2, 0), (None, None, 0)])
def test_a_request_during_a_read_is_sent_unless_it_is_outdated(monkeypatch, before, lead, count):
    """The agent's rounds have the period of the reads, so every request may come during one."""
    monkeypatch.setattr(nodes, "_POLL_SECONDS", 0)
    monkeypatch.setattr(nodes, "sight_in", lambda _: lead and Sight(1, lead, 0))
    node, sent = nodes.Node(lead=before), []

    async def ask(_address, request):
        if not sent:
            node.request = {"ask": "change"}
        sent.append(request["ask"])
        if len(sent) == 6:
            raise EOFError
        return {}

    machine = SimpleNamespace(peer_address=lambda _group: "127.0.0.1:1")
    owner = SimpleNamespace(_directory=SimpleNamespace(machine=machine), _ask=ask)
    with pytest.raises(EOFError):
        asyncio.run(nodes.Nodes._poll(owner, Key(1, 1), node))
    assert sent.count("change") == count
