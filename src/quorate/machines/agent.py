"""What one machine does with the plan: it runs, restarts and deletes replicas, and steers leaders.

It works from the last plan on its disk, so it needs no root. ``rounds.py`` brings it new ones.

Invariants:
    * a founder gets a new directory only once, so a majority of them may found their group
    * a directory is deleted only if a plan shows that its node or its group has left for good
    * what is left of a group that was written off or restored is set aside, and never deleted
    * its process is killed: while it drained, it could win an election and acknowledge writes
    * a voter that answers is removed only in a change that promotes a learner that has caught up
"""

from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass, field
from hashlib import sha256
from typing import Any, Final, NamedTuple, Protocol

from quorate.errors import DiskFull, WrongDirectory
from quorate.machines.leads import Sight
from quorate.machines.records import (
    GroupPlan,
    Lead,
    Machine,
    Plan,
    Replica,
    Report,
    Stage,
    decode,
    encode,
)
from quorate.machines.room import Capacity, round_up_size, shares

TICK_MS: Final = 100
BACKOFF_MS_MIN: Final = 200
BACKOFF_MS_MAX: Final = 10_000
STABLE_MS: Final = 10_000
"""A process that has run for so long has not failed."""

LEAD_MS_MIN: Final = 3_000
"""A new leader stays for so long: the planned one may have stepped down because it is stopping."""


class Key(NamedTuple):
    """Names a replica, and its directory."""

    group: int
    node: int


class Launch(NamedTuple):
    """How a replica is started.

    Attributes:
        founders: ``--cluster``, for one of a group's first nodes; otherwise empty.
        join: the peer addresses of the others; a later node joins there, as a learner.
        servers: the client addresses of each group.
        is_first: its group was in the shard map from the start, and is not added to it.
    """

    key: Key
    founders: dict[int, str]
    join: list[str]
    servers: dict[int, str]
    is_first: bool


class Installation(Protocol):
    """A machine's processes and disk. Only changes of the disk wait."""

    def save(self, memory: bytes) -> None:
        """Make this durable, for the agent of the machine's next start."""

    def directories(self) -> Collection[Key]:
        """The replicas that have a directory here."""

    def has_data(self, key: Key) -> bool:
        """Whether a replica's directory has an identity, or anything else."""

    def found(self, key: Key, founders: dict[int, str], cluster_id: bytes) -> None:
        """Make a founder's directory, durably, as a member of this cluster."""

    def delete(self, key: Key) -> None:
        """Delete the directory of a replica that has no process."""

    def set_aside(self, key: Key) -> None:
        """Keep the directory of a replica that has no process, where only an operator uses it."""

    def offers(self) -> dict[int, int]:
        """By group, the node id of a directory for one member that an operator has restored."""

    def take_offer(self, key: Key) -> None:
        """Make that the directory of this replica, durably."""

    def refuse_offer(self, group: int, reason: str) -> None:
        """Set it aside."""

    def start(self, launch: Launch) -> None:
        """Start a replica's process."""

    def stop(self, key: Key, *, may_drain: bool) -> None:
        """Make a process end soon, or else at once; may be called again."""

    def ending(self, key: Key) -> str | None:
        """Why a process that was started has ended, in words; None while it runs."""

    def lead(self, key: Key) -> Lead | None:
        """The recent status of a running replica, if it is an established leader."""

    def sight(self, key: Key) -> Sight | None:
        """The recent status of a running replica's leader, wherever that is."""

    def capacity(self) -> Capacity:
        """Measure what the machine has."""

    def limit(self, key: Key, cap_bytes: int | None) -> None:
        """Give a running replica its ``data_max``; 0 is no cap, and None that of its settings."""

    def ask(self, key: Key, request: dict[str, Any]) -> None:
        """Pass a membership request to a running replica, unless an earlier one is unanswered."""


@dataclass(slots=True)
class Memory:
    """What a machine keeps on disk: the last plan, and the groups whose founding it has begun."""

    plan: Plan | None = None
    begun: list[int] = field(default_factory=list)


