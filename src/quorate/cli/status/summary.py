"""Cluster status, aggregated from the ``mntr`` output of several servers. Pure.

Every node repeats its leader's verdict and the reasons for it, so one answer is enough. Failures
are counted here only for ZooKeeper (``zk_learners``, ``zk_synced_followers``).
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from quorate.cli.common import messages
from quorate.node.admin.explanations import distinct
from quorate.protocol.cache_marks import AWAITS_COPIES

_LEADING = ("leader", "standalone")
_FOLLOWING = ("follower", "observer")
_TOLERATES = "zk_quorate_tolerates"
_NUMBERS = "zk_quorate_groups_numbers"
_GROUP = "zk_quorate_group"
_COMPILED = "zk_quorate_compiled"
_SLOW = {
    _COMPILED: ("not compiled", "run `quorate compile`"),
    "zk_quorate_uvloop": ("without uvloop", "install the extra `fast`"),
}
"""What a 0 means, and the remedy. It is no note, since scripts take notes for faults."""
SILENT = ("not serving", "no answer")

Metrics = Mapping[str, str]


@dataclass(frozen=True, slots=True)
class ServerStatus:
    """One server's answer.

    ``state``: leader, follower, observer, standalone, read-only, "not serving" or "no answer";
    numbers are 0 unless it serves. ``lag`` is in transactions behind the newest one that any server
    has applied. ``reason`` says why there is no answer. ``group`` is 0 in a single cluster.
    ``compiled`` is None if the server does not tell. ``advice`` says how to make it faster.
    ``log_archive`` describes its archive, if it has one.
    """

    server: str
    state: str
    zxid: int = 0
    lag: int = 0
    sessions: int = 0
    connections: int = 0
    watches: int = 0
    znodes: int = 0
    version: str = ""
    cluster_id: str = ""
    disk_full: bool = False
    reason: str = ""
    group: int = 0
    compiled: bool | None = None
    advice: str = ""
    log_archive: str = ""


@dataclass(frozen=True, slots=True)
class ClusterStatus:
    """All answers together.

    ``leader``: its address, or "node 2" if it was not asked. ``failures_tolerated``: after any so
    many failures, writes go on; None without a leader. ``voters`` likewise. ``notes``: warnings.
    ``tolerated_when_whole``: how many are tolerated when all is well.
    ``why_no_leader``: the verdict without a leader.
    ``group``: the one that the verdict is about, or 0. ``groups``: the client addresses of each,
    by position. ``numbers``: of the groups that there are, with or without an address.
    """

    servers: list[ServerStatus]
    leader: str | None
    voters: int | None
    failures_tolerated: int | None
    notes: list[str] = field(default_factory=list)
    tolerated_when_whole: int = 0
    why_no_leader: str = ""
    group: int = 0
    groups: list[str] = field(default_factory=list)
    numbers: list[int] = field(default_factory=list)

    @property
    def has_quorum(self) -> bool:
        """Whether a quorum serves."""
        return self.leader is not None

    @property
    def is_at_risk(self) -> bool:
        """Whether one more failure loses the quorum, although the full cluster tolerates one.

        One or two voters never tolerate a failure, so they do not count as at risk.
        """
        return self.failures_tolerated == 0 and self.tolerated_when_whole > 0

    @property
    def verdict(self) -> str:
        """The status in one sentence."""
        if self.leader is None:
            return self.why_no_leader
        assert self.voters is not None
        assert self.failures_tolerated is not None
        return messages.verdict(self.leader, self.voters, self.failures_tolerated)


def summarise(
    answers: list[tuple[str, Metrics | None]], reasons: Mapping[str, str] | None = None
) -> ClusterStatus:
    """Aggregate the servers' metrics.

    Args:
        answers: by server; None: there was none.
        reasons: why a server did not answer.
    """
    numbers = [_number(found or {}, _GROUP) for _, found in answers]
    zxids = [_number(found or {}, "zk_last_processed_zxid") for _, found in answers]
    newest = dict(sorted(zip(numbers, zxids, strict=True)))  # each group has its own zxids
    servers = [
        replace(
            _server_status(server, found, newest[number], (reasons or {}).get(server, "")),
            group=number,
            compiled={"0": False, "1": True}.get((found or {}).get(_COMPILED, "")),
            advice=_advice(found or {}),
            log_archive=(found or {}).get("zk_quorate_log_archive", ""),
        )
        for (server, found), number in zip(answers, numbers, strict=True)
    ]
    group = next(filter(None, numbers), 0)
    if not group:
        return _judge(servers, answers)
    own = [at for at, number in enumerate(numbers) if number in (group, 0)]
    status = _judge([servers[at] for at in own], [answers[at] for at in own])
    told = answers[numbers.index(group)][1] or {}
    groups = told.get("zk_quorate_groups", "").split(";")
    members = {number for number, hosts in enumerate(groups, 1) if hosts}
    members.update(map(int, filter(str.isdecimal, told.get(_NUMBERS, "").split(","))))
    return replace(status, servers=servers, group=group, groups=groups, numbers=sorted(members))


def advice_lines(servers: Iterable[ServerStatus]) -> list[str]:
    """A line for each advice, with the servers that need it."""
    names: dict[str, list[str]] = {}
    for server in servers:
        if server.advice:
            names.setdefault(server.advice, []).append(server.server)
    return [f"  {', '.join(each)}: {advice}" for advice, each in names.items()]


def _advice(found: Metrics) -> str:
    slow = [texts for name, texts in _SLOW.items() if found.get(name) == "0"]
    if not slow:
        return ""
    causes, remedies = (" and ".join(texts) for texts in zip(*slow, strict=True))
    return f"{causes}; to save CPU, {remedies} there, then restart"


def _judge(servers: list[ServerStatus], answers: list[tuple[str, Metrics | None]]) -> ClusterStatus:
    leading = [
        (server, found)
        for server, (_, found) in zip(servers, answers, strict=True)
        if server.state in _LEADING and found
    ]
    notes = _clusters(servers, [server for server, _ in leading])
    replies = [(server, found or {}) for server, (_, found) in zip(servers, answers, strict=True)]
    # A follower repeats its leader's last report, so the leader's own answer comes first.
    informed = [(server, found) for server, found in replies if _TOLERATES in found]
    if informed and all(_gives_no_session(found) for _, found in informed):
        verdict = "these servers give no client a session"
        return ClusterStatus(servers, None, None, None, _notes(replies), why_no_leader=verdict)
    if not leading and not informed:
        notes += _notes(replies)
        return ClusterStatus(
            servers, None, None, None, notes, why_no_leader=_why_no_leader(replies)
        )
    server, found = (leading or informed)[0]
    replies = [each for each in replies if each[0].cluster_id == server.cluster_id]
    voters = _number(found, "zk_quorate_voters") or _number(found, "zk_learners") + 1
    if _TOLERATES in found:
        tolerated, whole = _number(found, _TOLERATES), _number(found, "zk_quorate_tolerates_whole")
    else:
        tolerated, whole = _count(found, voters), (voters - 1) // 2
    leader = server.server if leading else f"node {_number(found, 'zk_quorate_leader')}"
    notes += _notes([(server, found), *replies])
    notes += _objects(leader, found)
    return ClusterStatus(servers, leader, voters, tolerated, notes, whole)


def _gives_no_session(found: Metrics) -> bool:
    return "zk_quorate_group_refused" in found or AWAITS_COPIES in found.get("zk_quorate_notes", "")


def _why_no_leader(replies: list[tuple[ServerStatus, Metrics]]) -> str:
    if all(server.state == "no answer" for server, _ in replies):
        return "none of these servers answers, so nothing is known of the cluster"
    if any(server.state in _FOLLOWING for server, _ in replies):
        return "these servers only follow, and do not tell of their leader: ask it too"
    nodes = [
        messages.Leaderless(
            server.cluster_id,
            _number(found, "zk_quorate_leaderless_id"),
            [_ids(found, "zk_quorate_voter_ids"), _ids(found, "zk_quorate_outgoing_ids")],
        )
        for server, found in replies
        if "zk_quorate_leaderless_id" in found
    ]
    reason = messages.no_quorum(nodes)
    return f"{reason}; none of these servers leads" if reason == messages.NO_QUORUM else reason


def _notes(replies: list[tuple[ServerStatus, Metrics]]) -> list[str]:
    """The servers' own notes, each once."""
    notes = [note for _, found in replies for note in found.get("zk_quorate_notes", "").split("\t")]
    return distinct(notes)


