"""The records as operators see them: on the live page, in tables, and as JSON."""

from typing import Any

from quorate.machines.coordinator import leads_in
from quorate.machines.records import GroupPlan, Lead, Report, Stage
from quorate.machines.rounds import Overview
from quorate.replication import health


def describe(found: Overview) -> dict[str, Any]:
    """Machines, groups, the coordinator, and what it does or waits for."""
    plan, leads = found.plan, leads_in(found.reports)
    groups, doing = [], []
    for number, group in sorted(plan.groups.items()):
        lead = leads.get(number)
        replicas = [
            {
                "node_id": node,
                "machine": plan.machines[at].name,
                "machine_id": at,
                "state": _state(found, number, node, leads.get(number)),
                "condition": lead.unhealthy.get(node, "") if lead else "",
            }
            for node, at in sorted(group.replicas.items())
        ]
        states = [each["state"] for each in replicas if not each["condition"]]
        groups.append(
            {
                "group": number,
                "stage": group.stage.value,
                "wanted": plan.replicas,
                "up": len([each for each in states if each not in ("down", "joining")]),
                "has_majority": number in leads,
                "why_not_serving": lead.why_not_serving if lead else "",
                "is_changing": bool(group.leaving) or group.stage is not Stage.SERVING,
                "replicas": replicas,
            }
        )
        doing += _doing(found, number, group, leads.get(number))
    machines = []
    for at, machine in sorted(plan.machines.items(), key=lambda each: each[1].name):
        held = [number for number, group in plan.groups.items() if at in group.replicas.values()]
        state = ("draining" if held else "drained") if machine.name in plan.drained else "up"
        doing += _shortages(found.reports[at]) if at in found.reports else []
        machines.append(
            {
                "id": at,
                "name": machine.name,
                "zone": machine.zone,
                "address": machine.address(1),
                "is_up": at in found.reports,
                "state": state if at in found.reports else "gone",
                "groups": held,
            }
        )
    coordinator = plan.machines.get(found.coordinator)
    return {
        "coordinator": coordinator and coordinator.name,
        "doing": [*doing, *plan.waits],
        "groups_to_add": plan.to_add,
        "machines": machines,
        "groups": groups,
    }


def _shortages(report: Report) -> list[str]:
    name, lines = report.machine.name, []
    if report.is_disk_full:
        lines.append(f"the disk of {name} is full, so it gets no replica; free space there")
    if 0 < report.budget_bytes <= sum(each.size_bytes for each in report.replicas.values()):
        lines.append(f"{name} is short of memory; delete data, or add memory or machines")
    return lines


def _state(found: Overview, number: int, node: int, lead: Lead | None) -> str:
    group = found.plan.groups[number]
    report = found.reports.get(group.replicas[node])
    own = report.replicas.get(number) if report else None
    if own is None or own.node != node:
        return "down" if report is None or node in group.leaving else "joining"
    if lead is None:
        return "down" if own.failure else "up"
    if node in lead.voters and node not in lead.answering:
        return "down"
    if node in group.leaving:
        return "leaving" if node in lead.voters else "down"
    return "leads" if own.lead == lead else "up" if node in lead.voters else "joining"


def _doing(found: Overview, number: int, group: GroupPlan, lead: Lead | None) -> list[str]:
    def names(nodes: list[int]) -> str:
        return ", ".join(sorted({found.plan.machines[group.replicas[n]].name for n in nodes}))

    lines = [
        f"the node of group {number} on {report.machine.name}: {own.failure}; see its machine's log"
        for report in found.reports.values()
        if (own := report.replicas.get(number)) and own.failure and own.node in group.wanted
    ]
    if lead is None:
        return lines  # the plan's ``waits`` say why
    lines += [
        f"group {number} on {names([node])}: {health.describe(node, condition)}"
        for node, condition in lead.unhealthy.items()
        if node in group.replicas and node in lead.voters and node in lead.answering
    ]
    if group.stage in (Stage.ADDING, Stage.REMOVING):
        lines.append(f"{group.stage.value} group {number}")
    if group.leaving and (new := [node for node in group.wanted if node not in lead.voters]):
        lines.append(
            f"rebuilding group {number} on {names(new)}, in place of {names([*group.leaving])}"
        )
    if down := [node for node in group.wanted if _state(found, number, node, lead) == "down"]:
        lines.append(f"group {number} waits for {names(down)} until --rebuild-after has passed")
    return lines