@dataclass(slots=True)
class _Process:
    node: int
    is_running: bool = False
    due_ms: int = 0  # of the next start; while it runs, of the last
    backoff_ms: int = 0
    failure: str = ""
    size_bytes: int | None = None  # of its group, when a leader last told it
    unattended_ms: int | None = None  # since when its leader's machine is absent


class Agent:
    """The decisions of one machine. Call ``tick`` every ``TICK_MS``.

    Args:
        memory: what was last saved; None at the first start. A founder then calls ``adopt``.
    """

    def __init__(self, machine: Machine, installation: Installation, memory: bytes | None) -> None:
        self.machine, self._installation = machine, installation
        self._memory = Memory() if memory is None else decode(Memory, memory)
        self._processes: dict[int, _Process] = {}
        self._led_since: dict[int, tuple[int, int]] = {}  # epoch and time, by group
        self._saved_version = self.plan.version if self.plan else 0
        self._caps: dict[int, int] = {}

    @property
    def plan(self) -> Plan | None:
        """The newest that it knows."""
        return self._memory.plan

    def adopt(self, plan: Plan) -> None:
        """Follow this plan from now on, unless it is an older one.

        Raises:
            WrongDirectory: it is the plan of other machines.
        """
        if self.plan is not None and plan.origin != self.plan.origin:
            raise WrongDirectory(
                "group 1 belongs to another namespace than this data directory, which is left as "
                "it is. If the founders were restored from a backup, move this directory away. "
                "Otherwise check --data, and see 'all founders are wiped' in "
                "docs/operations/machines.md"
            )
        if self.plan is None:
            self._remember(Memory(plan, self._memory.begun))
        elif plan.version > self.plan.version:
            self._memory = Memory(plan, self._memory.begun)
            self._save_plan()

    def _save_plan(self) -> None:
        """On a full disk it follows the plan anyway, which is how it gets rid of replicas."""
        with suppress(DiskFull):
            self._remember(self._memory)

    def _remember(self, memory: Memory) -> None:
        self._installation.save(encode(memory))
        self._memory, self._saved_version = memory, memory.plan.version if memory.plan else 0

    def placed(self) -> dict[int, int]:
        """The node that this machine is to run in each group."""
        groups = self.plan.groups if self.plan else {}
        return {
            number: node
            for number, group in groups.items()
            for node, at in sorted(group.replicas.items())
            if at == self.machine.id
        }

    def report(self) -> Report:
        """What the coordinator is to know."""
        replicas = {}
        for number, each in sorted(self._processes.items()):
            lead = self._installation.lead(Key(number, each.node)) if each.is_running else None
            replicas[number] = Replica(
                each.node, each.failure, lead, round_up_size(each.size_bytes or 0)
            )
        budget_bytes, disk_bytes = self._installation.capacity()
        offers = self._installation.offers()
        return Report(
            self.machine,
            replicas,
            self._saved_version,
            budget_bytes,
            round_up_size(disk_bytes),
            offers,
        )

    # ---- processes and directories -------------------------------------------------------------

    def tick(self, now_ms: int) -> None:
        """Start, stop and delete what is due."""
        if (plan := self.plan) is None:
            return
        placed = self.placed()
        for number, process in list(self._processes.items()):
            key = Key(number, process.node)
            if process.is_running:
                self._watch(key, process, now_ms)
            if placed.get(number) != process.node:
                if process.is_running:
                    self._installation.stop(key, may_drain=not self._is_obsolete(plan, key))
                else:
                    del self._processes[number]
        for number, node in placed.items():
            process = self._processes.setdefault(number, _Process(node))
            is_due = now_ms >= process.due_ms and not plan.groups[number].former
            if is_due and not process.is_running:
                try:
                    self._start(plan, Key(number, node), process, now_ms)
                except DiskFull:
                    process.failure, process.due_ms = "the disk is full", now_ms + BACKOFF_MS_MIN
        self._clear_away(plan)
        self._use_means(plan)

    def _clear_away(self, plan: Plan) -> None:
        running = [Key(number, each.node) for number, each in self._processes.items()]
        for key in sorted(self._installation.directories()):
            if key in running or not self._has_left(plan, key):
                continue
            if self._is_obsolete(plan, key):
                self._installation.set_aside(key)
            else:
                self._installation.delete(key)
        for number, node in self._installation.offers().items():
            if (group := plan.groups.get(number)) is None:
                self._installation.refuse_offer(number, "there is no such group")
            elif node <= group.last_node and not self._is_taken(group, Key(number, node)):
                reason = f"the group has a leader, or the id is not above {group.last_node}"
                self._installation.refuse_offer(number, reason)

    def _is_taken(self, group: GroupPlan, key: Key) -> bool:
        """Whether the plan waits for this machine to found a group from this offer."""
        is_founder = bool(group.restored) and key.node in group.founders
        is_alone = group.replicas == {key.node: self.machine.id}
        return is_founder and is_alone and not self._installation.has_data(key)

    def _use_means(self, plan: Plan) -> None:
        """Save the plan once there is space, and divide the memory among the replicas."""
        budget_bytes, disk_bytes = self._installation.capacity()
        if disk_bytes and self._saved_version < plan.version:
            self._save_plan()
        processes = self._processes
        sizes = {number: each.size_bytes or 0 for number, each in processes.items()}
        caps = shares(budget_bytes, sizes, self._caps) if budget_bytes else {}
        # A member's cap holds for its whole group, so it has none until the group's size is known.
        self._caps = {n: cap for n, cap in caps.items() if processes[n].size_bytes is not None}
        for number, each in processes.items():
            if each.is_running:
                cap_bytes = self._caps.get(number, 0) if budget_bytes else None
                self._installation.limit(Key(number, each.node), cap_bytes)

    def _note_data(self, key: Key) -> None:
        if key.group not in self._memory.begun and self._installation.has_data(key):
            self._remember(Memory(self.plan, [*self._memory.begun, key.group]))

    def _watch(self, key: Key, process: _Process, now_ms: int) -> None:
        with suppress(DiskFull):  # the next tick tries again
            self._note_data(key)
        if sight := self._installation.sight(key):
            process.size_bytes = sight.size_bytes
        if (ending := self._installation.ending(key)) is not None:
            process.backoff_ms = min(max(2 * process.backoff_ms, BACKOFF_MS_MIN), BACKOFF_MS_MAX)
            process.is_running, process.failure = False, ending
            process.due_ms = now_ms + process.backoff_ms
        elif now_ms - process.due_ms >= STABLE_MS:
            process.backoff_ms, process.failure = 0, ""

    def _start(self, plan: Plan, key: Key, process: _Process, now_ms: int) -> None:
        number, group = key.group, plan.groups[key.group]
        founders = group.founders if key.node in group.founders else {}
        others = [
            plan.machines[at].peer_address(number)
            for at in (*group.wanted.values(), *group.leaving.values())
        ]  # the dead last
        join = [each for each in dict.fromkeys(others) if each != self.machine.peer_address(number)]
        may_begin = self._may_found(group, key) if founders else bool(join)
        if self._is_taken(group, key) and self._installation.offers().get(number) == key.node:
            self._installation.take_offer(key)
        is_empty = not self._installation.has_data(key)
        if is_empty and not may_begin:
            process.failure, process.due_ms = "its data is lost", now_ms + BACKOFF_MS_MAX
            return
        if is_empty and self._saved_version < plan.version:
            raise DiskFull("the plan is not saved")
        if is_empty and founders:
            # Nodes that choose the id themselves need every founder, and one may be dead.
            cluster_id = sha256(f"{plan.origin} {number}".encode()).digest()[:16]
            self._installation.found(key, founders, cluster_id)
        self._note_data(key)
        servers = {each: plan.servers(each) for each in plan.groups}
        self._installation.start(Launch(key, founders, join, servers, number in plan.first_groups))
        process.is_running, process.due_ms = True, now_ms

    def _may_found(self, group: GroupPlan, key: Key) -> bool:
        is_awaited = group.stage is Stage.FOUNDING or key.node in group.late
        return is_awaited and key.group not in self._memory.begun

    def _is_obsolete(self, plan: Plan, key: Key) -> bool:
        """Whether a replica is left over from a group that was written off or restored."""
        group = plan.groups.get(key.group)
        return key.group in plan.written_off or bool(group and group.is_superseded(key.node))

    def _has_left(self, plan: Plan, key: Key) -> bool:
        if (group := plan.groups.get(key.group)) is None:
            return key.group <= plan.last_group
        return key.node <= group.last_node and key.node not in group.replicas

    # ---- the groups that it leads --------------------------------------------------------------

    def steer(self, report: Report, now_ms: int) -> None:
        """Ask each of its leaders for the next step towards a plan that was just read."""
        for number, replica in report.replicas.items():
            if self.plan is None or number not in self.plan.groups or replica.lead is None:
                continue
            key, lead = Key(number, replica.node), replica.lead
            leader = self.plan.groups[number].leader
            if self._led_since.get(number, (0, 0))[0] != lead.epoch:
                self._led_since[number] = (lead.epoch, now_ms)
            may_go = lead.is_settled and now_ms - self._led_since[number][1] >= LEAD_MS_MIN
            # Another leader would send its own snapshot, from the start.
            may_go &= not ({*lead.learners} & {*lead.working}) - {*lead.caught_up}
            change = next_change(self.plan, number, lead)
            # Fault tolerance comes before balance, but a leader that is to leave hands over first.
            may_go &= not change or key.node in change["remove"]
            if may_go and leader != key.node and leader in lead.caught_up:
                self._installation.ask(key, {"ask": "transfer", "to": leader})
            elif change:
                self._installation.ask(key, {"ask": "change", "change": change})

    def relieve(self, live: Collection[str], now_ms: int) -> None:
        """Take over the leadership from a node whose machine is not among these, as when it hangs.

        Only a leader's machine reports on its group and changes the members.
        """
        for number, process in self._processes.items():
            key, group = Key(number, process.node), self.plan and self.plan.groups.get(number)
            sight = self._installation.sight(key) if process.is_running else None
            if not (group and sight) or _successor(group, sight, live) != key.node:
                process.unattended_ms = None
            elif process.unattended_ms is None:
                process.unattended_ms = now_ms
            elif now_ms - process.unattended_ms >= LEAD_MS_MIN:
                process.unattended_ms = now_ms
                self._installation.ask(key, {"ask": "transfer", "to": key.node})


