"""The ``objects`` workload: calls of replicated objects, with edits and faults of their class.

Programs call the handles of ``Client.object``. ``object_steps.py`` defines the steps.

Invariant: when the faults end, callers withdraw the calls that wait for a change. The operator
completes an upgrade that has started, and sets the objects that cannot be converted.
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final

from quorate.client.errors import NoAuth
from quorate.client.values import OPEN_ACL, AclEntry
from quorate.errors import CallFailed, DidNotHappen, OutcomeUnknown
from quorate.lab.simulation.checks.object_copies import ending_of
from quorate.lab.simulation.checks.objects import (
    DENIED,
    OUT_OF_STEPS_TEXT,
    RUNS_AWAY,
    UNKNOWN,
    Call,
    Made,
    set_fields,
)
from quorate.lab.simulation.faults.draft import MS
from quorate.lab.simulation.model.client_process import CALL_ERRORS, FAULTS, ClientProcess, sleep
from quorate.lab.simulation.model.host import Host
from quorate.lab.simulation.properties import liveness
from quorate.lab.simulation.scenario import Step
from quorate.lab.simulation.units import parse_duration_us
from quorate.lab.simulation.workloads.object_nodes import RETRY_US, ObjectNodes
from quorate.lab.simulation.workloads.object_steps import INSTALLS, STEPS, arguments_of, draw_steps
from quorate.lab.simulation.workloads.programs import ProgramWorkload
from quorate.lab.simulation.workloads.syntax import ParsedStep
from quorate.lab.simulation.workloads.workload import Stage
from quorate.objects import codec
from quorate.protocol.zookeeper import Permission
from quorate.service.server import CoordinationServer, ServerSettings
from quorate.simulation.workloads.object_classes import TEXTS, SoldOut, Stock

OPERATOR: Final = 255
"""The number of the operator's client."""
IMPATIENT: Final = 3
"""This client limits its ``TIMED`` calls: some by ``timeout_ms``, some by ``asyncio.timeout``."""
TIMED: Final = ("take", "grab", "hold", "look")
PATIENCE_MS: Final = 200
FORBIDDING_ACL: Final = (AclEntry(Permission.READ | Permission.ADMIN, "world", "anyone"),)
OPEN_CALLS_MAX: Final = 50


