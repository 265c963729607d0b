"""Experiments on state machine replication: equal commands in equal order give equal states."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any
from zlib import crc32

from quorate.consensus.entry import Recovered
from quorate.lab.lessons.experiment import Experiment, Progress, Result, confirm
from quorate.lab.lessons.figures import Cell, Table
from quorate.lab.simulation.faults.actions import Action
from quorate.lab.simulation.model.host import Host, MakeEngine
from quorate.lab.simulation.properties import Violation
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.scenario import Scenario, Step
from quorate.lab.simulation.workloads.cells import Cells, CellsWorkload
from quorate.objects import Refused, command
from quorate.objects.active import running
from quorate.objects.classes import register
from quorate.objects.instance import Instance
from quorate.objects.wire import NO_CALL, RESULT, pack_call
from quorate.replication.replica import Replica
from quorate.replication.state_machine import ApplyContext
from quorate.storage.store import Store

_HOUR_MS = 3_600_000
_SNAPSHOT_AT = 3


class _StampedCells(Cells):
    """Also keeps the hour of the last write, by this clock or else by the entry's date."""

    def __init__(self, clock_ms: Callable[[], int] | None) -> None:
        super().__init__()
        self._clock_ms = clock_ms
        self.hour = 0

    def apply(self, payload: bytes, context: ApplyContext) -> Any:
        self.hour = (self._clock_ms() if self._clock_ms else context.date_ms) // _HOUR_MS % 24
        return super().apply(payload, context)

    def digest(self) -> int:
        return super().digest() ^ self.hour


class _StampedWorkload(CellsWorkload):
    def __init__(self, *, reads_clock: bool) -> None:
        super().__init__()
        self._reads_clock = reads_clock
        self.state_machines: list[_StampedCells] = []

    def build(
        self, host: Host, store: Store, recovered: Recovered, make_engine: MakeEngine
    ) -> Replica:
        self.state_machines.append(_StampedCells(host.clock.wall_ms if self._reads_clock else None))
        return super().build(host, store, recovered, make_engine)

    def state_machine(self) -> Cells:
        return self.state_machines[-1]


def _run_stamped(*, reads_clock: bool) -> list[Cell]:
    """The hour that each node stores while node 3's clock is wrong, and how the run ends."""
    workload = _StampedWorkload(reads_clock=reads_clock)
    scenario = Scenario(
        1,
        "cells",
        duration_us=2_000_000,
        actions=(Action(900_000, "jump-clock", (3, _HOUR_MS * 1_000)),),
        steps=tuple(Step(1_000_000, 1, ("write", "a", str(n))) for n in range(20)),
    )
    end = Cell("equal", "good")
    try:
        Run(scenario, workload=workload).run()
    except Violation as violation:
        if violation.property.name != "replicas agree with themselves":
            raise
        end = Cell(f"differ: node {violation.nodes[0]} stops", "bad")
    hours = [state_machine.hour for state_machine in workload.state_machines]
    return [*(Cell(f"{h}:00", "good" if h == hours[0] else "bad") for h in hours), end]


def _determinism(_: Progress) -> Result:
    runs = [
        [Cell("the node's clock"), *_run_stamped(reads_clock=True)],
        [Cell("the log entry"), *_run_stamped(reads_clock=False)],
    ]
    return Result(
        "Replicas stay equal only if a command depends on nothing but the state and the log. "
        "Here a command stores the time, and the clock of node 3 is an hour ahead.",
        [
            Table(
                "The nodes compare digests",
                ("hour taken from", "node 1", "node 2", "node 3", "digests"),
                runs,
            ),
        ],
        confirm(
            [row[-1].text for row in runs] == ["differ: node 3 stops", "equal"],
            "The digests catch the command that reads a clock. The time in the log entry is the "
            "same on every node, so a command may use that.",
        ),
    )


@dataclass
class Account:
    """An object with a refusal, and with a bug that strikes after a change."""

    balance: int = 0

    @command
    def add(self, amount: int) -> int:
        if self.balance + amount < 0:
            raise Refused("overdrawn")
        self.balance += amount
        return self.balance

    @command
    def split(self, ways: int) -> int:
        self.balance -= 1  # a fee
        self.balance //= ways
        return self.balance


def _apply(instance: Instance, call: bytes) -> Cell:
    answer = instance.command(call)
    state = f"{instance.live_object().balance:3} #{crc32(instance.record()) % 0x10000:04x}"
    if answer[:1] == RESULT:
        return Cell(f"{state} ok", "good")
    return Cell(f"{state} {type(instance.error).__name__}", "warning")


def _replay(_: Progress) -> Result:
    kind, path = register(Account), b"/account"
    active = running(kind)
    log = (("add", 100), ("add", -500), ("add", -39), ("split", 0), ("add", -70), ("split", 2))
    whole, restored = Instance.new(active, path, NO_CALL), None
    rows = []
    for index, (name, argument) in enumerate(log, 1):
        call = pack_call(kind.interface.methods[name].encode((argument,), {}), index, index, index)
        tail = Cell("in the snapshot") if restored is None else _apply(restored, call)
        rows.append([Cell(f"{index}: {name}({argument})"), _apply(whole, call), tail])
        if index == _SNAPSHOT_AT:
            restored = Instance.load(whole.record(), path, {active.name: active})
    headings = ("entry", "from the whole log", "from a snapshot and the rest")
    return Result(
        "Two replicas of an account apply one log, the second from a snapshot. Some commands "
        "raise an exception: split(0) does so after it has taken a fee of 1.",
        [Table("Balance, checksum and result after each entry", headings, rows)],
        confirm(
            all(one == other for _, one, other in rows[_SNAPSHOT_AT:])
            and [row[1].tone for row in rows].count("warning") == 3
            and whole.live_object().balance == (100 - 39 - 1) // 2,
            "An exception is a result like any other: both replicas raise it, undo the command "
            "and continue. A snapshot and the later entries give the same state as the whole log.",
        ),
    )


DETERMINISM = Experiment("determinism", "A command must not read a clock", _determinism, "TH-10")
REPLAY = Experiment("replay", "Exceptions and snapshots keep replicas equal", _replay, "TH-11")
