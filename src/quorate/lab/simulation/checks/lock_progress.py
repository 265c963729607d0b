"""Liveness of locks and barriers, with deadlines that are checked throughout a run.

Every ``SAMPLE_US`` the checker lists what is pending: a znode that must go, or a waiter that must
get a znode or the lock. Each may take its stated time (a timeout, a delay, or none) plus
``SLACK_US``. A fault of the cluster or of that client extends the deadline to ``RECOVERY_US`` after
its end.

Together the deadlines bound the time that waiters spend without a holder.
"""

from collections.abc import Hashable, Iterable
from typing import Final

from quorate.client.core.recipes.participant import Stage
from quorate.client.core.session import CLOSE_TIMEOUT_MS
from quorate.client.values import State
from quorate.errors import OutcomeUnknown
from quorate.lab.simulation.checks.barriers import BarrierChecker, Party
from quorate.lab.simulation.checks.locks import Attempt, Child, LockChecker
from quorate.lab.simulation.exemptions import Exemption
from quorate.lab.simulation.model.client_process import ClientProcess
from quorate.lab.simulation.model.cluster import VirtualCluster
from quorate.lab.simulation.model.host import Host
from quorate.lab.simulation.properties import liveness
from quorate.replication.counters import ReplicaStatistics

SAMPLE_US: Final = 50_000
SLACK_US: Final = 500_000
RECOVERY_US: Final = 3_000_000
DEFAULT_HANGUP_MS: Final = 500


