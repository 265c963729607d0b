"""The processes of the ``groups`` workload: clients with their faults, and supervisors."""

from collections.abc import Callable, Iterator
from functools import partial
from itertools import product
from typing import Final

from quorate.client.core.effects import SessionSettings
from quorate.client.core.groups.inspector import LISTEN_MS
from quorate.client.core.groups.router import Router
from quorate.client.core.groups.supervisor import CHECKING, Supervisor
from quorate.client.core.host_selector import Endpoint
from quorate.client.values import State
from quorate.lab.simulation.faults.draft import MS
from quorate.lab.simulation.model.client_process import ClientProcess
from quorate.lab.simulation.model.host import Host
from quorate.lab.simulation.model.sockets import Route, Socket
from quorate.lab.simulation.workloads.groups.namespace import SECRET, Namespace
from quorate.lab.simulation.workloads.groups.programs import Program
from quorate.lab.simulation.workloads.groups.steps import ALL_POINTS, NODE_FAULTS, group_among
from quorate.lab.simulation.workloads.programs import session_settings
from quorate.lab.simulation.workloads.syntax import ParsedStep
from quorate.protocol.groups import SUPERVISOR_SCHEME
from quorate.protocol.zookeeper import REQUEST_HEADER, OpCode
from quorate.protocol.zookeeper_client import ONCE_HEADER

SAMPLE_US: Final = 20 * MS
ATTEND_US: Final = 100 * MS
IDLE_US: Final = 300 * MS
"""A supervisor then closes its sessions; sooner than on a real node, so that runs show it."""

STRAGGLING_CUTS: Final = 3
"""The first ones only make the commit wait grow."""

_BEFORE: Final = {"prepared": OpCode.DECIDE, "decided": OpCode.FINISH}
_AFTER: Final = {
    "prepare": OpCode.PREPARE,
    "decide": OpCode.DECIDE,
    "finish": OpCode.FINISH,
    "cutting": OpCode.CUT,
}


class ClientMachine:
    """A client machine, whose process is restarted when it dies.

    Attributes:
        options: of its next process.
        was_struck: it has had a fault.
    """

    def __init__(self, number: int, space: Namespace, faults_end_us: int) -> None:
        self._number, self._space, self._faults_end_us = number, space, faults_end_us
        self._world, self._rng = space.world, space.world.rng(f"client {number}")
        self.options: dict[str, int] = {}
        self.was_struck = False
        self.program: Program | None = None
        self._back_us = 0

    @property
    def is_impatient(self) -> bool:
        """Whether its own timeouts may cut a commit short."""
        return "patience" in self.options

    def retire(self) -> None:
        """Close its client, which has no more steps."""
        if self.program is not None and not self.program.process.front.is_closing:
            self.program.process.strike("close", 0)

    def when_alive(self, action: Callable[[Program], None]) -> None:
        """Call ``action`` as soon as there is a process."""
        if self._world.now_us < self._back_us:
            self._world.at(self._back_us, partial(self.when_alive, action))
            return
        if self.program is None or self.program.process.died_us is not None:
            self.program = self._start()
            self.program.process.on_exit = partial(self._on_exit, self.program)
        action(self.program)

    def _start(self) -> Program:
        options, space = self.options, self._space
        entry = group_among(options.get("entry", 1), space.groups)
        settings = session_settings(space.endpoints[entry], options)
        route = Route(f"10.1.0.{self._number}", self._rng)
        name = f"client {self._number}" if self._number else "the first client"
        process = ClientProcess(name, settings, space.sockets, route)
        return Program(process, space, options.get("patience", 0))

    def arm(self, step: ParsedStep, program: Program) -> None:
        """Let a fault strike this process after a time, or at a point of its next commit."""
        process, strike = program.process, partial(self._strike, step, program.process)
        if "when" not in step.options:
            self._world.after(step.options.get("in", 0), partial(strike, 0))
            return
        point = ALL_POINTS[step.options["when"]]

        def send(socket: Socket, data: bytes) -> None:
            if (_BEFORE | _AFTER)[point] not in opcodes_in(data):
                socket.send(data)
                return
            process.write = Socket.send
            if point in _BEFORE:
                strike(socket.host.group)
            if process.died_us is None:
                socket.send(data)
            if point in _AFTER:
                strike(socket.host.group)

        process.write = send

    def straggle(self, lag_us: int, program: Program) -> None:
        """Let its next cuts reach all groups but 1 late; meanwhile write to group 1, then to 2."""
        process, cuts_left = program.process, STRAGGLING_CUTS

        def write(*cells: str) -> None:
            if cells:
                step = ParsedStep("set", cells[:1], {})
                Program(process, self._space).begin(step, lambda _answer: write(*cells[1:]))

        def send(socket: Socket, data: bytes) -> None:
            nonlocal cuts_left
            if OpCode.CUT in opcodes_in(data) and self._world.now_us < self._faults_end_us:
                if socket.host.group == 1:
                    cuts_left -= 1
                    process.after(MS, partial(write, "k1", "k2") if cuts_left >= 0 else write)
                elif cuts_left >= 0:
                    socket.stall(self._world.now_us + lag_us, only_replies=False)
            socket.send(data)

        process.write = send

    def _strike(self, step: ParsedStep, process: ClientProcess, group: int) -> None:
        verb, now_us = step.verb, self._world.now_us
        if process.died_us is not None or now_us >= self._faults_end_us:
            return
        self.was_struck = True
        self._space.counts["client_faults"] += 1
        self._space.report(process.name, f"fault: {verb}")
        until_us = min(now_us + step.options.get("for", 0), self._faults_end_us)
        if verb in NODE_FAULTS:
            group = step.options.get("group", group or self._rng.between(1, self._space.groups))
            self._strike_group(verb, group_among(group, self._space.groups), process, until_us)
        elif verb == "reset":
            # Between two turns of the process. It may dial again at once.
            self._world.after(0, partial(process.strike, verb, now_us))
        else:
            process.strike(verb, until_us)
            if verb == "pause" and "when" in step.options:
                process.strike("stall", until_us)  # holds back what this turn has yet to send

    def _strike_group(self, verb: str, group: int, process: ClientProcess, until_us: int) -> None:
        cluster, world = self._space.clusters[group - 1], self._world
        if verb == "unseat":
            cluster.strike_leader(self._rng.pick(("crash", "isolate")), until_us - world.now_us)
        elif verb == "outage":
            for host in cluster.living():
                cluster.crash(host.number)
                world.at(until_us, partial(cluster.restart, host.number))
        else:
            used = [each.host.number for each in process.open_sockets() if each.host.group == group]
            for sender, receiver in product(cluster.hosts, used[:1]):
                if sender != receiver:
                    cluster.clog(sender, receiver)
                    world.at(until_us, partial(cluster.unclog, sender, receiver))

    def _on_exit(self, program: Program, back_us: int) -> None:
        self._back_us = back_us
        program.end_step("the process has died")