class ObjectsWorkload(ProgramWorkload):
    """Programs that call objects, and an operator who upgrades their class."""

    plan = staticmethod(draw_steps)
    parse_step = STEPS
    _is_entered = False

    def enter(self, stage: Stage) -> None:
        super().enter(stage)
        # A run copies its workload for the nodes with another history, and enters the copy too.
        self._is_for_outsiders, self._is_entered = self._is_entered, True
        if self._is_for_outsiders:
            return
        self._nodes = ObjectNodes(stage, self._counts)
        self._done: dict[Any, list[tuple[float, Made]]] = defaultdict(list)  # by client's loop
        self._copies, self._checker = self._nodes.checker, self._nodes.checker.objects
        self._open, self._abandoned = self._checker.open, self._checker.abandoned
        for client in range(0, stage.scenario.clients + 1, 4):
            self._options[client] = {"request": 500 * MS}  # some outcomes stay unknown
        end_us = stage.scenario.duration_us + 1
        self._world.at(end_us, lambda: self._process(OPERATOR).spawn(self._wind_up))

    # ---- nodes ---------------------------------------------------------------------------------

    def _settings(self, host: Host) -> ServerSettings:
        return self._nodes.settings(host, is_own=not self._is_for_outsiders)

    def _watch(self, host: Host, server: CoordinationServer) -> None:
        if not self._is_for_outsiders:
            self._nodes.watch(host, server)

    def on_turn(self, host: Host, turn: Any) -> None:
        self._nodes.on_turn(host, turn)
        super().on_turn(host, turn)

    # ---- clients -------------------------------------------------------------------------------

    def _start(self, client: int) -> ClientProcess:
        process = super()._start(client)
        process.core.call_tokens = iter(self._next_token, None)  # type: ignore[assignment]
        process.on_enter = self._on_parked
        return process

    def _on_exit(self, client: int, restart_us: int) -> None:
        super()._on_exit(client, restart_us)
        for task in [each for each in self._open if each.get_loop().is_closed()]:
            del self._open[task]

    def begin(self, step: Step, done: Callable[[], None]) -> None:
        verb, names, _ = parsed = STEPS(step.words)
        if verb in (*INSTALLS, "renew"):
            text = None if verb == "renew" else INSTALLS.index(verb)
            self._nodes.install(int(names[0]), parse_duration_us(names[1]), text)
        else:  # each step has its own turn, so that a call is sent before the fault after it
            process = self._process(step.client)
            run = self._suffer if verb in FAULTS else self._perform
            process.loop.call_later(0, process.spawn, run, process, parsed)
        done()

    async def _suffer(self, process: ClientProcess, step: ParsedStep) -> None:
        duration_us = self._limited(parse_duration_us(step.name))
        self._strike(process, step._replace(options={"for": duration_us}))
        if step.verb == "deafen":  # the client may reconnect, and loses the delayed replies
            process.route.no_dial_until_us = 0
            self._world.after(duration_us, partial(process.strike, "reset", 0))

    async def _perform(self, process: ClientProcess, step: ParsedStep) -> None:
        verb, (path, *arguments) = step.verb, arguments_of(step)
        if verb == "withdraw":
            own = [task for task in self._waiting() if task.get_loop() is process.loop]
            for task in [each for each in own if self._open[each].path == path.encode()][:1]:
                self._cancel(task)
        elif verb in ("set", "forbid", "permit"):
            with suppress(*CALL_ERRORS):
                await self._write(process, verb, path)
        elif verb == "note":
            with suppress(*CALL_ERRORS):
                await self._note(process, path)
        elif verb == "nest":
            await self._call(process, self._new_call("put", f"{path}/in/it", ["x", 1]))
        elif len(self._open) < OPEN_CALLS_MAX or verb == "put":
            await self._call(process, self._new_call(verb, path, arguments))

    async def _write(self, process: ClientProcess, verb: str, path: str) -> None:
        if verb == "set":
            self._counts["sets"] += 1
            await process.client.set(path, codec.encode(set_fields(self._counts["sets"])))
        else:
            self._checker.unusable.add(path.encode())
            await process.client.set_acl(path, OPEN_ACL if verb == "permit" else FORBIDDING_ACL)

    async def _note(self, process: ClientProcess, path: str) -> None:
        """Make a plain write or a transaction, only for its place among the client's commands."""
        made = self._checker.make_write(self._done[process.loop])
        if made.number % 2:
            stat = await process.client.set("/", path.encode())
        else:
            async with process.client.transaction() as change:
                result = change.set("/", path.encode())
            stat = result.value
        self._counts["notes"] += 1
        self._checker.writes_keep_their_order(made, stat.mzxid)

    def _new_call(self, verb: str, path: str, arguments: list[Any]) -> Call:
        self._counts["calls"] += 1
        call = Call(self._counts["calls"], path.encode(), verb, arguments, not self._checker.text)
        if verb in ("shaky", "first"):
            call.verb, call.arguments = "shaky", [*arguments[:2], call.number]
            for node in arguments[2].split(","):
                self._nodes.spoil(call, int(node), *arguments[3:])
        elif verb == "gaze":
            call.arguments = [call.number]
            for node in arguments[0].split(","):
                self._nodes.spoil(call, int(node), arguments[1], "always")
        elif verb == "split":
            call.verb, call.arguments = "shaky", ["x", 0, call.number]
            for node in self._cluster.hosts:
                self._nodes.spoil(call, node, "value", "always")
        return call

    async def _call(self, process: ClientProcess, call: Call) -> None:
        """Call a method through a handle, and check what the caller is told."""
        task, least = asyncio.current_task(), self._checker.seen[call.path]
        self._open[task] = call
        timeout_ms, cancel_s = None, None
        if process is self._processes.get(IMPATIENT) and call.verb in TIMED:
            timeout_ms, cancel_s = ((PATIENCE_MS, None), (None, PATIENCE_MS / 1e3))[call.number % 2]
            self._world.after((PATIENCE_MS - 1) * MS, partial(self._abandoned.add, call.number))
        stock = process.client.object(call.path.decode(), Stock, timeout_ms=timeout_ms)
        try:
            async with asyncio.timeout(cancel_s):
                told = await getattr(stock, call.verb)(*call.arguments)
        except (SoldOut, KeyError) as error:
            told = repr(error)
        except (CallFailed, NoAuth) as error:
            told = RUNS_AWAY if OUT_OF_STEPS_TEXT in str(error) else DENIED
            if told == DENIED:
                self._counts["failed"] += 1
                self._checker.sound_objects_are_served(self._open[task], str(error))
        except DidNotHappen:
            told = DENIED
        except OutcomeUnknown:
            self._counts["unknown"] += 1
            told = await self._withdrawal(process, self._open[task])
        except asyncio.CancelledError, TimeoutError:
            # Once a node has answered the withdrawal, a command that happened returns its result.
            call = self._open[task]
            is_decided = call.parked and call.parked.answer
            told = DENIED if is_decided else await self._withdrawal(process, call)
        self._check(self._open.pop(task), told, least)
        self._report_event(process.name, f"{call}: {told}")

    def _waiting(self) -> dict[Any, Call]:
        return {t: c for t, c in self._open.items() if c.parked and c.number not in self._abandoned}

    def _cancel(self, task: asyncio.Task[None]) -> None:
        self._abandoned.add(self._open[task].number)
        next(it for it in self._processes.values() if it.loop is task.get_loop()).cancel(task)

    # ---- for the checker -----------------------------------------------------------------------

    def _next_token(self) -> int:
        """Number the command that a handle sends, so that the checker finds its call in the log."""
        call = self._open[task := asyncio.current_task()]
        if call.token >= 0:  # the nodes have given the parked command back
            self._check(call, DENIED)
            call = self._open[task] = Call(call.number, call.path, call.verb, call.arguments)
        call.token = len(self._checker.calls)
        call.made = self._checker.make_write(self._done[asyncio.get_running_loop()])
        self._checker.calls.append(call)
        return call.token

    def _on_parked(self, parked: Any) -> None:
        self._open[asyncio.current_task()].parked = parked
        self._counts["parked"] += not parked.wants_out

    async def _withdrawal(self, process: ClientProcess, call: Call) -> Any:
        """What the nodes answer when a handle withdraws a command in the background."""
        self._abandoned.add(call.number)
        if not (parked := call.parked):
            return UNKNOWN
        await process.engine.until(parked, lambda: bool(parked.answer or parked.error), None)
        return call.read(parked.answer)

    def _check(self, call: Call, told: Any, least: int = 0) -> None:
        if told == DENIED:
            self._counts["withdrawn"] += 1
            call.is_denied = True
            self._checker.denied_calls_never_happen(call)
        elif told != UNKNOWN and call.token < 0:
            self._counts["queries"] += 1
            self._checker.queries_are_current(call, told, least)
        elif told != UNKNOWN:
            self._counts["woken"] += call.parked is not None
            self._counts["acknowledged" if isinstance(call.outcome, int) else "refused"] += 1
            self._checker.callers_get_their_outcome(call, told)

    # ---- the end -------------------------------------------------------------------------------

    async def _wind_up(self) -> None:
        self._counts["upgraded_under_faults"] = self._checker.converted
        self._nodes.finish()
        while True:
            for task, call in self._waiting().items():
                if call.verb != "hold" and not self._checker.could_run(call):
                    self._cancel(task)
            for task in self._without_class():
                self._cancel(task)
            for path in self._lost_objects()[:1]:
                with suppress(*CALL_ERRORS):
                    await self._write(self._processes[OPERATOR], "permit", path)
                    await self._write(self._processes[OPERATOR], "set", path)
                    self._counts["mended"] += 1
            await sleep(RETRY_US)

    def _without_class(self) -> list[Any]:
        """Calls whose class a lost member keeps inactive; their timeout would outlast the run."""
        is_late = self._world.now_us > self._scenario.duration_us + self._scenario.calm_us // 2
        if not is_late or self._checker.text is not None or self._is_upgrade_due():
            return []
        return [task for task, call in self._open.items() if call.number not in self._abandoned]

    def _lost_objects(self) -> list[str]:
        """Those that cannot be converted."""
        checker = self._checker
        return [path.decode() for path in checker.plain if checker.current(path) is None]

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
            return is_outdated or not state.classes
        return all(checker.current(path, text) for path in checker.plain)

    def _children(self) -> list[str]:
        """The znodes of calls."""
        trees = [server.service.tree for server in self._cores()]
        paths = {path.decode() for tree in trees for path in tree.znodes if b"/call-" in path[1:]}
        return sorted(paths)

    def _are_copies_equal(self) -> bool:
        trees = [server.service.tree for server in self._cores()]
        if not trees or any(tree.state.frozen or tree.host.doubts for tree in trees):
            return False
        return all(ending_of(tree) == ending_of(trees[0]) for tree in trees)

    def is_settled(self) -> bool:
        """Whether all calls have ended, the class is upgraded and the replicas are equal."""
        if self._world.now_us <= self._scenario.duration_us or self._open or self._children():
            return False
        return not self._is_upgrade_due() and self._are_copies_equal()

    def check(self) -> None:
        self.copies_become_equal_again()
        self.calls_and_upgrades_finish()

    @liveness("documentation: objects")
    def copies_become_equal_again(self) -> str | None:
        """Once faults stop, all nodes have the same objects, and none doubts its copy."""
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
                f"{host.core.health()['objects']}, "
                f"doubted {list(tree.host.doubts)}, frozen {list(tree.state.frozen)}"
            )
        waiting = [f"{call}: {call.outcome}" for call in self._open.values()]
        return "\n".join([*nodes, *waiting, *self._children()])

    def counters(self) -> dict[str, int]:
        observed = {"upgraded": self._checker.converted, "put_off": self._copies.put_off}
        return {**self._counts, **observed}
