"""The ``objects`` workload: calls of replicated objects, with a rolling upgrade of their class.

Servers and the client's core are the production code. ``object_steps.py`` defines the steps; none
blocks its client's next one. A node that stops for lack of code gets the new version and restarts.

Invariant: when the faults end, callers withdraw the calls that wait for a change, and an upgrade
that has begun is completed.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from quorate.client.core import calls, requests
from quorate.client.core.effects import SessionSettings
from quorate.client.core.host_selector import Endpoint
from quorate.client.core.participant import Stage as CallStage
from quorate.consensus.entry import Recovered
from quorate.errors import DidNotHappen
from quorate.objects.classes import register
from quorate.objects.interface import interface_of
from quorate.objects.wire import INACTIVE, PARKED, WITHDRAWN
from quorate.replication.state_machine import ApplyContext
from quorate.service.server import CoordinationServer, ServerSettings
from quorate.service.settings import ServiceSettings
from quorate.simulation.client_process import ClientProcess
from quorate.simulation.draft import MS
from quorate.simulation.ensemble import build_server
from quorate.simulation.host import Host, MakeEngine
from quorate.simulation.judges.objects import NAME, Call, ObjectJudge
from quorate.simulation.properties import liveness
from quorate.simulation.scenario import Scenario, Step
from quorate.simulation.sockets import CLIENT_PORT, Route, Sockets
from quorate.simulation.workloads.node_settings import engine_settings, replica_settings
from quorate.simulation.workloads.object_classes import Stock, StockV1
from quorate.simulation.workloads.object_steps import FAULTS, draw_steps, parse_step
from quorate.simulation.workloads.workload import Stage
from quorate.simulation.world import Rng
from quorate.storage.store import Store

RETRY_US: Final = 200 * MS
OPEN_CALLS_MAX: Final = 50


class ObjectsWorkload:
    """Programs that call objects, and an operator who upgrades their class."""

    _entries = 0

    def plan(self, rng: Rng, scenario: Scenario) -> list[Step]:
        """Draw what the clients and the operator do."""
        return draw_steps(rng, scenario)

    def check_step(self, step: Step) -> str | None:
        """Return an error message if the step is invalid."""
        try:
            parse_step(step.words)
        except ValueError as error:
            return str(error)
        return None

    def enter(self, stage: Stage) -> None:
        """Set up the judge. A client's process starts with its first step."""
        self._scenario, self._world, self._cluster, self._checkers = stage
        self._entries += 1
        if self._is_for_outsiders:
            return
        self._sockets = Sockets(stage.world, stage.cluster.hosts)
        self._judge = ObjectJudge(stage.scenario.nodes)
        self._processes: dict[int, ClientProcess] = {}
        self._open: dict[Call, ClientProcess] = {}
        self._parked: dict[Call, calls.ParkedCall] = {}
        self._upgraded: set[int] = set()
        self._counts: Counter[str] = Counter()
        self._world.at(stage.scenario.duration_us + 1, self._wind_up)

    @property
    def _is_for_outsiders(self) -> bool:
        """Whether this is the run's copy of the workload, for nodes with another history."""
        return self._entries > 1

    @property
    def _is_over(self) -> bool:
        return self._world.now_us > self._scenario.duration_us

    def _tell(self, who: str, what: str) -> None:
        for observer in self._world.observers:
            observer.on_event(who, what)

    # ---- nodes ---------------------------------------------------------------------------------

    def build(
        self, host: Host, store: Store, recovered: Recovered, make_engine: MakeEngine
    ) -> CoordinationServer:
        """Build a node's server with the code that is installed on its machine."""
        settings, judge = self._scenario.settings, self._judge
        is_new = self._is_for_outsiders or host.node_id in self._upgraded
        host.on_class_missing = partial(self._on_class_missing, is_new)
        server = build_server(
            host,
            store,
            recovered,
            make_engine,
            configuration=self._cluster.first_configuration(host),
            settings=ServerSettings(
                engine=engine_settings(settings, chunk_bytes=2_000, send_bytes_per_second=100_000),
                replica=replica_settings(settings),
                service=ServiceSettings(
                    fresh_reads=bool(settings.fresh_reads),
                    objects=(register(Stock if is_new else StockV1),),
                ),
            ),
            checkers=self._checkers,
        )
        if self._is_for_outsiders:
            return server
        if is_new:
            judge.unprepared.discard(host.node_id)
        machine: Any = server.replica.machine
        tree, apply = server.service.tree, machine.apply
        self._counts["restored"] += bool(tree.host.instances)

        def judged(payload: bytes, context: ApplyContext) -> Any:
            judge.on_batch(context)
            result = apply(payload, context)
            judge.on_applied(host.node_id, tree)
            return result

        machine.apply, tree.host.observer = judged, partial(judge.on_tried, tree)
        return server

    def on_turn(self, host: Host, turn: Any) -> None:
        """Send a node's replies."""
        if turn.configuration is not None:
            now = turn.configuration.configuration
            self._judge.unprepared &= set(now.members) - set(now.witnesses)
        if turn.install is not None:
            self._counts["restored"] += bool(host.core.service.tree.host.instances)
        self._sockets.on_turn(turn)

    def on_down(self, host: Host) -> None:
        """Drop a dead node's connections."""
        self._sockets.on_down(host)

    def _install(self, node: int, down_us: int, *, is_new: bool) -> None:
        """Install one version on a machine, and restart its node if that runs."""
        (self._upgraded.add if is_new else self._upgraded.discard)(node)
        if node in self._cluster.hosts and self._cluster.hosts[node].alive:
            self._cluster.kill(node)
            self._world.after(down_us, partial(self._cluster.restart, node))

    def _on_class_missing(self, is_new: bool, host: Host, reason: str) -> None:
        self._checkers.conduct.nodes_stop_only_for_a_fault(host.node_id, reason, not is_new)
        self._counts["lacked_code"] += 1
        self._upgraded.add(host.node_id)
        self._world.after(RETRY_US, partial(self._cluster.restart, host.node_id))

    # ---- clients -------------------------------------------------------------------------------

    def begin(self, step: Step, done: Callable[[], None]) -> None:
        """Start a step; a dead process skips it."""
        verb, arguments = parse_step(step.words)
        if verb in ("upgrade", "downgrade"):
            self._install(*arguments, is_new=verb == "upgrade")
        else:
            if step.client not in self._processes:
                self._start(
                    step.client,
                    Route(f"10.1.0.{step.client}", self._world.rng(f"client {step.client}")),
                )
            process = self._processes[step.client]
            if verb in FAULTS:
                process.after(0, partial(self._strike, step.client, verb, *arguments))
            else:
                process.after(0, partial(self._perform, process, verb, *arguments))
        done()

    def _start(self, client: int, route: Route) -> None:
        settings = SessionSettings(
            tuple(Endpoint(str(node), CLIENT_PORT) for node in self._cluster.hosts),
            timeout_ms=1_500,
            request_timeout_ms=30_000 if client % 4 else 500,  # some outcomes stay unknown
        )
        self._processes[client] = ClientProcess(f"client {client}", settings, self._sockets, route)

    def _strike(self, client: int, verb: str, duration_us: int) -> None:
        process, now_us = self._processes[client], self._world.now_us
        until_us = max(now_us, min(now_us + duration_us, self._scenario.duration_us))
        self._tell(process.name, f"fault: {verb}")
        if verb == "pause":
            process.pause(until_us)
        elif verb == "kill":
            process.die(hangs_up=True)
            self._open = {call: each for call, each in self._open.items() if each is not process}
            self._world.at(until_us, partial(self._start, client, process.route))
        else:
            for socket in process.open_sockets():
                socket.stall(until_us + MS, only_replies=True)
                self._world.at(until_us, socket.reset)

    def _perform(self, process: ClientProcess, verb: str, path: str, *arguments: Any) -> None:
        if verb == "withdraw":
            own = [c for c in self._parked if self._open.get(c) is process and not c.is_abandoned]
            for call in [each for each in own if each.path == path.encode()][:1]:
                self._withdraw(call)
        elif len(self._open) < OPEN_CALLS_MAX or verb == "put":
            call = Call(len(self._judge.calls), path.encode(), verb, list(arguments))
            self._judge.calls.append(call)
            self._open[call] = process
            self._send(call)

    def _send(self, call: Call) -> None:
        process, path = self._open[call], call.path.decode()
        asked = interface_of(Stock).methods[call.verb].encode(call.arguments, {})
        if call.verb != "look":
            request = calls.command(call.path, path, NAME, asked, call.token)
            process.call(request, partial(self._on_answer, call))
            return
        least, synced = self._judge.seen_changes(call.path), list[Exception | None]()

        def on_look(answer: bytes, error: Exception | None) -> None:
            if error is None and synced == [None] and answer[:1] != INACTIVE:
                self._counts["queries"] += 1
                self._judge.queries_are_current(call, call.read(answer), least)
            del self._open[call]

        process.submit(requests.sync(call.path, path), synced.append)
        process.call(calls.query(call.path, path, NAME, asked), on_look)

    def _on_answer(self, call: Call, answer: bytes, error: Exception | None) -> None:
        process = self._open[call]
        if error is not None and not isinstance(error, DidNotHappen):
            self._counts["unknown"] += 1
            call.is_abandoned = True
            process.after(0, partial(self._wait, call, b""))
        elif error is None and answer[:1] == PARKED:
            self._counts["parked"] += 1
            process.after(0, partial(self._wait, call, answer))
        elif answer == INACTIVE and not self._is_over:
            process.after(RETRY_US, partial(self._send, call))
        else:
            self._finish(call, WITHDRAWN if error else answer)

    def _wait(self, call: Call, answer: bytes) -> None:
        parked = self._parked[call] = calls.ParkedCall(call.path.decode(), call.token, answer)

        def observe() -> None:
            if (parked.answer or parked.stage is CallStage.OUT) and call in self._parked:
                del self._parked[call]
                self._counts["woken"] += parked.answer not in (b"", WITHDRAWN, INACTIVE)
                self._finish(call, parked.answer)

        parked.observers.append(observe)
        self._open[call].enter(parked)
        if self._is_over and call.verb != "hold":
            self._withdraw(call)

    def _withdraw(self, call: Call) -> None:
        if call in self._parked:
            call.is_abandoned = True
            self._open[call].core.leave(self._parked[call], self._world.now_ms)

    def _finish(self, call: Call, answer: bytes) -> None:
        """The caller has its final answer; empty if the outcome is unknown."""
        process, told = self._open.pop(call), "unknown"
        if answer in (WITHDRAWN, INACTIVE):
            self._counts["withdrawn"] += 1
            call.is_denied, told = True, "did not happen"
            self._judge.denied_calls_never_happen(call)
        elif answer:
            told = call.read(answer)
            self._counts["acknowledged" if isinstance(call.outcome, int) else "refused"] += 1
            self._judge.callers_get_their_outcome(call, told)
        self._tell(process.name, f"{call}: {told}")

    # ---- the end -------------------------------------------------------------------------------

    def _wind_up(self) -> None:
        self._counts["upgraded_under_faults"] = self._judge.converted
        for call, process in self._open.items():
            if call.verb != "hold":
                process.after(0, partial(self._withdraw, call))
        for node in self._cluster.hosts if self._upgraded else ():
            if node not in self._upgraded:
                self._install(node, 0, is_new=True)

    def _is_upgrade_due(self) -> bool:
        """Whether nothing holds the switch back; a member that is gone for good does."""
        judge, members = self._judge, self._cluster.members()
        if not self._upgraded or judge.version == 2 or not members:
            return False
        now = members[0].core.configuration()
        is_whole = len(members) == len(set(now.members) - set(now.witnesses))
        return is_whole and not any(it.is_sealed for it in judge.plain.values())

    def _children(self) -> list[str]:
        trees = [host.core.service.tree for host in self._cluster.members()]
        return sorted(
            {path.decode() for tree in trees for path in tree.znodes if b"/call-" in path[1:]}
        )

    def is_settled(self) -> bool:
        """Whether all calls have ended, the class is upgraded and the replicas are equal."""
        if not self._is_over or self._open or self._children() or self._is_upgrade_due():
            return False
        return len({host.core.service.digest() for host in self._cluster.members()}) == 1

    def judge(self) -> None:
        """Judge the whole run."""
        self.calls_and_upgrades_finish()

    @liveness("Paxos Made Live §5.1")
    def calls_and_upgrades_finish(self) -> str | None:
        """Once faults stop, every call ends and leaves no znode, and the class is upgraded."""
        if self.is_settled():
            return None
        return f"not within the bound after the faults stopped\n{self.describe()}"

    def describe(self) -> str:
        """Nodes, open calls and their znodes, for failure messages."""
        nodes = [
            f"node {host.node_id}: zxid {host.core.service.tree.zxid}, {host.replica.leadership}, "
            f"{host.core.health()['objects']}"
            for host in self._cluster.members()
        ]
        waiting = [f"{each.name}: {call}: {call.outcome}" for call, each in self._open.items()]
        return "\n".join([*nodes, *waiting, *self._children()])

    def counters(self) -> dict[str, int]:
        """Counters of the run."""
        return {"calls": len(self._judge.calls), **self._counts, "upgraded": self._judge.converted}

    def digest(self) -> int:
        """Digest of the final state."""
        return next((host.core.service.digest() for host in self._cluster.members()), 0)
