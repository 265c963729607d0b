"""Brings back one group that has lost its majority, from a directory that an operator offers.

The coordinator does this. The root has none while it is lost, so there the machine with the offer
does it, from the reports and plans that machines show each other.

Invariants:
    * an offer is taken only after its group has had time to elect a leader from all that is left
    * the new replica starts only when each machine of an old one is gone, or has stopped it and
      saved a plan without it
    * a plan that is made without the root is made from the newest of all machines that are not gone
"""

from collections.abc import Mapping
from copy import deepcopy
from typing import Final

from quorate.machines.records import GroupPlan, Plan, Report, Stage
from quorate.protocol.shards import ROOT_GROUP

REPORT_AGE_MS_MAX: Final = 2_000
PATIENCE_MS_MIN: Final = 5_000
"""Above twice the age of a report, so that two machines with offers see each other's."""

_VERSION_LEAP: Final = 1_000_000  # above any plan that only the lost root and machines knew


def is_gone(plan: Plan, reports: Mapping[str, Report], at: str) -> bool:
    """Whether a machine is not worth waiting for: forgotten, or back with an empty disk."""
    if at in reports:
        return False
    names = [report.machine.name for report in reports.values()]
    return at not in plan.machines or at in plan.forgotten or plan.machines[at].name in names


class Restorer:
    """Remembers since when nothing has spoken against each offer."""

    def __init__(self, rebuild_after_ms: int) -> None:
        self._patience_ms = max(rebuild_after_ms, PATIENCE_MS_MIN)
        self._since_ms: dict[int, int] = {}
        self._last_ms = 0

    def step(self, plan: Plan, number: int, reports: Mapping[str, Report], now_ms: int) -> str:
        """Change a group's part of the next plan; return what its restore waits for, if any."""
        if now_ms - self._last_ms > PATIENCE_MS_MIN:  # a leader may have come and gone unseen
            self._since_ms.clear()
        self._last_ms = now_ms
        group, since_ms = plan.groups[number], self._since_ms.pop(number, now_ms)
        offers = {at: each.offers.get(number, 0) for at, each in reports.items()}
        offers = {at: node for at, node in offers.items() if node > group.last_node}
        if not offers or group.stage in (Stage.FOUNDING, Stage.ADDING):
            return self._release(plan, number, reports)
        if self._is_led(number, reports):
            group.last_node = max(offers.values())  # or a later outage would bring back old data
            return ""
        holders = plan.machines if number == ROOT_GROUP else group.replicas.values()
        former = sorted({*holders, *group.former})
        if obstacle := _obstacle(plan, number, reports, former, list(offers)):
            return f"to restore group {number}, {obstacle}"
        if now_ms - since_ms < self._patience_ms:
            self._since_ms[number] = since_ms
            return f"group {number} is restored unless it has a leader within --rebuild-after"
        ((at, node),) = offers.items()
        plan.groups[number] = GroupPlan(
            {node: at},
            {node: plan.machines[at].peer_address(number)},
            node,
            stage=group.stage,
            restored=plan.version + 1,
            former=former,
        )
        return ""

    def step_root(
        self, plan: Plan, own: Report, others: Mapping[str, Report], now_ms: int
    ) -> Plan | str:
        """The next plan of a machine that has an offer for the root; or what it waits for."""
        root, reports = plan.groups[ROOT_GROUP], {**others, own.machine.id: own}
        is_offered = own.offers.get(ROOT_GROUP, 0) > root.last_node
        is_taken = bool(root.former) and own.machine.id in root.wanted.values()
        if not is_taken and (not is_offered or self._is_led(ROOT_GROUP, reports)):
            self._since_ms.clear()
            return ""
        new = deepcopy(plan)
        new.machines |= {at: report.machine for at, report in reports.items()}
        new.version += _VERSION_LEAP
        if is_offered:
            waits_for = self.step(new, ROOT_GROUP, reports, now_ms)
        else:
            waits_for = self._release(new, ROOT_GROUP, reports)
        new.version += 1
        return waits_for if new.groups == plan.groups else new

    def _is_led(self, number: int, reports: Mapping[str, Report]) -> bool:
        return any((own := each.replicas.get(number)) and own.lead for each in reports.values())

    def _release(self, plan: Plan, number: int, reports: Mapping[str, Report]) -> str:
        group = plan.groups[number]
        left = [at for at in group.former if not is_gone(plan, reports, at)]
        if late := [at for at in left if not self._has_stopped(group, number, reports.get(at))]:
            return f"group {number} waits until its old replicas stop on {_names(plan, late)}"
        group.former = []
        return ""

    def _has_stopped(self, group: GroupPlan, number: int, report: Report | None) -> bool:
        if report is None or report.plan_version < group.restored:
            return False
        return number not in report.replicas or report.replicas[number].node in group.wanted


def _obstacle(
    plan: Plan, number: int, reports: Mapping[str, Report], former: list[str], offering: list[str]
) -> str:
    if len(offering) > 1:
        return f"leave a directory for it on only one of {_names(plan, offering)}"
    if away := [at for at in former if at not in reports and not is_gone(plan, reports, at)]:
        other = "" if number == ROOT_GROUP else ", or use `quorate groups drain --forget`"
        return f"start {_names(plan, away)}, with or without data{other}"
    return ""


def _names(plan: Plan, machines: list[str]) -> str:
    return ", ".join(sorted({plan.machines[at].name for at in machines}))