def _successor(group: GroupPlan, sight: Sight, live: Collection[str]) -> int:
    """The node that is to lead because the leader's machine is absent; or 0."""
    attended = [node for node, at in group.replicas.items() if at in live]
    able = {*attended} & {*sight.lead.voters} & {*sight.lead.caught_up}
    return 0 if sight.leader in attended else min(able, default=0)


def next_change(plan: Plan, number: int, lead: Lead) -> dict[str, list[int]]:
    """The change of members that brings a group nearer to the plan; empty if none does now."""
    group = plan.groups[number]
    if not lead.is_settled or max(*lead.voters, *lead.learners, 0) > group.last_node:
        return {}  # in the second case the plan is old
    promote = [node for node in lead.learners if node in group.wanted and node in lead.caught_up]
    unwanted = [node for node in lead.voters if node not in group.wanted]
    unwanted.sort(key=lambda node: (node in lead.answering, node in lead.healthy))
    remove = unwanted[: max(0, len(lead.voters) + len(promote) - len(group.wanted))]
    remove += [node for node in lead.learners if node not in group.wanted]
    # A node cannot join at the address of a member, which can then never run again.
    seats = [plan.machines[at].address(number) for at in group.wanted.values()]
    for node in unwanted:
        is_displaced = node in group.leaving and node not in (*lead.answering, *remove)
        if is_displaced and plan.machines[group.leaving[node]].address(number) in seats:
            remove.append(node)
    return {"promote": promote, "remove": remove} if promote or remove else {}
