"""Runs of a fleet: writers, and faults from a seed."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from itertools import count, pairwise, product
from typing import Any

from quorate.client.core import requests
from quorate.client.core.routing import messages
from quorate.client.core.routing.procedure import Pause, Procedure, Role, Send
from quorate.client.core.routing.reshard import reshard
from quorate.client.core.routing.router import Router
from quorate.client.values import OPEN_ACL
from quorate.errors import QuorateError
from quorate.lab.simulation.faults.draft import SECOND
from quorate.lab.simulation.machines.fleet import Fleet
from quorate.machines.records import Verb, Wish
from quorate.machines.rounds import submit
from quorate.protocol.groups import SPREAD
from quorate.protocol.shards import ROOT_GROUP


def _write(router: Router, request: requests.Request[Any]) -> Procedure[bool]:
    (answer,) = yield [Send(router.shards.owner_of(request.path.encode()), Role.MAIN, request)]
    return not isinstance(answer, QuorateError)


def _create(path: str, data: bytes = b"") -> requests.Request[Any]:
    part = requests.create_part(path.encode(), data, OPEN_ACL)
    return requests.create(part, path.encode(), path)


def _spread(router: Router) -> Procedure[None]:
    request = messages.reshard(b"/t", "/t", SPREAD)
    request.deadline_ms = router.now_ms + 20_000
    yield from reshard(router, request, even=True)


class Writers:
    """Clients for each group, which create children of a spread path and delete every third.

    Attributes:
        times_us: of the acknowledged writes, by group.
        is_pinned: each client writes only what its group owns; clear it before a group is removed.
    """

    def __init__(
        self, fleet: Fleet, pause_ms: int, size_bytes: int = 0, clients: int = 1, depth: int = 1
    ) -> None:
        self._fleet, self._pause_ms, self._size_bytes = fleet, pause_ms, size_bytes
        self.times_us: dict[int, list[int]] = {group: [] for group in fleet.plan.groups}
        self.is_stopped = self._is_spread = False
        self.is_pinned = True
        self._exists: dict[str, bool] = {}
        self._numbers, self.count_max = count(), 1 << 62
        fleet.run_until(lambda: fleet.coordinator and not fleet.flaws(), 60)
        fleet.client("first", self._spread)
        assert fleet.run_until(lambda: self._is_spread, 20), fleet.flaws()
        for group, number in product(self.times_us, range(clients)):
            fleet.client(f"writer {group}.{number}", partial(self._begin, group, depth))

    def _spread(self, router: Router) -> Procedure[None]:
        yield from _write(router, _create("/t"))
        if len(self.times_us) > 1:
            yield from _spread(router)
        self._is_spread = True

    def _begin(self, group: int, depth: int, router: Router) -> Procedure[None]:
        for _ in range(depth - 1):
            router.spawn(self._run(group, router))
        yield from self._run(group, router)

    def _run(self, group: int, router: Router) -> Procedure[None]:
        while not self.is_stopped and len(self.times_us[group]) < self.count_max:
            path = f"/t/{(number := next(self._numbers))}"
            if self.is_pinned and router.shards.owner_of(path.encode()) != group:
                continue
            data = self._fleet.world.bytes(self._size_bytes)  # so that snapshots do not shrink
            if is_done := (yield from _write(router, _create(path, data))):
                self.times_us[group].append(self._fleet.world.now_us)
                if number % 3:
                    self._exists[path] = True
                elif (yield from _write(router, requests.delete(path.encode(), path, None))):
                    self.times_us[group].append(self._fleet.world.now_us)
                    self._exists[path] = False
            if self._pause_ms or not is_done:
                yield Pause(self._pause_ms or 10)

    def longest_pause_ms(self, since_us: int) -> int:
        """The longest time from then on in which one group has acknowledged nothing."""
        pauses, now_us = [], self._fleet.world.now_us
        for times in self.times_us.values():
            later = [since_us, *(each for each in times if each > since_us), now_us]
            pauses += [b - a for a, b in pairwise(later)]
        return max(pauses) // 1_000

    def check(self, seconds: int = 60) -> None:
        """Stop, wait until all groups are whole, and look at their leaders."""
        fleet, self.is_stopped = self._fleet, True
        fleet.world.run(SECOND)
        fleet.run_until(lambda: not fleet.flaws(), seconds)
        fleet.checker.groups_become_whole(fleet.flaws())
        wrong: dict[bool, list[str]] = {True: [], False: []}
        shards = fleet.tree(ROOT_GROUP).state.group.shards
        for path, exists in self._exists.items():
            znodes = fleet.tree(shards.owner_of(path.encode())).znodes
            if (znodes.get(path.encode()) is not None) != exists:
                wrong[exists].append(path)
        fleet.checker.rebuilds_keep_all_writes(wrong[True], wrong[False])


def _insist(attempt: Callable[[], Procedure[None]]) -> Procedure[None]:
    for _ in range(20):
        try:
            return (yield from attempt())
        except QuorateError:
            yield Pause(500)
    return None


def ask(fleet: Fleet, *wishes: Wish, pause_ms: int = 0) -> None:
    """An operator asks until the plan has each request, and gives an added group its share."""

    def program(router: Router) -> Procedure[None]:
        for wish in wishes:
            last_group = fleet.plan.last_group
            yield from _insist(partial(submit, router, wish))
            if wish.verb is Verb.ADD:
                for _ in range(60):
                    if router.shards.last_group <= last_group:
                        yield Pause(250)
                        yield from _write(router, requests.sync(b"/", "/"))
                yield from _insist(partial(_spread, router))
            yield Pause(pause_ms)
        fleet.counts["operators"] -= 1

    fleet.counts["operators"] += 1
    fleet.client(f"operator {wishes}", program, is_machine=True)


def run_seed(seed: int) -> Fleet:
    """Faults of machines, among drains and added and removed groups; then all is checked.

    Raises:
        Violation: a property does not hold.
    """
    # A second loss for good could take a majority.
    may_lose, dead = (False, f"m{1 + seed // 7 % 3}") if seed % 7 == 6 else (True, "")
    patience_ms = (1_000, 4_000)[seed % 2]  # less and more than the timeout of a machine's session
    fleet = Fleet(seed, "abcab", 2, founders=3 + seed % 3, dead=dead, rebuild_after_ms=patience_ms)
    world, rng, machines = fleet.world, fleet.world.rng("faults"), list(fleet.machines.values())
    if dead:
        world.after(rng.draw(40 * SECOND), fleet.machines[dead].boot)
    writers = Writers(fleet, 100)
    writers.is_pinned = False
    for machine in machines:
        machine.boot()
    drain = Wish(Verb.DRAIN, rng.pick(machines).machine.name)
    errands = [
        rng.pick([(drain,), (drain, Wish(Verb.UNDRAIN, drain.machine))]),
        (Wish(Verb.ADD),),
        (Wish(Verb.REMOVE, group=2),),
    ]
    for _ in range(4):
        if errands and rng.chance(0.5):
            ask(fleet, *errands.pop(rng.draw(len(errands))), pause_ms=rng.draw(1_500))
            world.run(rng.draw(SECOND))
        machine = (rng.chance(0.4) and fleet.coordinator) or rng.pick(machines)
        kind, span_us = rng.draw(7), rng.between(SECOND // 5, 7 * SECOND)
        if kind == 0 and may_lose:
            may_lose = False
            machine.wipe()
            world.after(span_us, machine.boot)
        elif kind == 1:
            for each in machines:
                each.crash()
                world.after(rng.draw(span_us), each.boot)
        elif kind == 2 and may_lose:
            may_lose = False
            machine.crash()
            ask(fleet, Wish(Verb.FORGET, machine.machine.name))
            if rng.chance(0.5):  # the operator was wrong
                world.after(4 * SECOND + span_us, machine.boot)
        elif kind in (3, 4):
            fleet.isolate(machine, span_us)
        else:
            machine.crash()
            world.after(span_us, machine.boot)
        world.run(rng.between(SECOND // 10, 5 * SECOND))
    world.run(7 * SECOND)
    fleet.run_until(lambda: not fleet.counts["operators"], 60)
    writers.check()
    return fleet
