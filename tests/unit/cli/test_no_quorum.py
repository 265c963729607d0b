"""Without a leader, the commands speak for the cluster only if enough of its voters answer."""

import json
from typing import Any
from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from quorate.cli.cluster import show
from quorate.cli.common import ask
from quorate.cli.common.messages import NO_QUORUM, NO_QUORUM_REACHED
from quorate.cli.main import cli
from quorate.cli.status.summary import summarise
from quorate.errors import NoQuorum
from quorate.node.admin import server_info


def page(node: int, **changes: Any) -> dict[str, Any]:
    """The status of a node that knows no leader."""
    plain = {"node_id": node, "cluster_id": "c1", "role": "candidate", "voters": [1, 2, 3]}
    plain |= dict.fromkeys(("leader", "epoch", "applied_index", "disk_full"), 0)
    plain |= {key: [] for key in ("outgoing", "objects", "objects_frozen")}
    return plain | {"tolerates": None} | changes


def cluster_status(pages: list[Any], monkeypatch: pytest.MonkeyPatch, *options: str) -> str:
    by_address = {f"a:{port}": each for port, each in enumerate(pages)}
    cluster = Mock(addresses=list(by_address), pages=lambda: by_address)
    cluster.page.side_effect = NoQuorum("no leader")
    monkeypatch.setattr(show, "Cluster", lambda _: cluster)
    result = CliRunner().invoke(cli, ["cluster", "status", *options])
    assert result.exit_code == 1
    return result.output


CASES = {
    "one of three": ([page(1)], NO_QUORUM_REACHED),
    "two of three": ([page(1), page(2)], NO_QUORUM),
    "one of two": ([page(1, voters=[1, 2])], NO_QUORUM),
    "two of five": ([page(node, voters=[1, 2, 3, 4, 5]) for node in (1, 2)], NO_QUORUM_REACHED),
    "one at two addresses": ([page(1), page(1)], NO_QUORUM_REACHED),
    "a voter and a learner": ([page(1), page(4)], NO_QUORUM_REACHED),
    "one follows a leader": ([page(1), page(2, leader=3)], NO_QUORUM_REACHED),
    "two clusters": ([page(1), page(2, cluster_id="c2")], NO_QUORUM_REACHED),
    "no members yet": ([page(4, voters=[])], NO_QUORUM_REACHED),
    "the old voters may work": ([page(1, voters=[1], outgoing=[1, 2, 3])], NO_QUORUM_REACHED),
}


@pytest.mark.parametrize("case", CASES)
def test_the_cluster_has_no_quorum_only_if_the_others_are_no_majority(
    case: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """``status`` and ``cluster status`` agree, and both verdicts begin with "no quorum"."""
    pages, verdict = CASES[case]
    assert verdict.startswith("no quorum")
    states = [server_info._state(each, each["cluster_id"]) for each in pages]
    found = summarise([("a:1", {ask._STATE[key]: each[key] for key in each}) for each in states])
    assert not found.has_quorum
    assert found.verdict.startswith(verdict)
    assert cluster_status(pages, monkeypatch).splitlines()[0] == verdict
    shown = json.loads(cluster_status(pages, monkeypatch, "--json"))
    assert (shown["quorum"], shown["verdict"]) == (False, verdict)


def test_a_node_without_an_id_is_not_called_node_0(monkeypatch: pytest.MonkeyPatch) -> None:
    """With ``--id auto`` it has none while it waits, and it knows nothing of the cluster."""
    waiting = page(0, role="waiting")
    del waiting["voters"]
    verdict, line = cluster_status([waiting], monkeypatch).splitlines()
    assert verdict == NO_QUORUM_REACHED
    assert "a node without an id is waiting" in line
