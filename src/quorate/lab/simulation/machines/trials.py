"""Runs of a fleet: writers, and faults from a seed."""

from collections.abc import Awaitable, Callable
from contextlib import closing, suppress
from functools import partial
from itertools import count, product

from quorate.client.core import requests
from quorate.errors import DidNotHappen, OutcomeUnknown, UsageError
from quorate.lab.simulation.faults.draft import MS, SECOND
from quorate.lab.simulation.machines.fleet import Fleet
from quorate.lab.simulation.model.client_process import ClientProcess, sleep
from quorate.machines.records import Verb, Wish
from quorate.machines.rounds import submit
from quorate.protocol.shards import ROOT_GROUP, ShardMap


async def _succeeds(call: Awaitable[object]) -> bool:
    with suppress(DidNotHappen, OutcomeUnknown, UsageError):
        await call
        return True
    return False


async def _insist(attempt: Callable[[], Awaitable[object]]) -> None:
    """Repeat a call until it succeeds, at most 20 times."""
    for _ in range(20):
        if await _succeeds(attempt()):
            return
        await sleep(500 * MS)


async def _spread(process: ClientProcess) -> None:
    await process.client.spread("/t", even=True, timeout_ms=20_000)


async def _shards(process: ClientProcess) -> ShardMap:
    """The client's map, once it has one. ``Client.group_of`` would add a request to each write."""
    while process.router is None:
        await sleep(20 * MS)
    return process.router.shards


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
        self.is_stopped = False
        self.is_pinned = True
        self._exists: dict[str, bool] = {}
        self._numbers, self.count_max = count(), 1 << 62
        fleet.run_until(lambda: fleet.coordinator and not fleet.flaws(), 60)
        first = fleet.connect("first")
        assert fleet.run_until(first.spawn(self._set_up, first).done, 20), fleet.flaws()
        for group, number in product(self.times_us, range(clients)):
            process = fleet.connect(f"writer {group}.{number}")
            for _ in range(depth):
                process.spawn(self._write, process, group)

    async def _set_up(self, process: ClientProcess) -> None:
        await (_spread(process) if len(self.times_us) > 1 else process.client.ensure("/t"))

    async def _write(self, process: ClientProcess, group: int) -> None:
        while not self.is_stopped and len(self.times_us[group]) < self.count_max:
            path = f"/t/{(number := next(self._numbers))}"
            if self.is_pinned and (await _shards(process)).owner_of(path.encode()) != group:
                continue
            data = self._fleet.world.bytes(self._size_bytes)  # so that snapshots do not shrink
            if is_done := await _succeeds(process.client.create(path, data)):
                self.times_us[group].append(self._fleet.world.now_us)
                if number % 3:
                    self._exists[path] = True
                elif await _succeeds(process.client.delete(path)):
                    self.times_us[group].append(self._fleet.world.now_us)
                    self._exists[path] = False
            if self._pause_ms or not is_done:
                await sleep((self._pause_ms or 10) * MS)

    def check(self, seconds: int = 60) -> None:
        """Stop, wait until all groups are whole, and look at their leaders."""
        fleet, self.is_stopped = self._fleet, True
        fleet.world.run(SECOND)
        _await_whole(fleet, seconds)
        wrong: dict[bool, list[str]] = {True: [], False: []}
        shards = fleet.tree(ROOT_GROUP).state.group.shards
        for path, exists in self._exists.items():
            znodes = fleet.tree(shards.owner_of(path.encode())).znodes
            if (znodes.get(path.encode()) is not None) != exists:
                wrong[exists].append(path)
        fleet.checker.rebuilds_keep_all_writes(wrong[True], wrong[False])


def ask(fleet: Fleet, *wishes: Wish, pause_ms: int = 0) -> None:
    """An operator asks until the plan has each request, and gives an added group its share."""
    process = fleet.connect(f"operator {wishes}", is_machine=True)

    async def request(wish: Wish) -> None:  # as the CLI does; `Client` has no such method
        await process.engine.call(requests.ProcedureRequest("groups", partial(submit, wish=wish)))

    async def program() -> None:
        await _shards(process)
        for wish in wishes:
            last_group = fleet.plan.last_group
            await _insist(partial(request, wish))
            if wish.verb is Verb.ADD:
                for _ in range(60):
                    if (await _shards(process)).last_group <= last_group:
                        await sleep(250 * MS)
                        await _succeeds(process.client.sync())
                await _insist(partial(_spread, process))
            await sleep(pause_ms * MS)
        fleet.counts["operators"] -= 1

    fleet.counts["operators"] += 1
    process.spawn(program)


def run_seed(seed: int) -> Fleet:
    """Faults of machines, among drains and added and removed groups; then all is checked.

    Raises:
        Violation: a property does not hold.
    """
    dead = f"m{1 + seed // 7 % 3}" if seed % 7 == 6 else ""
    patience_ms = (1_000, 4_000)[seed % 2]  # less and more than the timeout of a machine's session
    fleet = Fleet(seed, "abcab", 2, founders=3 + seed % 3, dead=dead, rebuild_after_ms=patience_ms)
    with closing(fleet.world):
        if dead:
            delay_us = fleet.world.rng("founder").draw(40 * SECOND)
            fleet.world.after(delay_us, fleet.machines[dead].boot)
        writers = Writers(fleet, 100)
        writers.is_pinned = False
        for machine in fleet.machines.values():
            machine.boot()
        if seed % 5 in (1, 3):
            _run_shortage(fleet)
        _run_faults(fleet, may_lose=not dead)  # a second loss for good could take a majority
        writers.check()
    return fleet


def _run_shortage(fleet: Fleet) -> None:
    """One machine fails, another is useless, and the root may be full: three must do."""
    rng, machines = fleet.world.rng("shortage"), list(fleet.machines.values())
    _await_whole(fleet, 60)
    holders = fleet.holders(rng.pick(list(fleet.plan.groups)))
    victim, spare = rng.pick(holders), rng.pick([it for it in machines if it not in holders])
    if rng.chance(0.5):
        fleet.caps[ROOT_GROUP] = 1
    if rng.chance(0.5):
        spare.fill_disk()
        _await_whole(fleet, 60)  # it may share another group with the victim
    else:
        spare.is_barren = True
    faults: list[Callable[[], None]] = [
        victim.crash,
        victim.fill_disk,
        partial(victim.hang, 100 * SECOND),
    ]
    rng.pick(faults)()
    _await_whole(fleet, 90)
    fleet.caps.clear()
    for machine in (victim, spare):
        machine.crash()
        machine.fill_disk(is_full=False)
        machine.is_barren = False
        machine.boot()


def _await_whole(fleet: Fleet, seconds: int) -> None:
    fleet.run_until(lambda: not fleet.flaws(), seconds)
    fleet.checker.groups_become_whole(fleet.flaws())


def _run_faults(fleet: Fleet, *, may_lose: bool) -> None:
    world, rng, machines = fleet.world, fleet.world.rng("faults"), list(fleet.machines.values())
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
        kind, span_us = rng.draw(9), rng.between(SECOND // 5, 7 * SECOND)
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
        elif kind == 7:
            machine.hang(span_us)
        elif kind == 8:
            machine.fill_disk()
            world.after(span_us, partial(machine.fill_disk, is_full=False))
        else:
            machine.crash()
            world.after(span_us, machine.boot)
        world.run(rng.between(SECOND // 10, 5 * SECOND))
    world.run(7 * SECOND)
    fleet.run_until(lambda: not fleet.counts["operators"], 60)
