"""Scripts that measure a simulated fleet in virtual time, for tests and benchmarks."""

from bisect import bisect
from itertools import pairwise
from typing import Final, NamedTuple

from quorate.lab.simulation.faults.draft import SECOND
from quorate.lab.simulation.machines.fleet import Fleet
from quorate.lab.simulation.machines.trials import Writers
from support.fleet_hardware import Hardware, LimitedFleet

CORE: Final = Hardware(write_us=1_000, message_us=100)
CLIENTS: Final = 8
"""Of a group. With one, on a follower, leader and follower would wait for each other in turn."""

DEPTH: Final = 12


def lose_machine_and_coordinator(seed: int) -> tuple[int, float]:
    """Of 5 machines with 6 groups one dies, and then the coordinator during the rebuild.

    The second returns after five seconds, since a group on both has no majority without it.
    Returns the longest pause of writes after the first death in ms, and the seconds until all
    groups are whole.
    """
    fleet = Fleet(seed, "abcde", 6)
    writers = Writers(fleet, 50)
    fleet.world.run(2 * SECOND)
    victim = next(each for each in fleet.machines.values() if each is not fleet.coordinator)
    victim.crash()
    died_us = fleet.world.now_us
    assert fleet.run_until(lambda: any(each.leaving for each in fleet.plan.groups.values()), 10)
    pause_ms = _longest_pause_ms(writers, died_us, fleet.world.now_us)
    coordinator = fleet.coordinator
    assert coordinator is not None
    coordinator.crash()
    fleet.world.after(5 * SECOND, coordinator.boot)
    fleet.run_until(lambda: not fleet.flaws(), 60)
    seconds = (fleet.world.now_us - died_us) / SECOND
    writers.check()
    return pause_ms, seconds


def _longest_pause_ms(writers: Writers, since_us: int, now_us: int) -> int:
    """The longest time since ``since_us`` in which one group has acknowledged nothing."""
    pauses = []
    for times in writers.times_us.values():
        later = [since_us, *(each for each in times if each > since_us), now_us]
        pauses += [b - a for a, b in pairwise(later)]
    return max(pauses) // 1_000


def rebuild_seconds(targets: int, group_bytes: int, seed: int = 1) -> float:
    """A machine with replicas of 4 groups dies; from the new plan until they are on the targets.

    Each machine has 300 kB/s each way. The leaders are on different machines, and only the targets
    may take replicas: the others are in the zones of the replicas that stay.
    """
    zones = "a" + "bc" * 4 + "a" * targets
    fleet = LimitedFleet(
        seed, zones, 4, founders=9, rebuild_after_ms=10_000, hardware=Hardware(100_000)
    )
    writers = Writers(fleet, 0, 10_000)
    writers.count_max = group_bytes // 10_000 * 2  # of four writes, two leave a znode
    assert fleet.run_until(
        lambda: min(map(len, writers.times_us.values())) >= writers.count_max, 60
    )
    fleet.hardware = Hardware(300)
    fleet.machines["m1"].crash()
    fleet.world.run(5 * SECOND)  # while it seems alive, new machines would get a share of its load
    for machine in list(fleet.machines.values())[9:]:
        machine.boot()
    assert fleet.run_until(lambda: any(each.leaving for each in fleet.plan.groups.values()), 20)
    began_us = fleet.world.now_us
    assert fleet.run_until(lambda: not fleet.flaws(), 120), fleet.flaws()
    seconds = (fleet.world.now_us - began_us) / SECOND
    writers.check()
    return seconds


class Saturation(NamedTuple):
    """Writes per second in each half of a measurement, and the least busy leader's share of it."""

    halves: tuple[float, float]
    busy: float

    @property
    def rate(self) -> float:
        """Writes per second."""
        return sum(self.halves) / 2


def saturate(groups: int, seed: int = 1, seconds: float = 2.0) -> Saturation:
    """Each replica has a core (``CORE``), and each client ``DEPTH`` writes in flight.

    The time counts after the leaders have been spread, and the queues have filled.
    """
    fleet = LimitedFleet(seed, "abc", groups, hardware=CORE)

    def is_spread() -> bool:
        leaders = {fleet.leader(each): plan.leader for each, plan in fleet.plan.groups.items()}
        return all(host and host.node_id == node for host, node in leaders.items())

    assert fleet.run_until(is_spread, 20)
    writers = Writers(fleet, 0, clients=CLIENTS, depth=DEPTH)
    fleet.world.run(SECOND // 2)
    fleet.busy_us.clear()
    began_us, half_us = fleet.world.now_us, int(seconds * SECOND / 2)
    fleet.world.run(2 * half_us)
    first, second = (
        sum(_rate(times, at_us, at_us + half_us) for times in writers.times_us.values())
        for at_us in (began_us, began_us + half_us)
    )
    leaders = filter(None, map(fleet.leader, fleet.plan.groups))
    busy = min(fleet.busy_us[each] for each in leaders) / 2 / half_us
    return Saturation((first, second), min(busy, 1.0))  # work is booked when it begins


def _rate(times_us: list[int], from_us: int, to_us: int) -> float:
    """Replies come in bursts, so this counts from the last one before each end of the time."""
    begin, end = bisect(times_us, from_us), bisect(times_us, to_us)
    return (end - begin) * SECOND / (times_us[end - 1] - times_us[begin - 1])


def writes_around_kill(*, is_soft: bool, seed: int = 1) -> list[int]:
    """Writes in each 50 ms; after half a second a machine that leads groups is killed.

    Before a soft kill its leaders transfer, as on SIGTERM.
    """
    fleet = Fleet(seed, "abc", 3, rebuild_after_ms=60_000)
    fleet.world.run(6 * SECOND)  # until the leaders are spread
    writers = Writers(fleet, 5)
    fleet.world.run(SECOND // 2)
    began_us, leader = fleet.world.now_us, fleet.leader(2)
    assert leader is not None
    victim = fleet.placed[leader][0]
    fleet.world.run(SECOND // 2)
    for key in list(victim.hosts) if is_soft else ():
        if victim.lead(key):
            victim.ask(key, {"ask": "transfer"})
    fleet.world.after(50_000 if is_soft else 0, victim.crash)
    fleet.world.run(SECOND)
    steps = [(at - began_us) // 50_000 for times in writers.times_us.values() for at in times]
    return [steps.count(step) for step in range(30)]
