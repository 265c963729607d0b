"""``quorate cluster wait``, and what single nodes add to their leader's picture."""

import json
from typing import Any

import pytest
from click.testing import CliRunner, Result

from quorate.cli.cluster import show, wait
from quorate.cli.cluster.nodes import complete, differences
from quorate.cli.cluster.view import describe
from quorate.cli.main import cli
from quorate.errors import NoQuorum, Refused


def leaders_page(*silent: int, voters: int = 3, **changes: Any) -> dict[str, Any]:
    """What node 1, which leads, says of the others."""
    members = [
        {"node_id": node, "active": node not in silent, "match_index": 9, "state": "replicate"}
        for node in range(2, voters + 1)
    ]
    whole = (voters - 1) // 2
    page: dict[str, Any] = {
        "cluster_id": "c1",
        "leader": 1,
        "epoch": 3,
        "commit_index": 9,
        "last_index": 9,
        "voters": list(range(1, voters + 1)),
        "tolerates": max(0, whole - len(silent)),
        "weaknesses": [],
        "unhealthy": [],
        "report_age_ms": 0,
        "failures_tolerated_when_whole": whole,
        "change_under_way": "",
        "change_failed": "",
        "members": members,
        "catching_up": [],
        "cluster": {},
        "priorities": {},
    }
    page |= {key: [] for key in ("learners", "witnesses", "outgoing", "next_voters")}
    return page | changes


def node_page(node: int, **changes: Any) -> dict[str, Any]:
    settings = {"heartbeat": "100ms", "election_timeout": "500ms"}
    return {"node_id": node, "cluster_id": "c1", "disk_full": False, "settings": settings} | changes


class Told:
    """A cluster that returns these pages in turn, and repeats the last."""

    def __init__(self, *turns: dict[str, Any] | None, nodes: dict[str, Any] | None = None) -> None:
        self.turns = list(turns)
        self.nodes = nodes or {}

    def pages(self) -> dict[str, Any]:
        return self.nodes

    def page(self) -> dict[str, Any]:
        found = self.turns.pop(0) if len(self.turns) > 1 else self.turns[0]
        if found is None:
            raise NoQuorum("an election is under way")
        return found


