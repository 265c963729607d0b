"""The leader's view of the cluster, built for display from ``GET /cluster``. Pure."""

from dataclasses import asdict, dataclass, field
from typing import Any

from quorate.cli.common.messages import verdict
from quorate.errors import Refused
from quorate.node.admin.explanations import reasons, warnings
from quorate.protocol.extensions import UPGRADE_STEP
from quorate.replication import health

CONDITIONS = {
    kind: kind.replace("_", " ")
    for kind in health.CONDITIONS
    if kind not in (health.ABSENT, health.LAGGING, health.LEADERLESS, health.UNREPORTED)
}
"""Kinds of weakness and of ill health that are shown as a member's state."""

Page = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Member:
    """One member as the leader sees it.

    Attributes:
        node_id: its id.
        role: voter, witness, learner; during a change also joining or leaving.
        address: its peer address.
        state: leads, in step, behind, catching up, no answer, or one of ``CONDITIONS``.
        match_index: how far its log agrees with the leader's, durably.
        lag_entries: how many entries it lacks.
        percent: how far a member that is catching up has come; None for others.
        priority: its leadership priority.
    """

    node_id: int
    role: str
    address: str
    state: str
    match_index: int
    lag_entries: int
    percent: int | None = None
    priority: int = 0

    @property
    def description(self) -> str:
        """Its state, for people."""
        if self.state == "catching up":
            return f"catching up: {self.percent} %"
        if self.state == "behind":
            return f"{self.lag_entries:,} entries behind" if self.lag_entries else "behind"
        return self.state


@dataclass(frozen=True, slots=True)
class ClusterView:
    """The cluster as its leader sees it.

    Attributes:
        leader: node id of the leader.
        voters: how many vote.
        failures_tolerated: the leader's verdict: after any so many failures, writes go on.
        change: description of the change in progress; empty: none.
        notes: warnings, most important first.
        settings_differ: settings that are not equal on all nodes: nodes by value.
        tolerated_when_whole: how many voters may fail when all is well.
        weaknesses: why fewer may.
    """

    cluster_id: str
    leader: int
    epoch: int
    commit_index: int
    voters: int
    failures_tolerated: int
    change: str
    change_failed: str
    members: list[Member] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    settings_differ: dict[str, dict[str, list[int]]] = field(default_factory=dict)
    tolerated_when_whole: int = 0
    weaknesses: list[Page] = field(default_factory=list)

    @property
    def reasons(self) -> list[str]:
        """The messages of the weaknesses."""
        return [str(weakness["message"]) for weakness in self.weaknesses]

    @property
    def is_at_risk(self) -> bool:
        """Whether one more failure loses the quorum, although the full cluster tolerates one."""
        return self.failures_tolerated == 0 and self.tolerated_when_whole > 0

    @property
    def verdict(self) -> str:
        """The status in one sentence."""
        return verdict(f"node {self.leader}", self.voters, self.failures_tolerated)

    def to_json(self) -> dict[str, Any]:
        """The ``--json`` output."""
        return {**asdict(self), "verdict": self.verdict, "quorum": True}


def describe(page: Page) -> ClusterView:
    """Build the view from the leader's ``/cluster`` page.

    Raises:
        Refused: the page is from a release before 0.3.0.
    """
    if reason := why_too_old(page):
        raise Refused(reason)
    members = [_member(page, node) for node in _ids(page)]
    view = ClusterView(
        cluster_id=str(page.get("cluster_id", "")),
        leader=int(page["leader"]),
        epoch=int(page["epoch"]),
        commit_index=int(page["commit_index"]),
        voters=len(page["voters"]),
        failures_tolerated=int(page["tolerates"] or 0),
        change=str(page["change_under_way"]),
        change_failed=str(page["change_failed"]),
        members=members,
        tolerated_when_whole=int(page["failures_tolerated_when_whole"]),
        weaknesses=page["weaknesses"],
    )
    view.notes.extend(_notes(page, view))
    return view


