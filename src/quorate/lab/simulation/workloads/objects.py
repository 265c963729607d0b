"""The ``objects`` workload: calls of replicated objects, with edits and faults of their class.

Servers and the client's core are the production code. ``object_steps.py`` defines the steps; none
blocks its client's next one.

Invariant: when the faults end, callers withdraw the calls that wait for a change. The operator
completes an upgrade that has started, and sets the objects that the nodes cannot repair or convert.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

from quorate.client.core import calls, requests
from quorate.client.core.effects import SessionSettings
from quorate.client.core.participant import Stage as CallStage
from quorate.client.errors import NoAuth
from quorate.client.values import OPEN_ACL, AclEntry
from quorate.errors import DidNotHappen
from quorate.lab.simulation.checks.object_copies import ending_of
from quorate.lab.simulation.checks.objects import NAME, Call, set_fields
from quorate.lab.simulation.faults.draft import MS
from quorate.lab.simulation.model.client_process import ClientProcess
from quorate.lab.simulation.model.host import Host
from quorate.lab.simulation.model.sockets import Route
from quorate.lab.simulation.properties import liveness
from quorate.lab.simulation.scenario import Step
from quorate.lab.simulation.workloads.object_nodes import RETRY_US, ObjectNodes
from quorate.lab.simulation.workloads.object_steps import FAULTS, INSTALLS, draw_steps, parse_step
from quorate.lab.simulation.workloads.servers import ServerWorkload
from quorate.lab.simulation.workloads.workload import Stage
from quorate.objects import codec
from quorate.objects.interface import interface_of
from quorate.objects.wire import FAILED, INACTIVE, OUT_OF_STEPS, PARKED, UNSURE, WITHDRAWN
from quorate.protocol.zookeeper import Permission
from quorate.service.server import CoordinationServer, ServerSettings
from quorate.simulation.workloads.object_classes import TEXTS, Stock

OPERATOR: Final = 255
"""The number of the operator's client."""
FORBIDDING_ACL: Final = (AclEntry(Permission.READ | Permission.ADMIN, "world", "anyone"),)
NEED_LEVEL_2: Final = ("spin", "stare", "shaky", "first", "split")
"""At feature level 1 these would hang or stop the nodes."""
OPEN_CALLS_MAX: Final = 50


