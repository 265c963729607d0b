"""What a node that wants to join makes of a leader's answer."""

from __future__ import annotations

from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from quorate.cluster.incarnations import INCARNATION_MAX
from quorate.consensus.change import planned
from quorate.consensus.membership import Configuration
from quorate.errors import SettingsError
from quorate.node.bootstrap import JOINED
from quorate.node.membership import joining
from quorate.node.membership.joining import Permission, ask_permission
from quorate.node.membership.members import Members
from quorate.node.settings.sources import load_settings
from quorate.protocol.peer import Hello

from .fakes import run

LEADER = Hello("c1" * 16, 1, "01" * 16, 1, 1, "a:1")


@pytest.fixture
def asked(monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    """The leader's answer, to be filled in; what it was asked comes to be in it."""
    known: dict[str, Any] = {"answer": {"code": 200, "words": "node 4 may join"}}

    async def ask(_address: object, _own: object, request: Any, *_: object) -> Any:
        known["request"] = request
        return LEADER, known["answer"]

    monkeypatch.setattr(joining, "ask", ask)
    return known


def permission(tmp_path: Path) -> Permission:
    flags = {"id": "4", "join": "a:1", "peer_listen": "d:4", "data": str(tmp_path / "data")}
    found: list[Permission] = []

    async def story() -> None:
        found.append(await ask_permission(load_settings(flags, {}), b"d" * 16))

    run(story)
    return found[0]


def test_a_new_directory_begins_where_the_leader_says(
    asked: dict[str, Any], tmp_path: Path
) -> None:
    """Leaders of older releases say nothing: then it begins at 1, as they expect."""
    cluster_id = bytes.fromhex(LEADER.cluster_id)
    assert permission(tmp_path) == Permission(cluster_id, 1, cluster_id)
    assert asked["request"]["incarnation"] == 0
    asked["answer"] |= {"first_incarnation": (3 << 40) + 1, "files_id": "f1" * 16}
    assert permission(tmp_path) == Permission(cluster_id, (3 << 40) + 1, b"\xf1" * 16)


@pytest.mark.parametrize("number", [0, "1", None, INCARNATION_MAX + 1])
def test_impossible_numbers_are_refused(
    number: object, asked: dict[str, Any], tmp_path: Path
) -> None:
    """Nothing is made with them."""
    asked["answer"]["first_incarnation"] = number
    with pytest.raises(SettingsError, match="invalid incarnation"):
        permission(tmp_path)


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