@pytest.fixture
def seconds(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """How long everything slept."""
    slept = [100.0]
    for command in (wait, show):
        monkeypatch.setattr(command, "monotonic", lambda: sum(slept))
        monkeypatch.setattr(command, "sleep", slept.append)
    return slept


def run(cluster: Told, monkeypatch: pytest.MonkeyPatch, *options: str) -> Result:
    monkeypatch.setattr(wait, "Cluster", lambda _: cluster)
    return CliRunner().invoke(cli, ["cluster", "wait", *options])


def test_it_waits_until_all_are_up_and_remain_so(
    monkeypatch: pytest.MonkeyPatch, seconds: list[float]
) -> None:
    """A leader misses a stopped node only after an election timeout: one look is no proof."""
    whole = leaders_page()
    cluster = Told(whole, whole, leaders_page(3), None, leaders_page(3), whole)
    cluster.nodes = {"a:1": node_page(1)}
    result = run(cluster, monkeypatch)
    assert result.exit_code == 0
    assert result.output.splitlines() == [
        "waiting: node 3: no answer",
        "waiting: no quorum (an election is under way)",
        "waiting: node 3: no answer",
        "node 1 leads 3 voters; tolerates 1 more failure",
    ]
    assert sum(seconds) - 100 >= 2.0
    slow = {"a:1": node_page(1, settings={"election_timeout": "5s"})}
    seconds[:] = [100.0]
    assert run(Told(whole, nodes=slow), monkeypatch).exit_code == 0
    assert sum(seconds) - 100 >= 10.0


@pytest.mark.usefixtures("seconds")
def test_it_gives_up_in_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """Exit code 1, and for whom it waited."""
    result = run(Told(leaders_page(2)), monkeypatch, "--timeout", "3s")
    assert result.exit_code == 1
    assert "quorate: timed out after 3 s: node 2: no answer" in result.output
    shown = json.loads(run(Told(leaders_page(2)), monkeypatch, "--timeout", "3s", "--json").stdout)
    assert shown == {"reached": False, "waiting_for": ["node 2: no answer"]}
    assert run(Told(None), monkeypatch, "--timeout", "soon").exception is not None


@pytest.mark.usefixtures("seconds")
def test_it_may_be_content_with_less(monkeypatch: pytest.MonkeyPatch) -> None:
    """--tolerates counts failures only; more than these voters ever tolerate is a wrong call."""
    five = Told(leaders_page(4, voters=5))
    assert run(five, monkeypatch, "--tolerates", "1").exit_code == 0
    assert run(five, monkeypatch, "--tolerates", "2", "--timeout", "1s").exit_code == 1
    wrong = run(five, monkeypatch, "--tolerates", "3")
    assert "5 voters tolerate 2 at most" in str(wrong.exception)


def test_settings_that_differ_are_named() -> None:
    """With the nodes that have each value; what a node does not tell is no difference."""
    pages = {"a:1": node_page(1), "b:1": node_page(2), "c:1": node_page(3, settings={})}
    assert complete(describe(leaders_page()), pages).settings_differ == {}
    pages["c:1"] = node_page(3, settings={"heartbeat": "50ms"})
    found = complete(describe(leaders_page()), pages)
    assert found.settings_differ == {"heartbeat": {"100ms": [1, 2], "50ms": [3]}}
    assert found.notes == ["heartbeat differs: 100ms on nodes 1, 2; 50ms on node 3"]
    assert differences({}) == {}


def test_a_full_disk_and_a_foreign_node() -> None:
    """A member's own page shows the one before the leader knows; the other is only noted."""
    pages = {
        "b:1": node_page(2, disk_full=True),
        "x:1": node_page(3, cluster_id="c2", disk_full=True),
    }
    found = complete(describe(leaders_page()), pages)
    assert {member.node_id: member.state for member in found.members}[2] == "disk full"
    assert "these addresses belong to 2 clusters (b:1 in c1; x:1 in c2)" in found.notes
    assert wait.why_wait(found, None) == ["node 2: disk full"]


def test_the_page_of_a_release_before_0_3_0_is_refused() -> None:
    """It lacks the members' health, so the command gives the upgrade step and no verdict."""
    page = leaders_page(node_id=1)
    del page["report_age_ms"], page["unhealthy"]
    with pytest.raises(Refused, match=r"node 1 .* upgrade them together"):
        describe(page)


def test_a_full_disk_that_the_leader_knows_counts_once() -> None:
    """Whether or not the node's own address is asked too."""
    full = {"kind": "disk_full", "nodes": [2], "message": "node 2 has a full disk"}
    view = describe(leaders_page(voters=5, tolerates=1, weaknesses=[full]))
    for pages in ({}, {"b:1": node_page(2, disk_full=True)}):
        found = complete(view, pages)
        assert (found.failures_tolerated, found.notes[0]) == (1, full["message"])
        assert wait.why_wait(found, None) == ["node 2: disk full"]


@pytest.mark.usefixtures("seconds")
def test_a_missing_link_holds_up_a_rolling_restart(monkeypatch: pytest.MonkeyPatch) -> None:
    """Although every member answers the leader and is in step."""
    link = {"kind": "link", "nodes": [2, 3], "message": "nodes 2 and 3 have no link"}
    cluster = Told(leaders_page(tolerates=0, weaknesses=[link]))
    for options in ([], ["--tolerates", "1"]):
        result = run(cluster, monkeypatch, "--timeout", "5s", *options)
        assert result.exit_code == 1
        assert "tolerates no more failure; nodes 2 and 3 have no link" in result.output


@pytest.mark.usefixtures("seconds")
def test_without_a_quorum_it_says_for_whom_it_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    """With the address, so that the operator knows which machine to start."""
    alone = node_page(1, missing=[2], cluster={"2": "b:2"})
    result = run(Told(None, nodes={"a:1": alone}), monkeypatch, "--timeout", "1s")
    assert "node 1 has no link to node 2 at b:2" in result.output


@pytest.mark.usefixtures("seconds")
def test_a_follower_that_cannot_forward_repeats_the_verdict(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Unless it has lost its leader; and it is no proof that all members are in step."""
    follower = leaders_page(node_id=2, missing=[], members=[])
    cluster = Told(None, nodes={"b:1": follower})
    assert run(cluster, monkeypatch, "--tolerates", "1").exit_code == 0
    assert run(cluster, monkeypatch, "--timeout", "5s").exit_code == 1
    follower["missing"] = [1]
    assert run(cluster, monkeypatch, "--tolerates", "1", "--timeout", "5s").exit_code == 1


def test_status_with_strict(monkeypatch: pytest.MonkeyPatch) -> None:
    """4 when the next failure would end it; two voters never tolerate one, and that is no news."""
    for page, code in ((leaders_page(), 0), (leaders_page(2), 4), (leaders_page(voters=2), 0)):
        monkeypatch.setattr(show, "Cluster", lambda _, page=page: Told(page))
        assert CliRunner().invoke(cli, ["cluster", "status", "--strict"]).exit_code == code
        assert CliRunner().invoke(cli, ["cluster", "status"]).exit_code == 0


@pytest.mark.parametrize(
    ("known_ms", "weak_looks", "told"),
    [
        ([10], 3, "1 more failure"),
        ([], 3, "1 more failure"),
        ([10], 100, "no more failure"),
        ([2000], 1, "no more failure"),
        ([60_000, 10], 1, "no more failure"),
    ],
)
def test_status_lets_a_cluster_that_has_just_started_link_up(
    monkeypatch, seconds, known_ms, weak_looks, told
):
    """Scripts start all nodes, and read the first status that has a leader. A failover is news."""
    leaders = [{"leader": 1, "epoch": 1, "since_ms": 90_000 - each} for each in known_ms]
    nodes = {"a:1": node_page(1, leaders=leaders, date_ms=90_000)}
    cluster = Told(*[leaders_page(3)] * weak_looks, leaders_page(), nodes=nodes)
    monkeypatch.setattr(show, "Cluster", lambda _: cluster)
    assert f"tolerates {told}" in CliRunner().invoke(cli, ["cluster", "status"]).output


def test_reports_from_before_its_start_prove_nothing(
    monkeypatch: pytest.MonkeyPatch, seconds: list[float]
) -> None:
    """A disk filled just before the start, and the report that says so takes 2.5 s to arrive."""
    full = {"kind": "disk_full", "nodes": [2], "message": "node 2 has a full disk"}
    old = [leaders_page(report_age_ms=300 + 200 * poll) for poll in range(12)]
    cluster = Told(*old, leaders_page(tolerates=0, weaknesses=[full], report_age_ms=0))
    assert run(cluster, monkeypatch, "--timeout", "5s").exit_code == 1
    seconds[:] = [100.0]
    assert run(Told(leaders_page(report_age_ms=900)), monkeypatch).exit_code == 0
    assert sum(seconds) - 100 < 1.5