def opcodes_in(data: bytes) -> Iterator[int]:
    """Those of the requests in these frames, inside any ``once``."""
    at = 0
    while at < len(data):
        size, _, opcode = REQUEST_HEADER.unpack_from(data, at)
        yield ONCE_HEADER.unpack_from(data, at)[-1] if opcode == OpCode.ONCE else opcode
        at += 4 + size


def supervisor_settings(nodes: tuple[Endpoint, ...]) -> SessionSettings:
    """Those of a client with the groups' secret."""
    return SessionSettings(
        nodes,
        timeout_ms=3_000,
        request_timeout_ms=3_000,
        credentials=((SUPERVISOR_SCHEME, SECRET),),
        is_supervisor=True,
    )


class NodeSupervisor:
    """The counterpart of ``node/supervisor.py``: it pauses and dies with its node's process.

    Unless it ``watches``, it checks the other groups only while its own is in doubt, and a lone
    group does not wait to be found. That saves time where no group loses its disks.
    """

    def __init__(
        self,
        host: Host,
        space: Namespace,
        on_settled: Callable[[str, str], None],
        *,
        watches: bool = False,
    ) -> None:
        self._watches = watches
        self._host, self._space, self._on_settled = host, space, on_settled
        name = f"supervisor {host.group}.{host.number}"
        settings = supervisor_settings(space.endpoints[host.group])
        route = Route(f"10.0.0.{host.number}", space.world.rng(f"{name} at {space.world.now_us}"))
        self.process = ClientProcess(name, settings, space.sockets, route)
        self._supervisor: Supervisor | None = None
        self._attended_us, self._busy_us = -ATTEND_US, space.world.now_us

    @property
    def is_over(self) -> bool:
        """Whether its client is closed."""
        return self.process.front.state is State.CLOSED

    def sample(self) -> None:
        """Follow the node's pauses, and attend to its work."""
        now_us = self._space.world.now_us
        if self._host.paused:
            self.process.loop.pause(now_us + SAMPLE_US + 1)
        elif now_us >= self._attended_us + ATTEND_US and not self.process.front.is_closing:
            self.process.after(0, self._attend)

    def _attend(self) -> None:
        router, server, world = self.process.router, self._host.core, self._space.world
        if router is None or self._start_work(router):
            self._busy_us = world.now_us
        group = server.service.tree.state.group
        is_outdated = router and group and router.namespace != group.namespace
        is_idle = world.now_us - self._busy_us >= IDLE_US
        if is_outdated or is_idle or not server.replica.leadership.established:
            self.process.front.close(world.now_ms)

    def _start_work(self, router: Router) -> bool:
        """Start what is due; return whether the sessions are needed."""
        server, space = self._host.core, self._space
        supervisor = self._supervisor = self._supervisor or Supervisor(
            router, self._host.group, self._tell, space.slice_bytes, LISTEN_MS * self._watches
        )
        has_work, is_suspect = server.has_supervisor_work(), server.service.group.is_suspect
        if not (has_work or self._watches):
            return not supervisor.is_idle
        self._attended_us, router.now_ms = space.world.now_us, space.world.now_ms
        if has_work:
            supervisor.start_due_work(server.pending())
        own = server.group_report()
        if own is not None and (self._watches or own.doubt or own.ballot or is_suspect):
            supervisor.check_groups(own, is_suspect=is_suspect)
            has_work |= not supervisor.has_spare_sessions(own)
        return has_work or not supervisor.is_idle

    def _tell(self, subject: str, result: str, error: Exception | None) -> None:
        self._space.report(self.process.name, f"settles {subject}: {error or result}")
        if subject.startswith("/"):
            self._space.counts["reshards"] += result.startswith(("spread", "placed"))
        elif result and subject != CHECKING:
            # Not within the procedure, whose router would catch a violation.
            self._space.world.after(0, partial(self._on_settled, subject, result))
