"""The ``merging`` workload: processes with quorate's own client update one merging value.

Processes and their faults are those of the ``locks`` workload. Some reach only one node, so that
they depend on its relay while it is cut off. docs/workloads.md describes the steps.

Invariant: when the faults end, the replicas must converge; then the value is sealed.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

from quorate.client.core.merging.replica import ReplicaCore
from quorate.lab.simulation.checks.merging import PATH, MergingChecker, Tally, Use
from quorate.lab.simulation.faults.draft import MS, SECOND
from quorate.lab.simulation.model.client_process import ClientProcess
from quorate.lab.simulation.model.host import Host
from quorate.lab.simulation.properties import liveness
from quorate.lab.simulation.scenario import Scenario, Step
from quorate.lab.simulation.units import parse_whole
from quorate.lab.simulation.workloads import lock_steps
from quorate.lab.simulation.workloads.lock_plan import StepPlan
from quorate.lab.simulation.workloads.lock_steps import FAULTS, LockStep
from quorate.lab.simulation.workloads.locks import LocksWorkload
from quorate.lab.simulation.workloads.node_settings import server_settings
from quorate.lab.simulation.workloads.workload import Stage
from quorate.lab.simulation.world import Rng
from quorate.merging.state import State
from quorate.protocol import merging_rows as rows
from quorate.protocol.merging import SEAL, Delta
from quorate.replication.log_state import LEVEL_WITH_MERGING
from quorate.service.server import ServerSettings

_VERBS: Final = ("update", "flush", "reopen", "seal", "reach", "split")


def parse_step(words: Sequence[str]) -> LockStep:
    """Parse a step."""
    verb, *rest = words
    if verb in ("settings", *FAULTS):
        return lock_steps.parse_step(words)
    if verb not in _VERBS:
        raise ValueError(f"unknown step {verb!r}; known: settings, {', '.join(_VERBS + FAULTS)}")
    if len(rest) != (verb in ("update", "reach", "split")):
        raise ValueError("update, reach and split take one number; the other steps take nothing")
    return LockStep(verb, "", {"number": parse_whole(rest[0]) if rest else 0})


class _Plan(StepPlan):
    def draw(self) -> list[Step]:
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
        return sorted(self._steps, key=lambda step: step.at_us)


class MergingWorkload(LocksWorkload):
    """Programs that open a replica at their start."""

    usual_duration_us = 8 * SECOND
    parse_step = staticmethod(parse_step)

    @staticmethod
    def plan(rng: Rng, scenario: Scenario) -> list[Step]:
        """Draw the steps of all clients, by time."""
        return _Plan(rng, scenario).draw() if scenario.clients else []

    def enter(self, stage: Stage) -> None:
        super().enter(stage)
        self.checker = MergingChecker()
        self._uses: dict[ClientProcess, Use] = {}
        self._reached: dict[int, int] = {}
        self._has_converged = False

    def _settings(self, host: Host) -> ServerSettings:  # noqa: ARG002
        return server_settings(self._scenario.settings, read_only=True)

    def on_turn(self, host: Host, turn: Any) -> None:
        """Show the checker a node's tree, then send the node's replies."""
        self.checker.on_tree(host.core.service.tree)
        self._sockets.on_turn(host, turn)

    def begin(self, step: Step, done: Callable[[], None]) -> None:
        """Start a step; a dead process skips it."""
        parsed = parse_step(step.words)
        if parsed.verb == "split":
            nodes, size = list(self._cluster.hosts), parsed.options["number"]
            self._cluster.partition(nodes[:size], nodes[size:]) if size else self._cluster.heal()
            done()
        elif parsed.verb in _VERBS:
            process = self._processes.get(step.client) or self._start(step.client)
            process.after(0, partial(self._act, step.client, parsed.verb, parsed.options["number"]))
            done()
        else:
            super().begin(step, done)

    def _sample(self) -> None:
        """There is no deadline to check."""

    def _start(self, client: int, calls: tuple[LockStep, ...] = ()) -> ClientProcess:
        process = super()._start(client, calls)
        process.after(0, partial(self._act, client, "reach", self._reached.get(client, 0)))
        process.after(self._limited(1 << 62), partial(self._act, client, "reach", 0))
        return process

    def _open(self, process: ClientProcess) -> Use:
        state, uses = State(Tally, PATH), self.checker.uses
        state.store.writer = b"%016x" % len(uses)
        use = self._uses[process] = Use(len(uses), process, ReplicaCore(state, 100))
        uses.append(use)
        use.core.observers.append(partial(self._on_news, use))
        process.engine.share(use.core)
        return use

    def _on_news(self, use: Use) -> None:
        self._counts["relayed"] += bool(use.core.ledger.relayed)
        self.checker.on_change(use)

    def _act(self, client: int, verb: str, number: int) -> None:
        process, now_ms = self._processes[client], self._world.now_ms
        use = self._uses.get(process) or self._open(process)
        if verb == "update" and use.core.ledger.state.store.refusal is None:
            use.made.append(number)
            use.state.total.add()
            use.state.shares.add(use.number)
            use.state.seen.add(number)
            use.state.highest.offer(number)
            use.state.last.write(number)
            self.checker.on_change(use)
        elif verb == "reach":
            self._reached[client] = number if self._limited(1) else 0
            nodes = [each for each in self._endpoints() if each.host == str(self._reached[client])]
            process.core.use_nodes(tuple(nodes) or self._endpoints())
            if nodes and process.core.endpoint not in nodes:
                process.core.reconnect("the node is out of reach")
        elif verb == "seal":
            self._seal(use)
        elif verb != "update":
            use.core.observers.append(partial(_note_flush, use, use.core.flush(), len(use.made)))
            process.front.wake(use.core, now_ms)
            if verb == "reopen":
                process.front.leave(use.core, now_ms)
                self._open(process)

    def _seal(self, use: Use) -> None:
        def then(is_sealed: bool | None, _error: Exception | None) -> None:
            if not is_sealed:
                use.process.after(100 * MS, partial(self._seal, use))

        use.process.call(use.core.exchange(SEAL, Delta()), then)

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
            or use.core.ledger.committed != self.checker.stored
            or (use.state != state and not use.core.ledger.relayed)
        ]

    def _is_held_back(self, server: Any) -> bool:
        """Whether a member that is gone for good keeps the level at which replicas are refused."""
        running = [host.node_id for host in self._cluster.living()]
        is_whole = all(node in running for node in server.configuration().members)
        return not is_whole and server.replica.log_state.level < LEVEL_WITH_MERGING

    def is_settled(self) -> bool:
        """Whether the replicas have converged, and a seal has ended them."""
        if not self._has_converged and not self._lagging():
            self._has_converged = True
            for use in self._living():
                use.process.after(0, partial(self._seal, use))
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
        is_refused = all(map(self._is_held_back, self._cores())) and super().is_settled()
        return None if is_refused or self.is_settled() else self._describe_overdue()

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


def _note_flush(use: Use, number: int, made: int) -> None:
    if use.core.has_sent(number) and use.core.loss() is None:
        use.flushed = max(use.flushed, made)