def _count(found: Metrics, voters: int) -> int:
    """Failures tolerated, by ``mntr`` alone: of ZooKeeper, or of a node that refuses ``envi``."""
    if "zk_quorate_failures_tolerated" in found:
        return _number(found, "zk_quorate_failures_tolerated")
    return max(0, _number(found, "zk_synced_followers") - voters // 2)


def _objects(leader: str, found: Metrics) -> list[str]:
    """Notes about replicated classes and objects."""
    page = f"in /status on the admin port of the leader ({leader})"
    notes = [
        f"the new code of {name} is held back; `objects` {page} says why"
        for name in filter(None, found.get("zk_quorate_classes_waiting", "").split(","))
    ]
    if frozen := _number(found, "zk_quorate_objects_frozen"):
        notes.append(f"frozen objects: {frozen}; `objects_frozen` {page} names them")
    return notes


def _clusters(servers: list[ServerStatus], leading: list[ServerStatus]) -> list[str]:
    """A warning if the servers belong to different clusters."""
    known = {server.server: server.cluster_id for server in servers}
    if notes := messages.several_clusters(known):
        return notes
    if len(leading) > 1 and not any(known.values()):  # ZooKeeper has no cluster id
        names = " and ".join(server.server for server in leading)
        return [f"these addresses belong to several clusters: {names} lead at the same time"]
    return []


def _server_status(
    server: str, found: Metrics | None, newest: int, reason: str = ""
) -> ServerStatus:
    if found is None:
        return ServerStatus(server, "no answer", reason=reason)
    cluster_id = found.get("zk_quorate_cluster_id", "")
    disk_full = found.get("zk_quorate_disk_full") == "1"
    if "zk_server_state" not in found:
        return ServerStatus(server, "not serving", cluster_id=cluster_id, disk_full=disk_full)
    zxid = _number(found, "zk_last_processed_zxid")
    return ServerStatus(
        server,
        found["zk_server_state"],
        zxid,
        max(0, newest - zxid) if zxid else 0,
        _number(found, "zk_global_sessions"),
        _number(found, "zk_num_alive_connections"),
        _number(found, "zk_watch_count"),
        _number(found, "zk_znode_count"),
        found.get("zk_version", "").partition(",")[0],
        cluster_id,
        disk_full,
    )


def _number(found: Metrics, name: str) -> int:
    text = found.get(name, "")
    return int(text) if text.isdecimal() else 0


def _ids(found: Metrics, name: str) -> list[int]:
    return [int(text) for text in found.get(name, "").split(",") if text.isdecimal()]