class ObjectsWorkload(ServerWorkload):
    """Programs that call objects, and an operator who upgrades their class."""

    plan = staticmethod(draw_steps)
    parse_step = staticmethod(parse_step)
    _entries = 0

    def enter(self, stage: Stage) -> None:
        """Set up the checker. A client's process starts with its first step."""
        super().enter(stage)
        self._entries += 1
        if self._is_for_outsiders:
            return
        self._nodes = ObjectNodes(stage, self._counts)
        self._nodes.on_compared = self._suspect
        self._copies, self._checker = self._nodes.checker, self._nodes.checker.objects
        self._processes: dict[int, ClientProcess] = {}
        self._open: dict[Call, ClientProcess] = {}
        self._parked: dict[Call, calls.ParkedCall] = {}
        self._is_repairing = False
        self._world.at(stage.scenario.duration_us + 1, self._wind_up)

    @property
    def _is_for_outsiders(self) -> bool:
        """Whether this is the run's copy of the workload, for nodes with another history."""
        return self._entries > 1

    @property
    def _is_over(self) -> bool:
        return self._world.now_us > self._scenario.duration_us

    # ---- nodes ---------------------------------------------------------------------------------

    def _settings(self, host: Host) -> ServerSettings:
        return self._nodes.settings(host, is_own=not self._is_for_outsiders)

    def _watch(self, host: Host, server: CoordinationServer) -> None:
        if not self._is_for_outsiders:
            self._nodes.watch(host.node_id, server)

    def on_turn(self, host: Host, turn: Any) -> None:
        self._nodes.on_turn(host, turn)
        super().on_turn(host, turn)

    def on_down(self, host: Host) -> None:
        self._copies.odd.pop(host.node_id, None)
        super().on_down(host)

    def _suspect(self) -> None:
        """A node answers from a wrong copy until an audit finds it."""
        if odd := set[bytes]().union(*self._copies.odd.values()):
            for call in self._open:
                call.is_suspect |= call.path in odd

    # ---- clients -------------------------------------------------------------------------------

    def begin(self, step: Step, done: Callable[[], None]) -> None:
        """Start a step; a dead process skips it."""
        verb, arguments = parse_step(step.words)
        if verb in (*INSTALLS, "renew"):
            node, down_us = arguments
            self._nodes.install(node, down_us, None if verb == "renew" else INSTALLS.index(verb))
        else:
            process = self._process(step.client)
            if verb in FAULTS:
                process.after(0, partial(self._strike, step.client, verb, *arguments))
            else:
                process.after(0, partial(self._perform, process, verb, *arguments))
        done()

    def _process(self, client: int) -> ClientProcess:
        if client not in self._processes:
            self._start(client, Route(f"10.1.0.{client}", self._world.rng(f"client {client}")))
        return self._processes[client]

    def _start(self, client: int, route: Route) -> None:
        settings = SessionSettings(
            self._endpoints(),
            timeout_ms=1_500,
            request_timeout_ms=30_000 if client % 4 else 500,  # some outcomes stay unknown
        )
        self._processes[client] = ClientProcess(f"client {client}", settings, self._sockets, route)

    def _strike(self, client: int, verb: str, duration_us: int) -> None:
        process, now_us = self._processes[client], self._world.now_us
        until_us = max(now_us, min(now_us + duration_us, self._scenario.duration_us))
        self._report_event(process.name, f"fault: {verb}")
        if verb == "pause":
            process.loop.pause(until_us)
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
        elif verb in ("set", "forbid", "permit"):
            self._write(process, verb, path, lambda _error: None)
        elif verb in NEED_LEVEL_2 and not self._copies.reference.state.is_audited:
            return
        elif verb in ("shaky", "split") and self._may_split_a_creation(path, arguments):
            return  # ``first`` is for that
        elif len(self._open) < OPEN_CALLS_MAX or verb == "put":
            self._send(process, verb, path, arguments)

    def _may_split_a_creation(self, path: str, arguments: Sequence[Any]) -> bool:
        """A method that rests on one node is also put off there for other objects."""
        steps = self._scenario.steps if "spin" in arguments else ()
        paths = {path, *(step.words[1] for step in steps if step.words[1].startswith("/"))}
        return any(each.encode() not in self._checker.plain for each in paths)

    def _write(
        self, process: ClientProcess, verb: str, path: str, then: Callable[[Any], None]
    ) -> None:
        if verb == "set":
            self._counts["sets"] += 1
            data = codec.encode(set_fields(self._counts["sets"]))
            process.submit(requests.set_data(path.encode(), path, data, None), then)
            return
        acl = OPEN_ACL if verb == "permit" else FORBIDDING_ACL
        self._checker.unusable.add(path.encode())
        process.submit(requests.set_acl(path.encode(), path, acl, None), then)

    def _send(self, process: ClientProcess, verb: str, path: str, arguments: Sequence[Any]) -> None:
        call = Call(len(self._checker.calls), path.encode(), verb, list(arguments))
        self._checker.calls.append(call)
        self._open[call] = process
        if verb in ("shaky", "first"):
            call.verb, call.arguments[2:] = "shaky", [call.token]
            self._nodes.spoil(call, *arguments[2:])
        elif verb == "split":
            call.verb, call.arguments = "shaky", ["x", 0, call.token]
            for node in self._cluster.hosts:
                self._nodes.spoil(call, node, "value", "always")
        self._suspect()
        method = interface_of(Stock).methods[call.verb]
        asked = method.encode(call.arguments, {})
        if not method.is_query:
            again = partial(self._send, process, verb, path, arguments)
            request = calls.command(call.path, path, NAME, asked, call.token)
            process.call(request, partial(self._on_answer, call, again))
            return
        least, synced = self._checker.seen_position(call.path), list[Exception | None]()

        def on_look(answer: bytes, error: Exception | None) -> None:
            if _has_failed(answer, error):
                self._checker.sound_objects_are_served(call, str(error or answer))
            elif error is None and synced == [None] and answer[:1] != INACTIVE:
                self._counts["queries"] += 1
                self._checker.queries_are_current(call, call.read(answer), least)
            del self._open[call]

        process.submit(requests.sync(call.path, path), synced.append)
        process.call(calls.query(call.path, path, NAME, asked), on_look)

    def _on_answer(
        self, call: Call, again: Callable[[], None], answer: bytes, error: Exception | None
    ) -> None:
        process = self._open[call]
        if _has_failed(answer, error):
            self._counts["failed"] += 1
            self._checker.sound_objects_are_served(call, str(error or answer))
            self._finish(call, WITHDRAWN)
        elif isinstance(error, DidNotHappen):
            self._finish(call, WITHDRAWN)
        elif error is not None or answer[:1] == UNSURE:
            self._counts["unknown" if error else "unsure"] += 1
            call.is_abandoned = True
            process.after(0, partial(self._wait, call, b""))
        elif answer[:1] == PARKED:
            self._counts["parked"] += 1
            process.after(0, partial(self._wait, call, answer))
        elif answer[:1] == INACTIVE:
            self._counts["put_off"] += answer != INACTIVE
            self._finish(call, WITHDRAWN)
            process.after(RETRY_US, lambda: None if self._is_over else again())
        else:
            self._finish(call, answer)

    def _wait(self, call: Call, answer: bytes) -> None:
        parked = self._parked[call] = calls.ParkedCall(call.path.decode(), call.token, answer)

        def observe() -> None:
            if (parked.answer or parked.stage is CallStage.OUT) and call in self._parked:
                del self._parked[call]
                self._counts["woken"] += parked.answer not in (b"", WITHDRAWN, INACTIVE)
                self._finish(call, parked.answer)

        parked.observers.append(observe)
        self._open[call].enter(parked)

    def _withdraw(self, call: Call) -> None:
        if call in self._parked and not call.is_abandoned:
            call.is_abandoned = True
            self._open[call].core.leave(self._parked[call], self._world.now_ms)

    def _finish(self, call: Call, answer: bytes) -> None:
        """The caller has its final answer; empty if the outcome is unknown."""
        process, told = self._open.pop(call), "unknown"
        if answer in (WITHDRAWN, INACTIVE):
            self._counts["withdrawn"] += 1
            call.is_denied, told = True, "did not happen"
            self._checker.denied_calls_never_happen(call)
        elif answer:
            told = call.read(answer)
            self._counts["acknowledged" if isinstance(call.outcome, int) else "refused"] += 1
            self._checker.callers_get_their_outcome(call, told)
        self._report_event(process.name, f"{call}: {told}")

    # ---- the end -------------------------------------------------------------------------------

    def _wind_up(self) -> None:
        self._counts["upgraded_under_faults"] = self._checker.converted
        self._nodes.finish()
        self._tidy()

    def _tidy(self) -> None:
        self._world.after(RETRY_US, self._tidy)
        for call in self._parked:
            if call in self._open and call.verb != "hold" and not self._checker.could_run(call):
                self._open[call].after(0, partial(self._withdraw, call))
        for path in [] if self._is_repairing else self._lost_objects()[:1]:
            self._is_repairing = True
            self._process(OPERATOR).after(0, partial(self._repair, path))

    def _lost_objects(self) -> list[str]:
        """Those that cannot be converted, or stay frozen and have no majority."""
        checker, members = self._checker, self._cluster.members()
        lost = [path.decode() for path in checker.plain if checker.current(path) is None]
        if members and self._copies.reference.state.frozen:
            now = members[0].core.configuration()
            trees = [host.core.service.tree for host in members if host.node_id in now.voters]
            voters = len(set(now.voters) - set(now.witnesses))
            frozen = members[0].core.health()["objects_frozen"]
            lost += [p for p in frozen if self._copies.is_hopeless(p.encode(), trees, voters)]
        return lost

    def _repair(self, path: str) -> None:
        def on_set(error: Exception | None) -> None:
            self._is_repairing = False
            self._counts["mended"] += error is None

        self._write(self._processes[OPERATOR], "permit", path, lambda _error: None)
        self._write(self._processes[OPERATOR], "set", path, on_set)

    def _is_upgrade_due(self) -> bool:
        """Whether nothing holds a switch back; a member that is gone for good does."""
        checker, members = self._checker, self._cluster.members()
        if not members:
            return False
        now = members[0].core.configuration()
        if len(members) != len(set(now.members) - set(now.witnesses)):
            return False
        state, text = self._copies.reference.state, TEXTS[max(self._nodes.texts.values())]
        if checker.text is text:
            is_outdated = any(znode.instance.is_outdated for znode in state.objects.values())
            return is_outdated or not state.is_audited
        return all(checker.current(path, text) for path in checker.plain)

    def _children(self) -> list[str]:
        """The znodes of calls; a wrong answer may have kept a caller from removing its own."""
        trees = [server.service.tree for server in self._cores()]
        paths = {path.decode() for tree in trees for path in tree.znodes if b"/call-" in path[1:]}
        return sorted(p for p in paths if not self._checker.calls[int(p.split("-")[-1])].is_suspect)

    def _are_copies_equal(self) -> bool:
        trees = [server.service.tree for server in self._cores()]
        if not trees or any(tree.state.frozen or tree.host.doubts for tree in trees):
            return False
        return all(ending_of(tree) == ending_of(trees[0]) for tree in trees)

    def is_settled(self) -> bool:
        """Whether all calls have ended, the class is upgraded and the replicas are equal."""
        if not self._is_over or self._open or self._children() or self._is_upgrade_due():
            return False
        return self._are_copies_equal()

    def check(self) -> None:
        self.copies_become_equal_again()
        self.calls_and_upgrades_finish()

    @liveness("documentation: objects")
    def copies_become_equal_again(self) -> str | None:
        """Once faults stop, all copies are repaired; one without a majority is thawed by a set."""
        return None if self._are_copies_equal() else self._describe_overdue()

    @liveness("Paxos Made Live §5.1")
    def calls_and_upgrades_finish(self) -> str | None:
        """Once faults stop, every call ends and leaves no znode, and the class is upgraded."""
        return None if self.is_settled() else self._describe_overdue()

    def describe(self) -> str:
        nodes = []
        for host in self._cluster.members():
            tree, node = host.core.service.tree, host.node_id
            nodes.append(
                f"node {node}: zxid {tree.zxid}, {host.replica.leadership}, "
                f"{host.core.health()['objects']}, wrong {sorted(self._copies.odd.get(node, ()))}, "
                f"doubted {list(tree.host.doubts)}, frozen {list(tree.state.frozen)}"
            )
        waiting = [f"{each.name}: {call}: {call.outcome}" for call, each in self._open.items()]
        return "\n".join([*nodes, *waiting, *self._children()])

    def counters(self) -> dict[str, int]:
        observed = {"upgraded": self._checker.converted, "overruled": self._copies.overruled}
        return {"calls": len(self._checker.calls), **self._counts, **observed}


def _has_failed(answer: bytes, error: Exception | None) -> bool:
    """Whether the service has refused to run a call."""
    if error is not None:
        return isinstance(error, NoAuth)
    return answer[:1] == FAILED and answer != OUT_OF_STEPS
