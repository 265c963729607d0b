"""The ``merging`` workload: programs update one merging value.

Some processes reach only one node, so that they depend on its relay while it is cut off.

Invariant: when the faults end, the replicas must converge; then the value is sealed.
"""

import asyncio
from contextlib import suppress
from functools import partial
from typing import Any, Final

from quorate.client.recipes.merging import Replica
from quorate.lab.simulation.checks.merging import PATH, MergingChecker, Tally, Use
from quorate.lab.simulation.faults.draft import MS, SECOND
from quorate.lab.simulation.model.client_process import CALL_ERRORS, FAULTS, ClientProcess, sleep
from quorate.lab.simulation.model.host import Host
from quorate.lab.simulation.properties import liveness
from quorate.lab.simulation.workloads.node_settings import server_settings
from quorate.lab.simulation.workloads.programs import PROCESS_STEPS, ProgramWorkload
from quorate.lab.simulation.workloads.step_plan import StepPlan
from quorate.lab.simulation.workloads.syntax import ParsedStep
from quorate.lab.simulation.workloads.workload import Stage
from quorate.merging import Incomplete
from quorate.protocol import merging_rows as rows
from quorate.service.server import ServerSettings

STEPS: Final = PROCESS_STEPS.extended(
    {"update": "NUMBER", "flush": "", "reopen": "", "seal": "", "reach": "NODE", "split": "NODE"},
    NUMBER=r"[-+]?[0-9]+",
    NODE=r"[0-9]+",
)