def why_too_old(page: Page) -> str:
    """The refusal of a running node whose page lacks what the commands rely on; else empty."""
    if "report_age_ms" in page:
        return ""
    return f"node {page['node_id']} runs a release that is too old; {UPGRADE_STEP}"


def report_age_seconds(page: Page) -> float:
    """How old the members' reports behind a page are, at most; 0 if its node waits to start."""
    return int(page.get("report_age_ms", 0)) / 1000


def _ids(page: Page) -> list[int]:
    named = {*page["voters"], *page["learners"], *page["outgoing"], *page["next_voters"]}
    return sorted(named)


def _member(page: Page, node: int) -> Member:
    seen = {member["node_id"]: member for member in page["members"]}.get(node)
    match = int(seen["match_index"]) if seen else int(page["last_index"])
    state, percent = _state(page, node, seen)
    return Member(
        node_id=node,
        role=_role(page, node),
        address=str(page["cluster"].get(str(node), "")),
        state=state,
        match_index=match,
        lag_entries=max(0, int(page["last_index"]) - match),
        percent=percent,
        priority=int(page["priorities"].get(str(node), 0)),
    )


def _role(page: Page, node: int) -> str:
    plain = "witness" if node in page["witnesses"] else "voter"
    if page["outgoing"] and node not in page["voters"] and node not in page["learners"]:
        return f"{plain}, leaving"
    if page["outgoing"] and node not in page["outgoing"] and node in page["voters"]:
        return f"{plain}, joining"
    if node in page["voters"] or node in page["outgoing"]:
        planned = page["next_voters"]
        return f"{plain}, leaving" if planned and node not in planned else plain
    if node in page["next_voters"]:
        return f"{plain}, joining"
    return "learner"


def _state(page: Page, node: int, seen: Page | None) -> tuple[str, int | None]:
    for weakness in page["weaknesses"]:
        if weakness["kind"] in CONDITIONS and weakness["nodes"] == [node]:
            return CONDITIONS[weakness["kind"]], None
    kind = {each["node_id"]: each["kind"] for each in page["unhealthy"]}.get(node)
    if node == page["leader"]:
        return "leads", None
    if kind in CONDITIONS:
        return CONDITIONS[kind], None
    if seen is None or not seen["active"]:
        return "no answer", None
    match, last = int(seen["match_index"]), int(page["last_index"])
    is_new = node in {member["node_id"] for member in page["catching_up"]}
    if is_new or seen["state"] == "snapshot" or match == 0:
        return "catching up", 100 * match // max(1, last)
    if kind:
        return "behind", None
    return "in step", None


def _notes(page: Page, view: ClusterView) -> list[str]:
    notes = reasons(page)
    explained = [weakness["nodes"] for weakness in view.weaknesses]
    if page.get("disk_full"):
        notes.append(
            f"the disk of node {view.leader} is full and no other node can lead: writes are "
            "refused until there is space"
        )
    for member in view.members:
        if member.state == "no answer":
            if [member.node_id] not in explained:
                notes.append(f"node {member.node_id} does not answer ({member.role})")
        elif member.state in ("catching up", "behind"):
            notes.append(f"node {member.node_id} is {member.description}")
        elif member.role == "learner" and not view.change:
            notes.append(
                f"node {member.node_id} is a learner and in step: it can be promoted at any time"
            )
    if view.change:
        notes.append(f"a change is in progress: {view.change}")
    elif view.change_failed:
        notes.append(f"an earlier change was aborted: {view.change_failed}")
    whole = view.tolerated_when_whole
    if view.voters > 1 and view.failures_tolerated < whole:
        notes.append(f"with all {view.voters} voters healthy it would tolerate {whole}")
    notes += warnings(page)
    if view.voters % 2 == 0:
        notes.append(
            f"{view.voters} voters tolerate no more failures than {view.voters - 1}: "
            "an odd number is better"
        )
    return notes
