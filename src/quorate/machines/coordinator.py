"""The coordinator's step: from the plan and the machines' reports to the next plan.

It only writes the plan; each machine does its part (``agent.py``). All that it keeps in memory is
how long it has waited for what, so a successor goes on from the plan alone.

Invariants:
    * the replicas of a group without a leader are changed only by ``restoring.py``
    * a group is founded empty only once
    * silence counts only while this coordinator sees both the root and the group's leader
    * a failing replica counts as silent, but only while a majority of its group is healthy
    * a leaving replica stays in the plan until a committed configuration has just the wanted ones,
      and none of their machines has a plan that would promote it in place of one of them
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from copy import deepcopy
from typing import Final

from quorate.machines.placement import better_place, choose, place_group, spread_leaders
from quorate.machines.records import GROUP_PORTS, GroupPlan, Lead, Plan, Report, Stage, Verb, Wish
from quorate.machines.restoring import Restorer, is_gone
from quorate.machines.room import OVERLOAD_PERCENT, Room
from quorate.machines.stalls import Stalls
from quorate.protocol.directory import GROUP_NUMBER_MAX
from quorate.protocol.shards import GROUPS_MAX, ROOT_GROUP, ShardMap
from quorate.replication.health import DISK_FULL, DISK_STALLED

STEP_MS_MAX: Final = 1_000
"""Of a longer time between two steps the coordinator has seen nothing."""

LEAVING_MAX: Final = 16
"""Beyond so many in a group, the oldest that is lost and no member is dropped from the plan."""

SHUN_FACTOR: Final = 10
"""A running machine that has lost a replica is the last choice for so many ``--rebuild-after``."""


def leads_in(reports: Mapping[str, Report]) -> dict[int, Lead]:
    """The word of each group's newest leader."""
    found = [
        (number, replica.lead)
        for report in reports.values()
        for number, replica in report.replicas.items()
        if replica.lead is not None
    ]
    return dict(sorted(found, key=lambda each: each[1].epoch))


def objection(plan: Plan, live: Mapping[str, Report], wish: Wish, shards: ShardMap) -> str:
    """Why a request is refused while the machines with these ids are alive; empty if it is not."""
    if wish.verb is Verb.ADD:
        is_full = len(plan.groups) + plan.to_add >= GROUPS_MAX
        is_full |= plan.last_group + plan.to_add >= GROUP_NUMBER_MAX
        limits = f"{GROUPS_MAX} groups at a time, and {GROUP_NUMBER_MAX} ever"
        return f"there can be at most {limits}" if is_full else ""
    if wish.verb is Verb.REMOVE:
        if wish.group == ROOT_GROUP:
            return f"group {ROOT_GROUP} is the root, and cannot be removed"
        if wish.group not in plan.groups:
            return f"there is no group {wish.group}"
        is_new = plan.groups[wish.group].stage in (Stage.FOUNDING, Stage.ADDING)
        is_new &= not _is_abandoned(wish.group, live, shards)
        return f"group {wish.group} is still being added; try again later" if is_new else ""
    named = [each.id for each in plan.machines.values() if each.name == wish.machine]
    if not named:
        return f"there is no machine {wish.machine}"
    if wish.verb is Verb.FORGET and all(at in live for at in named):
        return f"machine {wish.machine} is running; drain it and stop it first"
    return ""


def _is_superseded(plan: Plan, number: int, lead: Lead) -> bool:
    group = plan.groups.get(number)
    return group is not None and any(map(group.is_superseded, lead.voters))


def _is_abandoned(number: int, reports: Mapping[str, Report], shards: ShardMap) -> bool:
    """Whether a group neither owns anything nor can take part in its removal."""
    return number not in shards.groups and number not in leads_in(reports)


