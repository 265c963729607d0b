"""Calls per second, and transfers that run again; parts of ``python bench actors``."""

import argparse
import asyncio
import random
import statistics
import time
from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple

from actors_class import Tally
from actors_stage import Stage, staged
from command_line import Progress, turns
from results import Results

import quorate

CALLERS = 64
STATES_KB = (10, 100, 500)
TELLERS = 32
ACCOUNTS = (8, 1_000)


class Work(NamedTuple):
    """``call`` gets the number of a caller; ``finish`` waits for what the calls have left to do."""

    title: str
    call: Callable[[int], Awaitable[object]]
    callers: tuple[int, ...] = (1, CALLERS)
    finish: Callable[[int], Awaitable[object]] | None = None


async def timed(work: Work, callers: int, seconds: float) -> tuple[float, list[float]]:
    """Calls per second, and the latency of each."""
    taken: list[float] = []

    async def caller(number: int) -> None:
        before = time.perf_counter()
        while True:
            await work.call(number)
            taken.append((now := time.perf_counter()) - before)
            if (before := now) > began + seconds:
                break
        if work.finish:
            await work.finish(number)

    began = time.perf_counter()
    await asyncio.gather(*map(caller, range(callers)))
    return len(taken) / (time.perf_counter() - began), taken


async def works_of(client: quorate.Client, hold: Any) -> dict[str, Work]:
    """Unless the title says otherwise, each caller has its own znode or actors."""
    own, senders, receivers = (
        [client.actor(f"{name}-{number}", Tally) for number in range(CALLERS)]
        for name in ("own", "sender", "receiver")
    )
    paths = [f"/set-{number}" for number in range(CALLERS)]
    await asyncio.gather(*map(client.create, paths))

    async def guarded(number: int) -> None:
        async with client.transaction(under=hold) as change:
            change.set(paths[number], bytes(100))

    async def delivered(number: int) -> None:
        sent = await senders[number].get()
        while await receivers[number].get() < sent:
            await asyncio.sleep(0.005)

    works = {
        "set": Work("`client.set`", lambda n: client.set(paths[n], bytes(100))),
        "guarded": Work("a `set` under a hold", guarded),
        "query": Work("query", lambda n: own[n].get()),
        "command": Work("command", lambda n: own[n].add()),
        "one": Work("command on one actor", lambda _: own[0].add(), (CALLERS,)),
        "await": Work("the same with an `await`", lambda _: own[0].add_after_await(), (CALLERS,)),
        "joined": Work("command with a joined one", lambda n: own[n].transfer(f"callee-{n}")),
        "message": Work(
            "command with a message", lambda n: senders[n].post(f"receiver-{n}"), finish=delivered
        ),
    }
    for size in STATES_KB:
        large = client.actor(f"large-{size}", Tally)
        await large.pad(random.randbytes(1_000 * size))
        title = f"command with a state of {size} kB"
        works[f"{size} kB"] = Work(title, lambda _, large=large: large.add(), (1,))
    return works


async def rates(
    stage: Stage, args: argparse.Namespace, results: Results, progress: Progress
) -> None:
    async with quorate.connect(stage.server) as client, client.lock("/lock") as hold:
        every = await works_of(client, hold)
        for callers in (1, CALLERS):
            works = {name: work for name, work in every.items() if callers in work.callers}
            for work in works.values():
                await timed(work, callers, args.seconds / 5)
            found = {}
            for rotation, name in turns(list(works), args.rotations):
                stage.wait_calm()
                found[name] = await timed(works[name], callers, 0.7 * args.seconds)
                if len(found) == len(works):
                    progress.step(f"rates of {callers}, round {rotation}")
                    note(results, works, callers, found)
                    found = {}


def note(results: Results, works: dict[str, Work], callers: int, found: dict[str, Any]) -> None:
    """The figures of one round."""
    who, (base, base_taken) = "1 caller" if callers == 1 else f"{callers} callers", found["set"]
    for name, work in works.items():
        if name == "set":
            results.add(kind="", title=f"{who}: {work.title}, per second", value=base)
        else:
            title = f"{who}: {work.title}, rate / that of `set`"
            results.add(kind=f"{name} {callers}", title=title, value=found[name][0] / base)
    if callers == 1:
        ratio = statistics.median(found["command"][1]) / statistics.median(base_taken)
        results.add(kind="", title=f"{who}: command, latency / that of `set`", value=ratio)


def measure_rates(args: argparse.Namespace, results: Results, progress: Progress) -> None:
    with staged(args, args.workers) as stage:
        asyncio.run(rates(stage, args, results, progress))


async def transfers(client: quorate.Client, count: int, seconds: float) -> tuple[float, float]:
    """Transfers per second among so many accounts, and the runs beyond one for each, in %."""
    keys = [f"{number} of {count}" for number in range(count)]
    accounts = [client.actor(key, Tally) for key in keys]

    def transfer(_: int) -> Awaitable[None]:
        source, target = random.sample(range(count), 2)
        return accounts[source].transfer(keys[target])

    before = sum(await asyncio.gather(*(each.runs() for each in accounts)))
    rate, taken = await timed(Work("", transfer), TELLERS, seconds)
    runs = sum(await asyncio.gather(*(each.runs() for each in accounts))) - before
    assert sum(await asyncio.gather(*(each.get() for each in accounts))) == 0, "money is lost"
    return rate, 100 * (runs / len(taken) - 1)


def measure_conflicts(args: argparse.Namespace, results: Results, progress: Progress) -> None:
    async def run() -> None:
        few, many = ACCOUNTS
        title, found = f"{TELLERS} callers transfer among {few} accounts", {}
        async with quorate.connect(stage.server) as client:
            for _, count in turns(ACCOUNTS, args.rotations):
                progress.step(f"transfers among {count:,} accounts")
                found[count] = await transfers(client, count, 1.5 * args.seconds)
                if len(found) == len(ACCOUNTS):
                    (rate, again), ratio = found.pop(few), f"rate / that among {many:,}"
                    results.add(kind="again", title=f"{title}: run again, %", value=again)
                    results.add(kind="", title=f"{title}: {ratio}", value=rate / found.pop(many)[0])

    with staged(args, args.workers) as stage:
        asyncio.run(run())
