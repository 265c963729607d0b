"""``quorate status``: what several servers' answers come to, and its exit codes."""

import json
from typing import Any

import pytest
from click.testing import CliRunner

from quorate.cli.common import ask
from quorate.cli.main import cli
from quorate.cli.status import command as status
from quorate.cli.status.summary import ClusterStatus, summarise
from quorate.node.admin import server_info

ONE, TWO = "a" * 32, "b" * 32


def server(state: str = "follower", cluster: str = ONE, **figures: Any) -> dict[str, str]:
    known = {"zk_server_state": state, "zk_quorate_cluster_id": cluster}
    return known | {f"zk_quorate_{name}": str(value) for name, value in figures.items()}


def leader(tolerated: int = 1, voters: int = 3, state: str = "leader") -> dict[str, str]:
    whole = (voters - 1) // 2
    return server(state, leader=1, tolerates=tolerated, tolerates_whole=whole, voters=voters)


def envi(**changes: Any) -> dict[str, str]:
    """What ``quorate status`` reads of a node with this status."""
    page = {
        "node_id": 2,
        "role": "follower",
        "leader": 1,
        "voters": [1, 2, 3],
        "disk_full": False,
        "tolerates": 1,
        "failures_tolerated_when_whole": 1,
        "weaknesses": [],
        "objects": [],
        "objects_frozen": [],
    }
    state = server_info._state(page | changes, ONE)
    return {ask._STATE[key]: value for key, value in state.items()}


def test_any_one_server_gives_the_verdict_and_its_reasons() -> None:
    """Also a witness, which does not serve; a reason stays on its line, and is shown once."""
    weaknesses = [{"message": "nodes 2 and 3\nhave no link"}, {"message": "node 3 is behind"}]
    witness = envi(tolerates=0, weaknesses=weaknesses)
    for answers in ([server() | witness], [witness], [witness, witness]):
        found = summarise([("b:1", answer) for answer in answers])
        assert found.verdict == "node 1 leads 3 voters; tolerates no more failure"
        assert found.notes == ["nodes 2 and 3 have no link", "node 3 is behind"]
        assert found.is_at_risk


def test_the_leaders_own_verdict_counts_as_it_is() -> None:
    """A follower's copy may be older, and a full disk is in it already."""
    answers = [("b:1", leader(2, 5, "follower") | server(disk_full=1)), ("a:1", leader(1, 5))]
    assert summarise(list(answers)).verdict == "a:1 leads 5 voters; tolerates 1 more failure"


def test_without_a_quorum_the_missing_voters_are_named() -> None:
    """With address and reason."""
    alone = envi(tolerates=None, missing=[3], addresses={"3": "c:3"}, missing_reasons={"3": "no"})
    found = summarise([("b:1", alone)])
    assert found.verdict.startswith("no quorum")
    assert found.notes == ["node 2 has no link to node 3 at c:3: no"]


def test_without_envi_the_figure_of_the_leader_counts() -> None:
    """``four_letter_words`` may allow only ``mntr``."""
    figures = server("leader", failures_tolerated=1, voters=5) | {"zk_synced_followers": "4"}
    found = summarise([("a:1", figures), ("b:1", server())])
    assert (found.failures_tolerated, found.notes) == (1, [])


def test_servers_of_two_clusters() -> None:
    """Nodes are listed by cluster; a full disk in the other one costs this one nothing."""
    other = server("leader", TWO, disk_full=1)
    found = summarise([("a:1", leader()), ("b:1", server()), ("c:1", other)])
    assert found.notes == [
        "these addresses belong to 2 clusters (a:1, b:1 in aaaaaaaa; c:1 in bbbbbbbb)"
    ]
    assert found.failures_tolerated == 1
    zookeeper = {"zk_server_state": "leader", "zk_learners": "2", "zk_synced_followers": "2"}
    [note] = summarise([("a:1", zookeeper), ("b:1", zookeeper)]).notes
    assert "a:1 and b:1 lead at the same time" in note