class Coordinator:
    """One term of a coordinator.

    Attributes:
        removed: the groups that are out of the shard map, and that nothing waits for any more.
    """

    def __init__(self, rebuild_after_ms: int) -> None:
        self.removed: set[int] = set()
        self._rebuild_after_ms = rebuild_after_ms
        self._silent_ms: dict[tuple[int, int], int] = {}
        self._present_ms: dict[str, int] = {}  # by machine
        self._shunned_ms: dict[str, int] = {}  # until a machine has been present for so long
        self._abandoned_ms: Counter[int] = Counter()  # by group
        self._stalls = Stalls(rebuild_after_ms)
        self._restorer = Restorer(rebuild_after_ms)
        self._room = Room({})
        self._stepped_ms: int | None = None
        self._elapsed_ms = 0
        self._reports: Mapping[str, Report] = {}
        self._arrived: set[str] = set()

    def step(
        self,
        plan: Plan,
        reports: Mapping[str, Report],
        wishes: Iterable[Wish],
        shards: ShardMap,
        now_ms: int,
    ) -> Plan:
        """The next plan, with the same version. ``reports`` are by the machine's id."""
        plan, leads = deepcopy(plan), leads_in(reports)
        # What is left of a restored group's old cluster may lead until its machines read the plan.
        leads = {n: lead for n, lead in leads.items() if not _is_superseded(plan, n, lead)}
        self._arrived = reports.keys() - self._reports.keys()
        self._reports, plan.waits = reports, []
        self._elapsed_ms = self._seen_ms(now_ms)
        present = self._present_ms
        self._present_ms = {at: present.get(at, 0) + self._elapsed_ms for at in reports}
        self._shunned_ms = {
            at: end_ms
            for at, end_ms in self._shunned_ms.items()
            if self._present_ms.get(at, end_ms) < end_ms
        }
        self._room = Room(reports)
        self._stalls.observe(plan, leads, self._elapsed_ms)
        plan.machines |= {at: report.machine for at, report in sorted(reports.items())}
        for wish in wishes:
            if not objection(plan, reports, wish, shards):
                self._grant(plan, wish, shards)
        unfit = _with_failing_disks(plan, leads)
        unfit += [at for at, report in reports.items() if report.is_disk_full]
        usable = [
            at
            for at in sorted(reports)
            if plan.machines[at].name not in plan.drained and at not in unfit
        ]
        for number, group in list(plan.groups.items()):
            self._count_silence(number, group, leads.get(number), unfit)
            if shards.has_removed(number):
                self._follow_removal(plan, number, leads.get(number))
            self._advance(plan, number, leads.get(number), shards)
        self._align_silence(plan)
        led = {number: leads[number] for number in plan.groups if number in leads}
        for number in plan.groups:
            self._mend(plan, number, led.get(number), usable, now_ms)
        self._add_group(plan, shards, usable)
        for number, lead in led.items():
            self._even_out(plan, number, lead, usable)
        able = {
            number: [
                node
                for node, at in plan.groups[number].wanted.items()
                if at in usable and node in lead.voters and node in lead.healthy
            ]
            for number, lead in led.items()
        }
        spread_leaders(plan, able)
        self._forget(plan)
        return plan

    def _seen_ms(self, now_ms: int) -> int:
        before, self._stepped_ms = self._stepped_ms, now_ms
        if before is not None and now_ms - before <= STEP_MS_MAX:
            return now_ms - before
        return 0 if before is None else STEP_MS_MAX

    def _grant(self, plan: Plan, wish: Wish, shards: ShardMap) -> None:
        if wish.verb is Verb.ADD:
            plan.to_add += 1
        elif wish.verb is Verb.REMOVE:
            plan.groups[wish.group].stage = Stage.REMOVING
            if _is_abandoned(wish.group, self._reports, shards):
                self.removed.add(wish.group)
                plan.written_off = sorted({*plan.written_off, wish.group})
        elif wish.verb is Verb.FORGET:
            named = {each.id for each in plan.machines.values() if each.name == wish.machine}
            plan.forgotten = sorted(named.union(plan.forgotten))
        else:
            others = [name for name in plan.drained if name != wish.machine]
            plan.drained = [*others, wish.machine] if wish.verb is Verb.DRAIN else others

    # ---- who is lost ---------------------------------------------------------------------------

    def _count_silence(
        self, number: int, group: GroupPlan, lead: Lead | None, unfit: list[str]
    ) -> None:
        for node, at in group.replicas.items():
            report = self._reports.get(at)
            own = report.replicas.get(number) if report else None
            is_heard = own is not None and own.node == node and not own.failure
            # A founder, or a node that was taken back, may have been removed, and not know it.
            has_voted = node in group.founders or node in group.taken_back
            if lead is not None and (has_voted or node in lead.voters):
                is_heard = report is not None and node in lead.working
            elif lead is not None and report is not None:  # ``Stalls`` judges its progress
                is_heard = (is_heard or node in lead.working) and at not in unfit
            # A machine reports before its nodes answer. One that is leaving may yet be taken back.
            if is_heard or (node in group.leaving and at in self._arrived):
                self._silent_ms.pop((number, node), None)
            elif self._was_removed(number, group, node, lead):
                self._silent_ms[number, node] = self._rebuild_after_ms
            elif lead is not None or group.stage is Stage.FOUNDING:
                before_ms = self._silent_ms.get((number, node), -self._elapsed_ms)
                self._silent_ms[number, node] = before_ms + self._elapsed_ms

    def _was_removed(self, number: int, group: GroupPlan, node: int, lead: Lead | None) -> bool:
        """Whether a node was taken back too late: its substitute has its seat, and it has ended."""
        report = self._reports.get(group.replicas[node])
        own = report.replicas.get(number) if report else None
        if own is None or lead is None or not lead.is_settled or node not in group.taken_back:
            return False
        has_substitute = any(each > node for each in lead.voters if each in group.leaving)
        is_member = node in (*lead.voters, *lead.learners)
        return has_substitute and not is_member and own.node == node and bool(own.failure)

    def _align_silence(self, plan: Plan) -> None:
        """Give up a dead machine's replicas together, although their leaders reported in turn."""
        absent: dict[str, list[tuple[int, int]]] = {}
        for number, group in plan.groups.items():
            for node, at in group.wanted.items():
                is_late = 2 * self._silent_ms.get((number, node), -1) >= self._rebuild_after_ms
                if is_late and at not in self._reports:
                    absent.setdefault(at, []).append((number, node))
        for keys in absent.values():
            self._silent_ms |= dict.fromkeys(keys, max(self._silent_ms[key] for key in keys))

    def _is_gone(self, plan: Plan, at: str) -> bool:
        return is_gone(plan, self._reports, at)

    def _is_lost(self, plan: Plan, number: int, node: int) -> bool:
        is_overdue = self._silent_ms.get((number, node), -1) >= self._rebuild_after_ms
        is_overdue |= self._stalls.is_stalled(number, node)
        return is_overdue or self._is_gone(plan, plan.groups[number].replicas[node])

    def _may_change(self, lead: Lead | None) -> bool:
        return lead is not None

    def _why_unled(self, plan: Plan, number: int) -> str:
        group = plan.groups[number]
        away = [plan.machines[at].name for at in group.replicas.values() if at not in self._reports]
        running = [report.machine.name for report in self._reports.values()]
        away = [name + " with its former disk" * (name in running) for name in away]
        what = "is not founded yet" if group.stage is Stage.FOUNDING else "has no known leader"
        return f"group {number} {what}" + (f"; start {', '.join(away)}" if away else "")

    # ---- groups --------------------------------------------------------------------------------

    def _advance(self, plan: Plan, number: int, lead: Lead | None, shards: ShardMap) -> None:
        group = plan.groups[number]
        if group.stage is Stage.FOUNDING and lead is not None:
            group.stage, group.late = Stage.ADDING, list(group.founders)
        if lead is not None:
            # A founder that is leaving still votes, and the group may need it for a majority.
            # ``answering`` proves nothing, since a new leader begins with all members in it.
            unheard = {*group.replicas} - {*lead.caught_up}
            group.late = [each for each in group.late if each in unheard]
        if group.stage is Stage.ADDING and number in shards.groups:
            group.stage = Stage.SERVING
        if lead is not None and self._is_complete(group, lead) and self._is_known(group):
            for node in group.leaving:
                self._silent_ms.pop((number, node), None)
            group.leaving, group.taken_back = {}, {}
        if lead is not None and lead.is_settled and len(group.leaving) >= LEAVING_MAX:
            outside = group.leaving.keys() - {*lead.voters, *lead.learners}
            if oldest := min((n for n in outside if self._is_lost(plan, number, n)), default=0):
                del group.leaving[oldest]
                self._silent_ms.pop((number, oldest), None)
        if number in self.removed:
            del plan.groups[number]
        elif self._is_stillborn(plan, number):
            del plan.groups[number]
            plan.to_add += 1

    def _follow_removal(self, plan: Plan, number: int, lead: Lead | None) -> None:
        """A group that is out of the map stays only to hear the end of that transaction."""
        group = plan.groups[number]
        if lead is None or lead.why_not_serving or group.stage is not Stage.REMOVING:
            plan.written_off = sorted({*plan.written_off, number})
        if lead is None:
            self._abandoned_ms[number] += self._elapsed_ms
            is_written_off = group.stage is not Stage.REMOVING
            if is_written_off or self._abandoned_ms[number] >= self._rebuild_after_ms:
                self.removed.add(number)
        group.stage = Stage.REMOVING

    def _is_complete(self, group: GroupPlan, lead: Lead) -> bool:
        return lead.is_settled and not lead.learners and set(lead.voters) == set(group.wanted)

    def _is_known(self, group: GroupPlan) -> bool:
        """Whether every machine that can lead the group knows which nodes were taken back."""
        reports = [self._reports.get(at) for at in group.wanted.values()]
        oldest = min(report.plan_version if report else 0 for report in reports)
        return oldest >= max(group.taken_back.values(), default=0)

    def _is_stillborn(self, plan: Plan, number: int) -> bool:
        """Whether a founder is lost before any client could know the group; another is founded."""
        group = plan.groups[number]
        is_unknown = group.stage is Stage.FOUNDING and number not in plan.first_groups
        return is_unknown and any(self._is_lost(plan, number, node) for node in group.wanted)

    def _add_group(self, plan: Plan, shards: ShardMap, usable: list[str]) -> None:
        """One at a time, since the shard map takes only rising numbers."""
        stages = [each.stage for number, each in plan.groups.items() if number not in shards.groups]
        if not plan.to_add or Stage.FOUNDING in stages or Stage.ADDING in stages:
            return
        number = max(plan.last_group, shards.last_group) + 1
        while any((number - other) % GROUP_PORTS == 0 for other in plan.groups):
            number += 1
        if any(place_group(plan, number, it) for it in (self._sound(plan, number, usable), usable)):
            plan.last_group, plan.to_add = number, plan.to_add - 1
        else:
            plan.waits.append(f"a new group needs {plan.replicas} machines; add a machine")

    # ---- replicas ------------------------------------------------------------------------------

    def _mend(
        self, plan: Plan, number: int, lead: Lead | None, usable: list[str], now_ms: int
    ) -> None:
        restoring = ""
        if number != ROOT_GROUP or lead is not None:  # a root that serves is not lost
            restoring = self._restorer.step(plan, number, self._reports, now_ms)
        if self._may_change(lead):
            self._replace_lost(plan, number, lead, usable)
            self._fill_up(plan, number, usable)
        else:
            plan.waits.append(restoring or self._why_unled(plan, number))

    def _fill_up(self, plan: Plan, number: int, usable: list[str]) -> None:
        """A restored group begins with one replica."""
        group = plan.groups[number]
        while group.restored and len(group.wanted) < plan.replicas:
            free = [at for at in usable if at not in group.replicas.values()]
            if (best := self._target(plan, number, list(group.wanted.values()), free)) is None:
                plan.waits.append(f"group {number} has too few replicas; add a machine")
                return
            group.last_node += 1
            group.wanted[group.last_node] = best

    def _replace_lost(self, plan: Plan, number: int, lead: Lead | None, usable: list[str]) -> None:
        group = plan.groups[number]
        for node, at in list(group.wanted.items()):
            name = plan.machines[at].name
            if not (self._is_lost(plan, number, node) or name in plan.drained):
                continue
            # A machine runs only its newest replica of a group, which must not stop one that works.
            working = [
                where
                for each, where in group.replicas.items()
                if not self._is_lost(plan, number, each)
            ]
            free = [each for each in usable if each not in working]
            # A machine that is just back reports before its nodes answer, and their data is good.
            has_failed = self._present_ms.get(at, 0) >= self._rebuild_after_ms
            # One that answers is lost to ill health, which a new start there would not cure.
            has_failed &= lead is None or node not in lead.answering
            has_failed |= self._was_removed(number, group, node, lead)
            free = [each for each in free if each != at] or (free if has_failed else [])
            beside = [where for each, where in group.wanted.items() if each != node]
            if at in self._reports and self._is_failure(plan, number, node, lead):
                self._shunned_ms[at] = self._present_ms[at] + SHUN_FACTOR * self._rebuild_after_ms
            best = self._target(plan, number, beside, free)
            old = _returned(plan, group, lead, beside, usable) if lead else 0
            is_retry = best in self._shunned_ms or best in group.replicas.values()
            if is_retry and lead and old in lead.healthy:
                best = None
            if best is not None and len(group.leaving) < LEAVING_MAX:
                _replace(group, node, best)
            elif old:
                group.wanted[old], group.leaving[node] = (
                    group.leaving.pop(old),
                    group.wanted.pop(node),
                )
                group.taken_back[old] = plan.version + 1
            else:
                plan.waits += self._why_unplaced(plan, number, node, free)

    def _is_failure(self, plan: Plan, number: int, node: int, lead: Lead | None) -> bool:
        """Whether a replica is lost although its machine has been there all the time."""
        group = plan.groups[number]
        has_had_time = self._present_ms[group.wanted[node]] >= self._rebuild_after_ms
        is_lost = self._is_lost(plan, number, node)
        return has_had_time and is_lost and not self._was_removed(number, group, node, lead)

    def _sound(self, plan: Plan, number: int, machines: list[str]) -> list[str]:
        """Those that have room for a replica of this group, and have lost none lately."""
        trusted = [at for at in machines if at not in self._shunned_ms]
        return [at for at in trusted if self._room.fits(plan, number, at)]

    def _target(self, plan: Plan, number: int, beside: list[str], free: list[str]) -> str | None:
        """Where to rebuild. Each machine gets a try before any gets another."""
        able = [at for at in free if self._room.has_memory(plan, number, at, OVERLOAD_PERCENT)]
        tries, sound = (
            Counter(plan.groups[number].leaving.values()),
            self._sound(plan, number, able),
        )
        doubts = {at: 2 * tries[at] + (at not in sound) for at in able}
        return choose(plan, beside, able, _rebuilds(plan), doubts)

    def _why_unplaced(self, plan: Plan, number: int, node: int, free: list[str]) -> list[str]:
        name = plan.machines[plan.groups[number].wanted[node]].name
        lines = [f"group {number} has no other machine for its replica on {name}; add a machine"]
        if self._stalls.is_stalled(number, node):
            lines.append(f"the rebuild of group {number} on {name} makes no progress; see its log")
        return lines + [
            f"{plan.machines[at].name} has too little memory for a replica of group {number}"
            for at in free
            if not self._room.has_memory(plan, number, at, OVERLOAD_PERCENT)
        ]

    def _even_out(self, plan: Plan, number: int, lead: Lead, usable: list[str]) -> None:
        group = plan.groups[number]
        is_whole = self._is_complete(group, lead) and set(lead.healthy) == set(group.wanted)
        is_calm = is_whole and all(at in usable for at in group.wanted.values())
        if not (is_calm and group.stage is Stage.SERVING and better_place(plan, group, usable)):
            return
        if move := better_place(plan, group, self._sound(plan, number, usable)):
            _replace(group, *move)

    def _forget(self, plan: Plan) -> None:
        used = [at for group in plan.groups.values() for at in group.replicas.values()]
        for at in [at for at in plan.machines if at not in used and self._is_gone(plan, at)]:
            del plan.machines[at]
        names = [each.name for each in plan.machines.values()]
        plan.drained = [name for name in plan.drained if name in names]
        plan.forgotten = [at for at in plan.forgotten if at in used and at not in self._reports]