class LockProgressChecker:
    """Checks how soon locks pass to the next waiter.

    Attributes:
        strict_us: for how long no fault of the cluster extended any deadline.
    """

    def __init__(
        self, cluster: VirtualCluster, locks: LockChecker, barriers: BarrierChecker
    ) -> None:
        self.strict_us = 0
        self._world, self._cluster, self._locks = cluster.world, cluster, locks
        self._barriers = barriers
        self._disturbed_us = 0  # when the cluster was last seen unhealthy
        self._conditions: object = None
        self._statistics: list[ReplicaStatistics] = []
        self._silent = 0  # machines that neither serve clients nor refuse them
        self._since_us: dict[Hashable, int] = {}  # what the previous sample found pending
        self._pending: dict[Hashable, int] = {}

    def sample(self, attempts: Iterable[Attempt], parties: Iterable[Party]) -> None:
        """Check all znodes, and these attempts and parties of living processes."""
        members = self._cluster.members()
        others = [host for host in self._cluster.hosts.values() if host not in members]
        self._silent = sum(host.alive or not host.has_power for host in others)
        if not self._is_healthy(members):
            self._disturbed_us = self._world.now_us
        elif self._world.now_us > self._disturbed_us + RECOVERY_US:
            self.strict_us += SAMPLE_US
        self._since_us, self._pending = self._pending, {}
        for queue in self._locks.queues.values():
            for child in queue:
                self.no_contender_is_left_behind(child)
                self.dead_contenders_make_way(child)
        for attempt in attempts:
            if attempt.contender.stage is Stage.WAITING:
                self.waiters_get_their_turn(attempt)
                self.deposed_waiters_queue_again(attempt)
            elif attempt.contender.stage is Stage.HOLDING:
                self.deposed_holders_are_told(attempt)
        for party in parties:
            self.parties_get_their_answer(party)
        for process in self._locks.processes:
            if process.core.is_closing and process.core.state is not State.CLOSED:
                self.closing_ends_within_a_lease(process)

    def _is_healthy(self, hosts: list[Host]) -> bool:
        """Whether the running members have kept one leader and applied entries promptly."""
        leaderships = [host.replica.leadership for host in hosts]
        faults = self._cluster.network.counts()._replace(sent=0)
        before = self._conditions
        self._conditions = faults, leaderships, self._silent, [host.life for host in hosts]
        earlier, self._statistics = self._statistics, [host.replica.statistics() for host in hosts]
        index = max((each.engine.last_index for each in earlier), default=0)
        return (
            self._conditions == before
            and any(each.established for each in leaderships)
            and len({each.leader for each in leaderships}) == 1
            and all(
                new.applied_index >= index
                and new.batches_pending <= new.batches_submitted - old.batches_submitted
                for old, new in zip(earlier, self._statistics, strict=True)
            )
            and not any(host.replica.restore_wait_ms() for host in hosts)
            and not any(host.paused or host.gauge.is_full or host.clock.drift_ppm for host in hosts)
        )

    def _recovered_us(self, process: ClientProcess) -> int:
        """When a client must have recovered. Each unanswered connection may take a timeout."""
        timeout_us = process.core.session.timeout_ms * 1_000
        recovery_us = max(RECOVERY_US, timeout_us + SLACK_US) + self._silent * timeout_us
        return max(self._disturbed_us, process.disturbed_until_us) + recovery_us

    def is_disturbed(self, process: ClientProcess) -> bool:
        """Whether a recent fault of this client or of the cluster may still have effects."""
        return self._world.now_us <= self._recovered_us(process)

    def _overdue(
        self, key: Hashable, who: Attempt | Party | ClientProcess, what: str, stated_ms: int = 0
    ) -> str | None:
        """Record something as pending; describe it if its deadline has passed."""
        now_us = self._world.now_us
        process, name = (
            (who, who.name) if isinstance(who, ClientProcess) else (who.process, str(who))
        )
        since_us = self._pending[key] = self._since_us.get(key, now_us)
        at_us = now_us - stated_ms * 1_000
        if at_us <= since_us + SLACK_US:
            return None
        if Exemption.EXTENDED_DEADLINES.excuses(at_us <= self._recovered_us(process)):
            return None
        return f"{name} {what} for {(now_us - since_us) // 1_000} ms"

    # ---- properties ----------------------------------------------------------------------------

    @liveness("documentation: locks")
    def no_contender_is_left_behind(self, child: Child) -> str | None:
        """A living client deletes a znode within 0.5 s after its work has ended or had a lease."""
        attempt, contender = child.attempt, child.attempt.contender
        is_current = child.path.partition(".")[0] == contender.path
        if attempt.process.died_us is not None or (is_current and not attempt.is_over):
            return None
        if child.is_marker and contender.lost:
            return None
        core = attempt.process.core
        if attempt.stopping_since_us is not None:
            what = f"has kept {child.path} for its work"
            return self._overdue((child.path, what), attempt, what, core.lease.span_ms)
        margin_ms = core.session.timeout_ms // 10 if contender.lost else 0
        return self._overdue(child.path, attempt, f"has left {child.path} behind", margin_ms)

    @liveness("documentation: locks")
    def closing_ends_within_a_lease(self, process: ClientProcess) -> str | None:
        """A client closes within 0.5 s after the work under its holds has ended or had a lease.

        No fault but a pause makes it take longer than a lease and one request's short timeout.
        """
        now_us, core = self._world.now_us, process.core
        if not process.is_paused:
            since_us = self._pending[process] = self._since_us.get(process, now_us)
            if now_us > since_us + (core.session.timeout_ms + CLOSE_TIMEOUT_MS) * 1_000:
                return f"{process.name} has been closing for {(now_us - since_us) // 1_000} ms"
        attempts = self._locks.attempts.values()
        if any(each.process is process and each.stopping_since_us is not None for each in attempts):
            what, stated_ms = "has waited for its work", core.lease.span_ms
        else:
            what, stated_ms = "has been closing", 0
        return self._overdue((process, what), process, what, stated_ms)

    @liveness("documentation: sessions")
    def dead_contenders_make_way(self, child: Child) -> str | None:
        """A silent client's znodes last its session or hang-up timeout, plus at most 0.5 s."""
        process = child.attempt.process
        timeout_us = process.core.session.timeout_ms * 1_000
        due_us = max(process.heard_us, self._disturbed_us) + timeout_us
        if process.died_us is not None and process.died_us >= self._recovered_us(process):
            asked_ms = process.core.settings.hangup_timeout_ms
            if process.has_hung_up and asked_ms != 0 and not process.route.has_proxy:
                due_us = min(due_us, process.died_us + (asked_ms or DEFAULT_HANGUP_MS) * 1_000)
        if child.is_marker or self._world.now_us <= due_us + SLACK_US:
            return None
        silent_ms = (self._world.now_us - process.heard_us) // 1_000
        return f"{child.attempt} still has {child.path} after {silent_ms} ms of silence"

    @liveness("documentation: locks")
    def waiters_get_their_turn(self, attempt: Attempt) -> str | None:
        """A waiter is in the queue within 0.5 s, and holds within 0.5 s of its turn."""
        contender = attempt.contender
        queue = self._locks.queues[contender.parent]
        own = next((child for child in queue if child.path == contender.path), None)
        if own is None:
            return self._overdue((attempt.note, contender.path), attempt, "has had no znode")
        blocking = delay_ms = 0
        for child in queue:
            if attempt.conflicts_with(child.attempt):
                if child.is_marker:
                    delay_ms = max(delay_ms, child.attempt.contender.delay_ms)
                elif child.czxid < own.czxid:
                    blocking += 1
                    if blocking >= contender.permits:
                        return None
        return self._overdue((own.czxid, delay_ms), attempt, "has been next", delay_ms)

    @liveness("documentation: locks")
    def deposed_holders_are_told(self, attempt: Attempt) -> str | None:
        """A hold ends within 0.5 s after another client deletes its znode."""
        if attempt.contender.path not in self._locks.broken:
            return None
        return self._overdue(attempt.note, attempt, "has held with a broken znode")

    @liveness("documentation: locks")
    def deposed_waiters_queue_again(self, attempt: Attempt) -> str | None:
        """A waiter has a new znode within 0.5 s after another client deletes its old one."""
        path = attempt.contender.path
        if path not in self._locks.broken:
            return None
        return self._overdue((path, "broken"), attempt, "has waited with a broken znode")

    @liveness("documentation: locks")
    def only_faults_end_a_hold(self, attempt: Attempt) -> str | None:
        """Without a fault, a hold lasts until it is released."""
        process = attempt.process
        if attempt.contender.path in self._locks.broken or process.core.is_closing:
            return None
        if self.is_disturbed(process):
            return None
        return f"{attempt} lost its hold: {attempt.contender.lost}"

    @liveness("documentation: locks")
    def parties_get_their_answer(self, party: Party) -> str | None:
        """A party arrives, opens the barrier if it completes a group, and leaves, each in 0.5 s."""
        waiting = [
            each
            for each in self._barriers.znodes.values()
            if each.core.parent == party.core.parent and not each.counted_zxid
        ]
        if party.counted_zxid or party.core.stage is not Stage.WAITING:
            what = "has been leaving"
        elif party not in waiting:
            what = "has had no znode"
        elif party is waiting[-1] and len(waiting) >= party.size:
            what = "has been the last of a whole group"
        else:
            return None
        return self._overdue((party.user, what), party, what)

    @liveness("documentation: locks")
    def only_faults_leave_a_party_in_doubt(self, party: Party) -> str | None:
        """Without a fault, a party that gives up or is closed learns whether it has passed."""
        if not isinstance(party.failure, OutcomeUnknown) or self.is_disturbed(party.process):
            return None
        return f"{party} was told {party.failure!r}"
