"""What sleeping actors cost, and waking them; parts of ``python bench actors``.

Memory is the growth of the resident set. A node's includes its log in memory. The worker that is
measured is a new one, which has never activated an actor.
"""

import argparse
import asyncio
import time
from collections.abc import Awaitable, Callable
from itertools import count

import machine
from actors_class import Tally
from actors_stage import Stage, staged
from command_line import Progress
from results import Results

import quorate
from support.harness import PATIENCE

CALLERS = 256
ROUNDS_MAX = 3
"""These rounds are long, and differ little."""


def call_each(stage: Stage, keys: list[str], call: Callable[[Tally], Awaitable]) -> list:
    """The results, in any order."""

    async def run() -> list:
        async def caller() -> list:
            return [await call(client.actor(key, Tally)) for key in todo]

        todo = iter(keys)
        async with quorate.connect(stage.server) as client:
            found = await asyncio.gather(*(caller() for _ in range(CALLERS)))
        return [each for some in found for each in some]

    return asyncio.run(run())


def replace_worker(stage: Stage) -> list[int]:
    """Leave one worker, without activations; return its pid."""
    stage.workers.kill(stage.workers.running[0])
    stage.settle(1)
    stage.wait_calm()
    return [stage.workers.running[0].process.pid]


def measure_sleeping(args: argparse.Namespace, results: Results, progress: Progress) -> None:
    def add(kind: str, what: str, value: float) -> None:
        results.add(kind=kind, title=f"{args.actors:,} sleeping actors: {what}", value=value)

    def kb_each(mib: float) -> float:
        return mib * 2**20 / 1000 / args.actors

    with staged(args, 1) as stage:
        progress.step(f"{args.actors:,} actors set a reminder")
        stage.wait_calm()
        nodes, date = stage.system.pids, time.time() + 86_400
        node_mib = machine.resident_mib(nodes)
        worker_mib = machine.resident_mib([stage.workers.running[0].process.pid])
        keys = [f"sleeper-{number}" for number in range(args.actors)]
        call_each(stage, keys, lambda actor: actor.wake_at(date))
        stage.wait_calm()
        grown_mib = machine.resident_mib(nodes) - node_mib
        add("node", "kB each in a node", kb_each(grown_mib / len(nodes)))
        for _ in range(min(args.rotations, ROUNDS_MAX)):
            progress.step("they sleep")
            pid = replace_worker(stage)
            add("worker", "kB each in the worker", kb_each(machine.resident_mib(pid) - worker_mib))
            before, seconds = [machine.cpu_seconds(each) for each in (pid, nodes)], 5 * args.seconds
            time.sleep(seconds)
            used = [machine.cpu_seconds(each) for each in (pid, nodes)]
            add("idle", "the worker, % of a core", 100 * (used[0] - before[0]) / seconds)
            add("", "the three nodes, % of a core", 100 * (used[1] - before[1]) / seconds)
            stage.settle(2)
            stage.wait_calm()
            pid = [stage.workers.running[1].process.pid]
            cpu = machine.cpu_seconds(pid)
            assert replace_worker(stage) == pid
            add("takeover", "taking over half, s of CPU", machine.cpu_seconds(pid) - cpu)


def measure_reminders(args: argparse.Namespace, results: Results, progress: Progress) -> None:
    amount, batches = max(args.actors // 10, 1), count()
    title, lead, wrong = f"{amount:,} reminders due together", 3 + amount / 2_000, 0
    with staged(args, 1) as stage:
        for _ in range(min(args.rotations, ROUNDS_MAX)):
            progress.step(title)
            while True:
                batch, date = next(batches), time.time() + lead
                keys = [f"{batch}-{number}" for number in range(amount)]
                call_each(stage, keys, lambda actor, date=date: actor.wake_at(date))
                pid = replace_worker(stage)
                if time.time() < date - 0.1:
                    break
                lead *= 2  # they were due before all slept
                assert lead < 2 * PATIENCE, "the machine is too slow for this"
            probe = stage.client.actor("probe", Tally)
            probe.runs("wake")
            time.sleep(max(date - 0.05 - time.time(), 0))
            cpu, runs = machine.cpu_seconds(pid), probe.runs("wake")
            while probe.runs("wake") < runs + amount and time.time() < date + PATIENCE:
                time.sleep(0.1)
            seconds = time.time() - date
            stage.wait_calm()
            each_ms = 1000 * (machine.cpu_seconds(pid) - cpu) / amount
            results.add(kind="reminder", title=f"{title}: ms of worker CPU each", value=each_ms)
            results.add(kind="", title=f"{title}: until the last has run, s", value=seconds)
            saved = sum(each != 1 for each in call_each(stage, keys, lambda actor: actor.get()))
            wrong += max(saved, abs(probe.runs("wake") - runs - amount))
    results.add(kind="errors", title=f"{title}: did not run exactly once", value=wrong)
