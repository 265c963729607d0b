"""What a node does for replicated objects between calls: switches, audits, retries, snapshots.

Exists only on nodes that have classes.
"""

from typing import Final

from quorate.replication.log_state import LEVEL_MIN
from quorate.replication.replica import Replica
from quorate.service.batch import Run, Wake
from quorate.service.objects.auditor import DOUBTS, HASHES, OVERDUE, VOTES, Auditor
from quorate.service.objects.class_switches import OFFERS, ClassSwitches
from quorate.service.objects.runner_schedule import RunnerSchedule
from quorate.service.settings import ServiceSettings
from quorate.tree.objects.calls import FROZEN_PATIENCE_MS
from quorate.tree.objects.session_leases import lapsed
from quorate.tree.state import State

NOTICES: Final = (OFFERS, HASHES, DOUBTS, VOTES, OVERDUE)
"""How the notices for ``receive`` begin."""

RETRY_MS: Final = 1_000
WAKES_MAX: Final = 100
STARTING_MS: Final = 2_000
"""How long a node that has found its leader waits for a switch or a repair before it serves."""

FROZEN_SHOWN_MAX: Final = 20


class ObjectUpkeep:
    """Connects switches, audits and timers to one replica.

    Attributes:
        is_starting: the node should not serve yet, unless ``why_not_serving`` is empty.
    """

    def __init__(
        self, node_id: int, state: State, schedule: RunnerSchedule, settings: ServiceSettings
    ) -> None:
        self.is_starting = True
        self.switches = ClassSwitches(node_id, state, settings.retired_classes)
        self.auditor = Auditor(node_id, state, settings.earlier_environment)
        self._state, self._schedule = state, schedule
        self._serve_at_ms: int | None = None
        self._foreign_index = self._called_index = self._saved_index = 0
        self._is_snapshot_asked = self._has_left_old_calls = False
        self._named: dict[bytes, None] = {}

    def doubt_replay(self, index: int, time_ms: int) -> None:
        """The log up to this entry was applied under ``earlier_environment``."""
        self._foreign_index, self._state.host.foreign_until_ms = index, time_ms

    # ---- peers ---------------------------------------------------------------------------------

    def receive(self, peer: int, notice: bytes, now_ms: int) -> None:
        """Note a member's offers or report; raises ``RemoteProtocolError`` if it is malformed."""
        if notice.startswith(OFFERS):
            self.switches.receive(peer, notice, now_ms)
        else:
            self.auditor.receive(peer, notice)

    def forget(self, peer: int) -> None:
        """The link to a peer has opened or closed."""
        self.switches.forget(peer)
        self.auditor.forget(peer)

    def take_notices(self, leader: int, others: list[int], now_ms: int) -> list[tuple[int, bytes]]:
        """What to send to whom."""
        notices = self.auditor.take_notices(leader, others, now_ms)
        if offers := self.switches.take_notice(now_ms):
            notices += [(node, offers) for node in others]
        return notices

    # ---- ticks ---------------------------------------------------------------------------------

    def tick(self, replica: Replica, now_ms: int, is_disk_full: bool) -> list[Run]:
        """The runs to submit now."""
        state, host, level = self._state, self._state.host, replica.log_state.level
        host.time_ms = replica.timekeeper.clock.time_ms
        host.date_ms = replica.log_state.date_ms(host.time_ms)
        state.level = level  # after a start, queries may come before the first batch
        self._keep_snapshots(replica)
        if self.is_starting and replica.leadership.leader:
            if self._serve_at_ms is None:
                self._serve_at_ms = now_ms + STARTING_MS
            self.is_starting = now_ms < self._serve_at_ms
        may_propose = replica.leadership.established and level >= LEVEL_MIN
        epoch = replica.leadership.epoch if may_propose and not is_disk_full else 0
        configuration = replica.engine.configuration()
        members = [node for node in configuration.members if node not in configuration.witnesses]
        runs: list[Run] = []
        runs += self.switches.proposals(members, epoch, now_ms)
        self._schedule.trials = self.switches.trials_for_runner()
        self._schedule.tick(now_ms)
        if state.is_audited:
            voters = [node for node in configuration.voters if node in members]
            runs += self.auditor.proposals(voters, epoch, now_ms)
            if state.frozen or self._named:
                self._name_frozen()
        if epoch and not self._missing():
            runs += self.wakes()
        if host.tick_observer is not None:
            host.tick_observer(runs)
        return runs

    def wakes(self) -> list[Wake]:
        """Retries for the objects whose timers are due; a runner tries those of users' classes."""
        state, host = self._state, self._state.host
        runs: list[Wake] = []
        for path in host.timers.take(host.time_ms, WAKES_MAX):
            host.timers.set(path, host.time_ms + RETRY_MS)  # until the run is applied
            znode = state.objects.get(path)
            if (
                znode is not None
                and state.has_runner(znode.instance.active)
                and not lapsed(state, path)
            ):
                self._schedule.add_wake(path)
            else:
                runs.append(Wake(path))
        return runs

    def _name_frozen(self) -> None:
        """Report each object once that has stayed frozen."""
        state = self._state
        named = dict.fromkeys(self.frozen())
        for path in named:
            if path not in self._named:
                state.host.reports.append(("object_frozen", {"path": path.decode()}))
        self._named = named

    def frozen(self) -> list[bytes]:
        """The first objects that no repair has thawed in time."""
        state = self._state
        paths: list[bytes] = []
        for path, frozen in state.frozen.items():
            if len(paths) == FROZEN_SHOWN_MAX:
                break
            if state.host.time_ms - frozen.since_ms > FROZEN_PATIENCE_MS:
                paths.append(path)
        return paths

    # ---- serving -------------------------------------------------------------------------------

    def _missing(self) -> str:
        for active in self._state.classes.values():
            if active.kind is None:
                return active.why_missing()
        return ""

    def why_not_serving(self) -> str:
        """Why this node should take no clients because of its classes; empty if it may."""
        if missing := self._missing():
            return missing
        if self.is_starting and self.switches.is_imminent():
            return "the cluster is about to switch to the code of this node"
        if self.is_starting and (self._state.host.unconverted or self._state.host.outdated):
            return "objects are being converted to the code of this node"
        if self.is_starting and self._state.host.doubts:
            return "the replay of some objects is being compared with the other members"
        return ""

    # ---- snapshots -----------------------------------------------------------------------------

    def _keep_snapshots(self, replica: Replica) -> None:
        host, index = self._state.host, replica.applied_index
        if host.replay_bytes:
            replica.weigh(host.replay_bytes)
            host.replay_bytes, self._called_index = 0, index
        is_past_old_calls = host.has_run_old_calls and replica.log_state.level >= LEVEL_MIN
        if is_past_old_calls and not self._has_left_old_calls and not host.doubts:
            self._has_left_old_calls = host.wants_snapshot = True
        if host.wants_snapshot:
            host.wants_snapshot = False
            replica.ask_for_snapshot(keep_from=index + 1)
        if self.auditor.earlier_environment and index >= self._foreign_index and not host.doubts:
            if self._saved_index >= self._foreign_index or not self._called_index:
                self.auditor.earlier_environment = ""
            elif not self._is_snapshot_asked:
                self._is_snapshot_asked = True
                replica.ask_for_snapshot()

    def may_snapshot(self) -> bool:
        """False while only the log can give a doubted object back, under the earlier Python."""
        return not (self.auditor.earlier_environment and self._state.host.doubts)

    def snapshot_saved(self, index: int) -> None:
        """A snapshot at this index is durable."""
        self._saved_index = index

    def has_calls_to_replay(self) -> bool:
        """Whether a restart would run calls that a snapshot now would spare it.

        With a doubt it should run them: the operator may have removed the cause meanwhile.
        """
        is_called = self._state.host.replay_bytes > 0 or self._called_index > self._saved_index
        return is_called and not self._state.host.doubts
