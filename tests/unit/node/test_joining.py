"""When a node asks to be added."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from quorate.cluster.joining import JOINED
from quorate.consensus.change import planned
from quorate.consensus.membership import Configuration
from quorate.node.membership.members import Members

from .fakes import run


@pytest.mark.parametrize("is_planned", [True, False])
def test_a_node_that_restarts_before_it_is_added_asks_again(is_planned: bool) -> None:
    """The leader may have rolled the addition back meanwhile."""
    added = Configuration.of([1, 4])
    server, joiner = Mock(), Mock()
    server.configuration.return_value = (
        planned(Configuration.of([1]), added) if is_planned else added
    )
    rest = dict.fromkeys(("api", "reconfigurations", "removed", "remember"), Mock())
    members = Members(
        node_id=4, server=server, bootstrap=Mock(founding=JOINED), joiner=joiner, **rest
    )

    async def start() -> None:
        members.start()
        members.stop()

    run(start)
    assert joiner.start.called == is_planned