class _Plan(StepPlan):
    def draw(self) -> None:
        rng, scenario = self._rng, self._scenario
        duration_us, nodes = scenario.duration_us, rng.some((1, 2, 3), rng.between(1, 3))
        for client in range(1, scenario.clients + 1):
            options = [each for each in ("request=1s", "proxy", "unnumbered") if rng.chance(0.3)]
            self._add(0, client, f"settings timeout={rng.pick(('1.5s', '4s'))} {' '.join(options)}")
            self._add(0, client, f"reach {rng.pick((0, *nodes, *nodes))}")
        for at_us in range(0, duration_us, rng.pick((50 * MS, 150 * MS))):
            self._add(at_us, self._client(), f"update {rng.draw(8) + at_us // SECOND}")
        for _ in range(duration_us // rng.pick((400 * MS, 1_500 * MS))):
            verb = rng.pick((*FAULTS, "deafen", "deafen"))
            fault = f"{verb} for={self._span(500, 3_000)}{' by=150ms' * (verb == 'lag')}"
            text = rng.pick((fault, fault, "flush", "flush", "reopen", f"reach {rng.pick(nodes)}"))
            self._add(rng.draw(duration_us), self._client(), text)
        if rng.chance(0.7):  # few other partitions last until read-only mode begins
            at_us = rng.between(duration_us // 8, duration_us // 3)
            self._add(at_us, 1, f"split {rng.between(1, 2)}")
            self._add(at_us + rng.between(4 * SECOND, 7 * SECOND), 1, "split 0")
        if rng.chance(0.5):
            self._add(rng.between(duration_us // 2, duration_us), self._client(), "seal")


class MergingWorkload(ProgramWorkload):
    """Programs that open a replica at their start."""

    usual_duration_us = 8 * SECOND
    plan = staticmethod(_Plan.draw_steps)
    parse_step = STEPS

    def enter(self, stage: Stage) -> None:
        super().enter(stage)
        self.checker = MergingChecker()
        self._openings: dict[ClientProcess, asyncio.Task[None]] = {}
        self._replicas: dict[ClientProcess, tuple[Replica[Tally], Use]] = {}
        self._reached: dict[int, int] = {}
        self._has_converged = False

    def _settings(self, host: Host) -> ServerSettings:  # noqa: ARG002
        return server_settings(self._scenario.settings, read_only=True)

    def on_turn(self, host: Host, turn: Any) -> None:
        """Show the checker a node's tree, then send the node's replies."""
        self.checker.on_tree(host.core.service.tree)
        self._sockets.on_turn(host, turn)

    def _start(self, client: int) -> ClientProcess:
        process = super()._start(client)
        self._openings[process] = process.spawn(self._open, process)
        process.after(0, partial(self._reach, client, self._reached.get(client, 0)))
        process.after(self._limited(1 << 62), partial(self._reach, client, 0))
        return process

    def _dispatch(self, client: int, step: ParsedStep) -> None:
        if step.verb == "split":
            nodes, size = list(self._cluster.hosts), int(step.name)
            self._cluster.partition(nodes[:size], nodes[size:]) if size else self._cluster.heal()
        elif step.verb == "reach":
            self._processes[client].after(0, partial(self._reach, client, int(step.name)))
        else:
            super()._dispatch(client, step)

    def _reach(self, client: int, node: int) -> None:
        """A fault: the client can connect only to this node; with 0, to all."""
        core, self._reached[client] = self._processes[client].core, node if self._limited(1) else 0
        nodes = [each for each in self._endpoints() if each.host == str(self._reached[client])]
        core.use_nodes(tuple(nodes) or self._endpoints())
        if nodes and core.endpoint not in nodes:
            core.reconnect("the node is out of reach")

    async def _open(self, process: ClientProcess) -> None:
        def observe(core: Any) -> None:
            if all(use.core is not core for use in uses):
                use = Use(number, process, core)
                uses[number : number + 1] = [use]  # in place of an attempt that was refused
                core.observers.append(partial(self._on_news, use))
                self._replicas[process] = replica, use

        replica, uses = process.client.merging(PATH, Tally), self.checker.uses
        number, process.on_enter = len(uses), observe
        while True:
            with suppress(*CALL_ERRORS):
                await replica.open()
                return
            await sleep(200 * MS)

    def _on_news(self, use: Use) -> None:
        self._counts["relayed"] += bool(use.core.data.relayed)
        self.checker.on_change(use)

    async def _perform(self, process: ClientProcess, step: ParsedStep) -> None:
        while not self._openings[process].done():
            await self._openings[process]
        replica, use = self._replicas[process]
        made = len(use.made)
        try:
            if step.verb == "update":
                self._update(replica.state, use, int(step.name))
            elif step.verb == "seal":
                await self._seal(replica, use)
            else:
                if step.verb == "reopen":
                    self._openings[process] = process.spawn(self._open, process)
                await (replica.flush() if step.verb == "flush" else replica.close())
                use.flushed = max(use.flushed, made)
                self.checker.flushed_updates_are_committed()
        except CALL_ERRORS:
            if step.verb == "seal":
                await sleep(100 * MS)
                process.spawn(self._perform, process, step)

    async def _seal(self, replica: Replica[Tally], use: Use) -> None:
        try:
            state = await replica.seal()
        except Incomplete as error:
            state = error.state
            self._counts["incomplete"] += 1
        else:
            self.checker.a_seal_that_returns_has_every_update(state)
        self.checker.seals_return_the_final_state(use, state)

    def _update(self, state: Tally, use: Use, number: int) -> None:
        state.total.add()  # raises if the value is sealed
        use.made.append(number)
        state.shares.add(use.number)
        state.seen.add(number)
        state.highest.offer(number)
        state.last.write(number)
        self.checker.on_change(use)

    # ---- the end -------------------------------------------------------------------------------

    def _living(self) -> list[Use]:
        return [u for u in self.checker.uses if u.process.died_us is None and not u.core.is_over]

    def _lagging(self) -> list[Use]:
        """One that has a dead replica's relayed delta rightly shows more than is committed."""
        state = self.checker.committed()
        return [
            use
            for use in self._living()
            if not state.shares.count_at_least(use.number, len(use.made))
            or use.core.data.committed != self.checker.stored
            or (use.state != state and not use.core.data.relayed)
        ]

    def is_settled(self) -> bool:
        """Whether the replicas have converged, and a seal has ended them."""
        if not self._has_converged and not self._lagging():
            self._has_converged = True
            for use in self._living():
                use.process.spawn(self._perform, use.process, STEPS(["seal"]))
        return self._has_converged and not self._living() and super().is_settled()

    def check(self) -> None:
        end_us = self._world.now_us + self._scenario.calm_us * (not self._has_converged)
        while not self.is_settled() and self._has_converged and self._world.now_us < end_us:
            self._world.run(100 * MS)  # a node that waits to join has kept the run busy
        self.checker.nothing_is_counted_twice(self.checker.committed(), "the log")
        self.checker.flushed_updates_are_committed()
        self.checker.lost_updates_are_reported()
        self.merging_values_converge()

    @liveness("documentation: merging values")
    def merging_values_converge(self) -> str | None:
        """Once faults stop, every replica shows the committed state, and a seal ends them all."""
        return None if self.is_settled() else self._describe_overdue()

    def describe(self) -> str:
        uses = [f"{use}: {use.core.stage.value}, {use.state}" for use in self._living()]
        return "\n".join([super().describe(), rows.encode(self.checker.stored).decode(), *uses])

    def counters(self) -> dict[str, int]:
        uses = self.checker.uses
        return {
            "replicas": len(uses),
            "updates": sum(len(use.made) for use in uses),
            "flushed": sum(use.flushed for use in uses),
            "sealed": int(rows.SEALED in self.checker.stored),
            **self._counts,
        }
