"""Which machine gets a replica: a greedy choice, the same for the same plan.

Invariant: no two wanted replicas of a group are on one machine, or at one address.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from hashlib import sha256

from quorate.errors import SettingsError
from quorate.machines.records import GroupPlan, Machine, Plan


def first_plan(founders: Sequence[Machine], groups: Sequence[int], replicas: int) -> Plan:
    """The plan that every founder computes for itself, for the groups with these numbers.

    Raises:
        SettingsError: the founders are too few.
    """
    machines = {each.id: each for each in sorted(founders, key=lambda each: each.name)}
    origin = sha256(" ".join(machines).encode()).hexdigest()[:16]
    plan = Plan(origin, replicas, machines, {}, sorted(groups), max(groups))
    if not all(place_group(plan, number, machines) for number in plan.first_groups):
        raise SettingsError(
            f"{replicas} replicas of a group need {replicas} machines at different addresses: "
            "name more in --cluster, or lower --replicas"
        )
    return plan


def place_group(plan: Plan, number: int, usable: Collection[str]) -> bool:
    """Add a group that is to be founded; False if the machines are too few."""
    chosen: list[str] = []
    while len(chosen) < plan.replicas:
        if (best := choose(plan, chosen, usable)) is None:
            return False
        chosen.append(best)
    wanted = dict(enumerate(chosen, 1))
    founders = {node: plan.machines[at].peer_address(number) for node, at in wanted.items()}
    plan.groups[number] = GroupPlan(wanted, founders, len(wanted))
    return True


def loads(plan: Plan) -> Counter[str]:
    """How many replicas each machine is to hold."""
    return Counter(at for group in plan.groups.values() for at in group.wanted.values())


def choose(
    plan: Plan,
    beside: Iterable[str],
    usable: Iterable[str],
    busy: Counter[str] | None = None,
    doubts: Mapping[str, int] | None = None,
) -> str | None:
    """The best machine for a replica whose group also runs on the machines ``beside``.

    The fewest ``doubts`` that it would work there come first, then the least used zone, then the
    fewest rebuilds (``busy``), then the fewest replicas.
    """
    others, load, busy = [plan.machines[at] for at in beside], loads(plan), busy or Counter()
    zones, taken = Counter(each.zone for each in others), [each.address(1) for each in others]
    free = [plan.machines[at] for at in usable if plan.machines[at].address(1) not in taken]
    if doubts and free:
        fewest = min(doubts[each.id] for each in free)
        free = [each for each in free if doubts[each.id] == fewest]
    ranked = [(zones[each.zone], busy[each.id], load[each.id], each.name, each.id) for each in free]
    return min(ranked)[-1] if ranked else None


def better_place(plan: Plan, group: GroupPlan, usable: Collection[str]) -> tuple[int, str] | None:
    """A node and a machine for it that make the zones, or else the machines, more even."""
    load, moves = loads(plan), []
    for node, at in group.wanted.items():
        beside = [each for each in group.wanted.values() if each != at]
        if (best := choose(plan, beside, usable)) is not None:
            zones = Counter(plan.machines[each].zone for each in beside)
            zone_gain = zones[plan.machines[at].zone] - zones[plan.machines[best].zone]
            moves.append(((zone_gain, load[at] - load[best] - 1), node, best))
    gain, node, best = max(moves, default=((0, 0), 0, ""))
    return (node, best) if gain > (0, 0) else None


def spread_leaders(plan: Plan, able: dict[int, list[int]]) -> None:
    """Give each of these groups one of its able nodes as leader, changing as few as it takes."""
    for number, nodes in able.items():
        if plan.groups[number].leader not in nodes:
            plan.groups[number].leader = 0
    led = Counter(group.wanted.get(group.leader) for group in plan.groups.values())
    for number, nodes in able.items():
        group = plan.groups[number]
        led[group.wanted.get(group.leader)] -= 1
        ranked = [(led[group.wanted[node]], node != group.leader, node) for node in nodes]
        group.leader = min(ranked)[-1] if ranked else 0
        led[group.wanted.get(group.leader)] += 1