def _with_failing_disks(plan: Plan, leads: Mapping[int, Lead]) -> list[str]:
    """The machines on which a replica finds the disk full or stalled; they get no further one."""
    return [
        at
        for number, lead in leads.items()
        if number in plan.groups
        for node, at in plan.groups[number].replicas.items()
        if lead.unhealthy.get(node) in (DISK_FULL, DISK_STALLED)
    ]


def _rebuilds(plan: Plan) -> Counter[str]:
    """About how many replicas each machine is receiving."""
    changing = [group for group in plan.groups.values() if group.leaving]
    return Counter(group.wanted.get(group.last_node, "") for group in changing)


def _returned(
    plan: Plan, group: GroupPlan, lead: Lead, beside: list[str], usable: list[str]
) -> int:
    """A leaving node that still votes and answers, and that its machine goes on running; or 0."""
    newest = {at: node for node, at in sorted(group.replicas.items())}
    voting = {*group.leaving} & {*lead.voters} & {*lead.answering}
    best = choose(plan, beside, [at for at in usable if newest.get(at) in voting])
    return newest[best] if best and lead.is_settled else 0


def _replace(group: GroupPlan, node: int, machine: str) -> None:
    group.leaving[node] = group.wanted.pop(node)
    group.last_node += 1
    group.wanted[group.last_node] = machine
