"""``quorate cluster remove`` by address: repeatable, and safe against a mistyped list."""

from types import SimpleNamespace
from typing import Any

import pytest
from click.testing import CliRunner

from quorate.cli.cluster.api import Refused
from quorate.cli.cluster.removal import members_at, members_except, parse_members
from quorate.cli.main import cli
from quorate.errors import UsageError

KEPT = ["h1:1", "h2:1", "h3:1"]


def five(*silent: int) -> Any:
    def member(node: int) -> SimpleNamespace:
        state = "no answer" if node in silent else "in step"
        return SimpleNamespace(node_id=node, address=f"h{node}:1", role="voter", state=state)

    return SimpleNamespace(members=[member(node) for node in range(1, 6)])


def test_members_are_named_by_id_or_address() -> None:
    """An address without a member names nobody; nonsense is a usage error."""
    assert parse_members(["4", "h5:1"]) == ([4], ["h5:1"])
    assert members_at(five(), ["h5:1", "h6:1"]) == [5]
    for arguments in (["0"], ["h5"], [], ["4", "--all-but", "h1:1"], ["--all-but", ""]):
        result = CliRunner().invoke(cli, ["cluster", "remove", *arguments])
        assert isinstance(result.exception, UsageError)


def test_all_but_removes_the_rest() -> None:
    """Nothing, if the list is that of a cluster that has yet to grow."""
    assert members_except(five(3), KEPT) == [4, 5]
    assert members_except(five(), [f"h{node}:1" for node in range(1, 8)]) == []


def test_all_but_refuses_what_would_do_harm() -> None:
    """A typing error would remove a member; a silent majority would stop the cluster."""
    with pytest.raises(Refused, match="no member is at h33:1"):
        members_except(five(), ["h1:1", "h2:1", "h33:1"])
    with pytest.raises(Refused, match="have no quorum"):
        members_except(five(2, 3), KEPT)