@pytest.mark.parametrize(
    ("found", "plain", "strict"),
    [
        (leader(), 0, 0),
        (leader(0), 0, 4),
        (leader(0, voters=1), 0, 0),
        (leader(0, voters=2), 0, 0),
        (leader(1, voters=5), 0, 0),
        (leader(1, state="follower"), 0, 0),
        (leader(0, state="follower"), 0, 4),
        (server(), 1, 1),
        (None, 1, 1),
    ],
)
def test_exit_codes(
    found: dict[str, str] | None, plain: int, strict: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """0 and 1 mean what they always did; only --strict tells that the next failure would hurt."""

    def answer(*_: Any) -> ClusterStatus:
        return summarise([("a:1", found)], {"a:1": "" if found else "refused"})

    monkeypatch.setattr(status, "ask_all", answer)
    for options, code in (([], plain), (["--strict"], strict), (["--strict", "--json"], strict)):
        assert CliRunner().invoke(cli, ["status", *options]).exit_code == code


def test_slow_nodes_are_named_with_the_remedy(monkeypatch: pytest.MonkeyPatch) -> None:
    """Notes and exit code stay, and nothing is claimed of a node that does not tell."""
    answers = {
        "a:1": leader() | {"zk_quorate_compiled": "1", "zk_quorate_uvloop": "1"},
        "b:1": server(compiled=0, uvloop=1),
        "c:1": {"zk_quorate_compiled": "0"},  # it does not serve
        "d:1": server(compiled=1, uvloop=0),
        "released:1": server(),
    }
    monkeypatch.setattr(status, "ask_all", lambda *_: summarise(list(answers.items())))
    result = CliRunner().invoke(cli, ["status", "--strict"])
    assert result.exit_code == 0
    assert result.output.splitlines()[-2:] == [
        "  b:1, c:1: not compiled; to save CPU, run `quorate compile` there, then restart",
        "  d:1: without uvloop; to save CPU, install the extra `fast` there, then restart",
    ]
    shown = json.loads(CliRunner().invoke(cli, ["status", "--json"]).output)
    assert [each["compiled"] for each in shown["servers"]] == [True, False, False, True, None]
    assert shown["notes"] == []


def test_silence_has_a_reason_and_names_are_whole(monkeypatch: pytest.MonkeyPatch) -> None:
    """Also in a pipe, where no terminal has a width."""
    name = f"quorate-1.{'x' * 150}.svc.cluster.local:2181"
    silent = summarise([(name, None)], {name: "it speaks TLS: give --tls-ca"})
    monkeypatch.setattr(status, "ask_all", lambda *_: silent)
    output = CliRunner().invoke(cli, ["status"]).output
    assert f"{name}: it speaks TLS" in output
    assert "none of these servers answers" in output
    shown = json.loads(CliRunner().invoke(cli, ["status", "--json"]).output)
    assert shown["servers"][0]["reason"] == "it speaks TLS: give --tls-ca"
    assert (shown["quorum"], shown["leader"]) == (False, None)


def test_held_back_classes_and_frozen_objects_are_shown() -> None:
    """From what the leader tells anyone, which has no path in it."""
    objects = [{"name": "Stock", "waiting": "/secret cannot be"}, {"name": "Till", "waiting": ""}]
    reported = envi(objects=objects, objects_frozen=["/secret"])
    assert "secret" not in str(reported)
    held, frozen = summarise([("a:1", leader() | reported)]).notes
    assert held.startswith("the new code of Stock is held back; `objects` in /status")
    assert frozen.startswith("frozen objects: 1; `objects_frozen` in /status")


def test_servers_of_several_groups_give_the_verdict_of_the_first() -> None:
    """They are no stray clusters, and none lags behind another group's zxid."""
    first = leader() | {"zk_quorate_group": "2", "zk_quorate_groups": "b:1;a:1"}
    other = server("leader", TWO, group=1) | {"zk_last_processed_zxid": "900"}
    found = summarise([("a:1", first | {"zk_last_processed_zxid": "5"}), ("b:1", other)])
    assert (found.group, found.groups, found.leader, found.notes) == (2, ["b:1", "a:1"], "a:1", [])
    assert [(each.group, each.lag) for each in found.servers] == [(2, 0), (1, 0)]
