"""The exchange of reports, from which nodes learn who is healthy and what the cluster tolerates.

Every member sends its ``Report`` to every other: when it changes, when a link comes up, and once
per interval. So a report also tests the link that it travels on, and a new leader has all reports
at once. The leader's own report carries the verdict (``tolerance.py``), and the signs that it sees
against each member's health (``health.py``).

This is soft state of one node, and neither the log nor any client's request depends on it.

Invariant: a report counts for ``FRESH_INTERVALS``, and not after the link to its sender has closed.
"""

from collections import deque
from dataclasses import dataclass, replace
from typing import Any, Final, NamedTuple

from quorate.consensus.configuration import Configuration
from quorate.consensus.engine import NO_LEADER, EngineStatistics, Leadership, PeerStatistics
from quorate.replication import health, tolerance
from quorate.replication.report import (
    REASON_LENGTH_MAX,
    Report,
    decode_report,
    encode_report,
    excerpt,
    join_notice,
    split_notice,
)
from quorate.replication.tolerance import Facts, Verdict, Voter, Weakness
from quorate.replication.turn import ReplicaSettings

INTERVAL_MS_MIN: Final = 1_000
FRESH_INTERVALS: Final = 3
CHECK_MS: Final = 200
"""How often to look for changes that no event announces: lag, silence, a stalled disk."""
SOON_MS: Final = 20
"""The same while this node catches up, or leads and waits for a voter to do so."""
STUCK_INTERVALS: Final = 5
"""A member that is behind and stores nothing for this long is stuck."""

_NEVER_MS: Final = 1 << 61
_SILENT: Final = "connected, but no report arrives; the link is full or broken"
_SLOW: Final = (
    "a round trip takes too long for an election; unless the link is full, raise election_timeout"
)
_TRIPS: Final = 2  # must agree: one may be a pause of either process


class Position(NamedTuple):
    """How far a replica is; ``durable`` and ``issued`` count persistence steps."""

    durable: int
    issued: int
    applied_index: int
    leadership: Leadership


@dataclass(frozen=True, slots=True)
class _Heard:
    """A peer's last notice, and recent round trips.

    It came at ``at_ms``, and was made after ``made_ms``; by the peer's clock, at ``sent_ms``.
    """

    at_ms: int
    made_ms: int
    sent_ms: int
    body: bytes
    report: Report
    trips_ms: tuple[int, ...]


class Reporter:
    """Sends this node's reports, and keeps the others'.

    Args:
        node_id: this node.
        configuration: the one in force; ``configured`` gives the later ones.
        settings: ``report_ms`` is the interval, and also how long a disk may stall or a member
            trail the leader; with 0 no reports are sent, and connected peers count as sound.
    """

    def __init__(
        self, node_id: int, configuration: Configuration, settings: ReplicaSettings
    ) -> None:
        self.due_ms = 0 if settings.report_ms else _NEVER_MS
        """When to call ``check``."""
        self.is_disk_full = self.are_files_lost = self.is_held_back = False
        self.health = health.Health(settings.report_ms)
        self._node_id = node_id
        self._configuration = self._committed = configuration
        self._interval_ms = settings.report_ms
        self._release = settings.release
        self._round_trip_ms_max = settings.election_timeout_ms * 3 // 4
        self._open: set[int] = set()
        self._reasons: dict[int, str] = {}
        self._heard: dict[int, _Heard] = {}
        self._sent_ms: dict[int, int] = {}  # when each peer was last sent the present report
        self._report = Report("", ())
        self._body = encode_report(self._report)
        self._disk_mark = (0, 0)  # the durable step, and since when a later one waits
        self._is_disk_stalled = self._is_behind = False
        self._epoch = 0  # of the marks
        self._marks: deque[tuple[int, int, int]] = deque()  # time, last index, commit index
        self._advances: dict[int, tuple[int, int, int]] = {}  # of who lags: index, offset, since
        self._decided: tuple[Facts, Verdict] | None = None

    # ---- events --------------------------------------------------------------------------------

    def changed(self) -> None:
        """Check at the next tick."""
        if self._interval_ms:
            self.due_ms = 0

    def configured(self, configuration: Configuration) -> None:
        """Another configuration is in force."""
        self._configuration = configuration
        self.changed()

    def opened(self, peer: int) -> None:
        """The link to a peer is up."""
        self._open.add(peer)
        self._reasons.pop(peer, None)
        self._sent_ms.pop(peer, None)
        self.changed()

    def closed(self, peer: int) -> None:
        """The link to a peer is down."""
        self._open.discard(peer)
        self._heard.pop(peer, None)
        self._sent_ms.pop(peer, None)
        self.changed()

    def failed(self, peer: int, reason: str) -> None:
        """Note why the link to a peer does not come up, or would not again; empty: it would."""
        if peer in self._configuration.members:
            self._reasons[peer] = excerpt(reason, REASON_LENGTH_MAX)

    def receive(self, peer: int, notice: bytes, now_ms: int) -> None:
        """Keep a peer's report.

        Raises:
            RemoteProtocolError: it is malformed.
        """
        sent_ms, echo_ms, body = split_notice(notice)
        before = self._heard.get(peer)
        trips_ms = (0,) * _TRIPS if before is None else before.trips_ms
        if echo_ms:
            trips_ms = (*trips_ms[1:], max(0, now_ms - echo_ms))
        if before is not None and before.body == body and self._fresh(peer, now_ms) is not None:
            report = before.report
        else:
            report = decode_report(body)
            if self._node_id not in report.linked:  # it may have dropped ours with an old link
                self._sent_ms.pop(peer, None)
            self.changed()
        made_ms = min(echo_ms, now_ms) if echo_ms else now_ms - FRESH_INTERVALS * self._interval_ms
        self._heard[peer] = _Heard(now_ms, made_ms, sent_ms, body, report, trips_ms)

    def check(self, engine: EngineStatistics, now_ms: int, at: Position) -> list[tuple[int, bytes]]:
        """Judge the members' health; returns the (peer, notice) pairs to send."""
        if at.durable == at.issued or at.durable != self._disk_mark[0]:
            self._disk_mark = (at.durable, now_ms)
        self._is_disk_stalled = now_ms - self._disk_mark[1] > self._interval_ms
        self._mark(engine, now_ms)
        self._is_behind = bool(self._marks) and at.applied_index < self._marks[0][2]
        self.due_ms = now_ms + (SOON_MS if self._is_behind else CHECK_MS)
        configuration = self._configuration
        if engine.membership.is_committed:
            self._committed = configuration
        report = self._own_report(engine, now_ms)
        if engine.leader == self._node_id:
            facts = self._facts(engine, report, now_ms)
            verdict = self._decide(facts)
            self._decided = (facts, verdict)
            signs = self._leaders_signs(engine, report, now_ms)
            report = replace(report, epoch=engine.epoch, verdict=verdict, signs=signs)
            if any(voter.condition == health.LAGGING for voter in facts.voters):
                self.due_ms = now_ms + SOON_MS
        self._judge(engine, report, at.leadership, now_ms)
        if engine.leader != self._node_id and self._node_id not in configuration.members:
            return []
        if report != self._report:
            self._report, self._body = report, encode_report(report)
            self._sent_ms.clear()
        sends = []
        for peer in configuration.members:
            sent_ms = self._sent_ms.get(peer)
            if peer in self._open and (sent_ms is None or now_ms - sent_ms >= self._interval_ms):
                self._sent_ms[peer] = now_ms
                heard = self._heard.get(peer)
                echo_ms = 0 if heard is None else heard.sent_ms + now_ms - heard.at_ms
                sends.append((peer, join_notice(now_ms, echo_ms, self._body)))
        return sends

    # ---- status --------------------------------------------------------------------------------

    def status(self, engine: EngineStatistics, now_ms: int) -> dict[str, Any]:
        """Health, the leader's verdict and this node's links, for JSON; changes nothing."""
        own = self._own_report(engine, now_ms)
        verdict = self._verdict(engine, own, now_ms)
        configuration = self._configuration
        voters = [node for node in configuration.members if configuration.is_voter(node)]
        return {
            "unhealthy": [
                {"node_id": node, "kind": kind, "message": health.describe(node, kind)}
                for node, kind in self.health.conditions.items()
            ],
            "report_age_ms": self._age_ms(engine, now_ms),
            "tolerates": None if verdict is None else verdict.tolerates,
            "weaknesses": [
                {"kind": each.kind, "nodes": list(each.nodes), "message": each.message}
                for each in (() if verdict is None else verdict.weaknesses)
            ],
            "missing": [
                node for node in voters if node != self._node_id and node not in own.linked
            ],
            "missing_reasons": {
                str(node): reason for node, reason in own.reasons if node not in own.linked
            },
            **self._for_operators(own, now_ms),
        }

    def _age_ms(self, engine: EngineStatistics, now_ms: int) -> int:
        """How long ago the oldest report that the verdict rests on was made, at most."""
        is_leader = engine.leader == self._node_id
        made_ms = [
            heard.made_ms
            for node, heard in self._heard.items()
            if (is_leader or node == engine.leader) and self._fresh(node, now_ms) is not None
        ]
        unseen_ms = 0 if is_leader else FRESH_INTERVALS * self._interval_ms  # of the leader's own
        return now_ms - min(made_ms, default=now_ms) + unseen_ms

    def _for_operators(self, own: Report, now_ms: int) -> dict[str, Any]:
        """What the reports say that does not bear on the verdict."""
        releases, outliving = {}, []
        for node in self._configuration.members:
            report = own if node == self._node_id else self._fresh(node, now_ms)
            if report is not None:
                releases[str(node)] = report.release
                outliving += [
                    {"nodes": [node, other], "reason": reason}
                    for other, reason in report.reasons
                    if other in report.linked
                ]
        return {"releases": releases, "links_outliving_certificates": outliving}

    def _verdict(self, engine: EngineStatistics, own: Report, now_ms: int) -> Verdict | None:
        leader = engine.leader
        if leader == self._node_id:
            return self._decide(self._facts(engine, own, now_ms))
        if leader == NO_LEADER or not self._interval_ms:
            return None
        report = self._fresh(leader, now_ms)
        if report is not None and report.epoch == engine.epoch:
            return report.verdict
        message = f"node {leader} leads, but node {self._node_id} has no recent report from it"
        return Verdict(0, (Weakness(health.UNREPORTED, (leader,), message),))

    def _decide(self, facts: Facts) -> Verdict:
        if self._decided is not None and self._decided[0] == facts:
            return self._decided[1]
        return tolerance.decide(facts)

    # ---- what this node knows ------------------------------------------------------------------

    def _fresh(self, peer: int, now_ms: int) -> Report | None:
        heard = self._heard.get(peer)
        if heard is None or now_ms - heard.at_ms > FRESH_INTERVALS * self._interval_ms:
            return None
        return heard.report

    def _own_report(self, engine: EngineStatistics, now_ms: int) -> Report:
        linked, reasons = [], []
        for node in _voting(self._configuration):
            reason, heard = self._reasons.get(node, ""), self._heard.get(node)
            if node in self._open and not self._interval_ms:
                linked.append(node)
            elif node in self._open and heard is not None:
                if self._fresh(node, now_ms) is None:
                    reason = _SILENT
                elif min(heard.trips_ms) > self._round_trip_ms_max:
                    reason = _SLOW
                else:
                    linked.append(node)
            if reason:
                reasons.append((node, reason))
        condition = health.diagnose(self._own_signs(engine))
        return Report(condition, tuple(linked), tuple(reasons), release=self._release)

    def _mark(self, engine: EngineStatistics, now_ms: int) -> None:
        """Keep the indexes of one interval ago, or of the start of this leadership, in front."""
        marks = self._marks
        if engine.epoch != self._epoch or engine.leader == NO_LEADER:
            self._epoch = engine.epoch
            marks.clear()
            self._advances.clear()
        if engine.leader == NO_LEADER:
            return
        if not marks or marks[-1][1] != engine.last_index or marks[-1][2] != engine.commit_heard:
            marks.append((now_ms, engine.last_index, engine.commit_heard))
        while len(marks) > 1 and now_ms - marks[1][0] >= self._interval_ms:
            marks.popleft()

    # ---- health --------------------------------------------------------------------------------

    def _own_signs(self, engine: EngineStatistics) -> list[str]:
        """What this node knows to be wrong with its disk and its copy."""
        signs = (
            (health.REPAIRING, engine.role == "repairing"),
            (health.FILES_LOST, self.are_files_lost),
            (health.DISK_FULL, self.is_disk_full),
            (health.DISK_STALLED, self._is_disk_stalled),
            (health.LAGGING, self._is_behind),
        )
        return [kind for kind, is_shown in signs if is_shown]

    def _judge(
        self, engine: EngineStatistics, own: Report, leadership: Leadership, now_ms: int
    ) -> None:
        """Gather the signs against each member: its own, and its leader's."""
        signs: dict[int, list[str]] = {}
        for node in self._configuration.members:
            report = self._fresh(node, now_ms)
            signs[node] = [report.condition] if report is not None and report.condition else []
        signs[self._node_id] = self._own_signs(engine)
        leader, common = engine.leader, ""
        leaders = own if leader == self._node_id else self._fresh(leader, now_ms)
        if leader == NO_LEADER or (leader == self._node_id and not leadership.established):
            common = health.LEADERLESS
        elif leaders is not None and leaders.epoch == engine.epoch:
            for node, kind in leaders.signs or ():
                if node in signs:
                    signs[node].append(kind)
        else:
            common = health.UNREPORTED
        if common:
            for found in signs.values():
                found.append(common)
        self.health.observe(signs, self._configuration.witnesses, now_ms)

    # ---- on the leader -------------------------------------------------------------------------

    def _leaders_signs(
        self, engine: EngineStatistics, own: Report, now_ms: int
    ) -> tuple[tuple[int, str], ...]:
        """The worst sign against each member that shows one."""
        _, stored, committed = self._marks[0]
        is_blocked = self.is_disk_full or self.is_held_back or engine.commit_index < stored
        peers = {peer.node_id: peer for peer in engine.peers if peer.is_active}
        before, self._advances = self._advances, {}
        found = []
        for node in self._configuration.members:
            peer = peers.get(node)
            signs = [own.condition]
            if node != self._node_id:
                signs = [self._condition(peer, self._fresh(node, now_ms))]
            if signs[0] == health.UNREPORTED and not self._configuration.is_voter(node):
                signs = []  # a learner sends no report until its own log names it
            if peer is not None and peer.match_index < committed:
                index, offset, since_ms = before.get(node, (-1, 0, 0))
                if index != peer.match_index or offset != peer.snapshot_offset:
                    since_ms = now_ms
                self._advances[node] = (peer.match_index, peer.snapshot_offset, since_ms)
                is_stuck = now_ms - since_ms >= STUCK_INTERVALS * self._interval_ms
                signs.append(health.STUCK if is_stuck else health.LAGGING)
            if is_blocked:
                signs.append(health.BLOCKED)
            if condition := health.diagnose(signs):
                found.append((node, condition))
        return tuple(found)

    def _facts(self, engine: EngineStatistics, own: Report, now_ms: int) -> Facts:
        configuration = self._configuration
        peers = {peer.node_id: peer for peer in engine.peers if peer.is_active}
        groups = [configuration.voters, configuration.outgoing]
        if not engine.membership.is_committed:  # the next leader may not have it
            groups += [self._committed.voters, self._committed.outgoing]
        newcomers = [node for node in configuration.next_voters if not configuration.is_voter(node)]
        if any(node in peers for node in newcomers):  # the change goes on, whoever fails
            groups.append(configuration.next_voters)
        nodes = sorted({node for group in groups for node in group})
        witnesses = configuration.witnesses
        is_marked = engine.epoch == self._epoch and bool(self._marks)
        stored = self._marks[0][1] if is_marked else engine.commit_index
        voters = []
        for node in nodes:
            report = own if node == self._node_id else self._fresh(node, now_ms)
            condition = own.condition
            if node != self._node_id:
                condition = self._condition(peers.get(node), report)
                if node in newcomers:  # these vote once they have caught up
                    condition = "" if condition == health.LAGGING else condition
                elif not condition and peers[node].match_index < stored:
                    condition = health.LAGGING
            voters.append(Voter(node, condition, _unlinked(node, report, nodes), node in witnesses))
        return Facts(self._node_id, tuple([group for group in groups if group]), tuple(voters))

    def _condition(self, peer: PeerStatistics | None, report: Report | None) -> str:
        if peer is None or peer.node_id not in self._open:
            return health.ABSENT
        if report is None:
            return health.UNREPORTED if self._interval_ms else ""
        if report.condition and report.condition not in tolerance.CONDITIONS:  # of a later release
            return health.UNREPORTED
        return report.condition


def _voting(configuration: Configuration) -> list[int]:
    """The members that vote, or will once the present change is done."""
    return sorted({*configuration.voters, *configuration.outgoing, *configuration.next_voters})


def _unlinked(node: int, report: Report | None, nodes: list[int]) -> tuple[tuple[int, str], ...]:
    if report is None:
        return ()
    reasons = dict(report.reasons)
    others = [other for other in nodes if other != node and other not in report.linked]
    return tuple([(other, reasons.get(other, "")) for other in others])
