"""The ``moving-locks`` workload: recipes and ephemeral znodes in a subtree that keeps moving.

It has the faults and the settings of the ``groups`` workload. Only ``move`` blocks its client.

    use lock|shared|permit SPAN    contend, and hold for this long
    use member|meet SPAN           be a member; wait at a barrier for two
    register                       create an ephemeral znode, and keep it
    move GROUP [STALL]             the hand-over's ``finish`` is held up for this long
"""

from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from typing import Any, Final

from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.core.recipes.participant import Participant, Stage
from quorate.client.errors import ClientClosed
from quorate.lab.simulation.checks.locks import Attempt, LockChecker
from quorate.lab.simulation.faults.draft import MS, SECOND
from quorate.lab.simulation.model.client_process import CALL_ERRORS, ClientProcess, sleep
from quorate.lab.simulation.model.sockets import Socket
from quorate.lab.simulation.properties import safety
from quorate.lab.simulation.scenario import Scenario, Step
from quorate.lab.simulation.units import parse_duration_us
from quorate.lab.simulation.workloads.groups import steps
from quorate.lab.simulation.workloads.groups.processes import opcodes_in
from quorate.lab.simulation.workloads.groups.programs import Program
from quorate.lab.simulation.workloads.groups.workload import GroupsWorkload
from quorate.lab.simulation.workloads.syntax import ParsedStep
from quorate.lab.simulation.workloads.workload import Stage as Scene
from quorate.lab.simulation.world import Rng
from quorate.protocol.zookeeper import OpCode
from quorate.tree.sessions.sessions import STAGED

TOP: Final = "/d1"
_RECIPES: Final = ("lock", "shared", "permit", "member", "meet")

parse_step: Final = steps.SETTINGS_AND_FAULTS.extended(
    {"use": "RECIPE SPAN", "register": "", "move": "NUMBER SPAN?"},
    RECIPE="|".join(_RECIPES),
    SPAN=r"[0-9]{1,12}(us|(\.[0-9]{1,3}0{0,3})?ms|(\.[0-9]{1,6})?[shd])",
)


def draw_steps(rng: Rng, scenario: Scenario) -> list[Step]:
    """Client 1 moves the subtree; the others use it. Half of the runs spare the clients."""
    end_us, is_rough, drawn = scenario.duration_us, rng.chance(0.5), []
    users = range(min(2, scenario.clients), scenario.clients + 1) if scenario.clients else ()
    for client in users:
        entry, timeout = rng.between(1, scenario.groups), rng.pick(("1500ms", "3s"))
        drawn.append((0, client, f"settings entry={entry} timeout={timeout}"))
        for _ in range(end_us * 2 // SECOND):
            verb = rng.pick((*_RECIPES, "lock", "lock", "lock"))
            text = f"use {verb} {rng.draw(rng.pick((50, 600, 2_500)))}ms"
            drawn.append((rng.draw(end_us), client, "register" if rng.chance(0.1) else text))
            if is_rough and rng.chance(0.15):
                fault = rng.pick(steps.FAULTS if scenario.actions else steps.CLIENT_FAULTS)
                drawn.append((rng.draw(end_us), client, f"{fault} for={rng.draw(1_200)}ms"))
    for _ in range(end_us * 2 // SECOND if users else 0):
        stall = f" {rng.draw(2_500)}ms" if is_rough and rng.chance(0.3) else ""
        drawn.append((rng.draw(end_us), 1, f"move {rng.between(1, scenario.groups)}{stall}"))
    if users and is_rough and rng.chance(0.4):  # only the source talks to a holder, and is not told
        drawn.append((0, users[-1], "settings entry=1 timeout=1500ms"))
        drawn.append((0, users[-1], "use permit 3s"))
        drawn.append((1, 1, "move 2 2500ms"))
    drawn.sort(key=lambda each: each[0])
    return [Step(at_us, client, tuple(text.split())) for at_us, client, text in drawn]


class MovingLocksWorkload(GroupsWorkload):
    """Programs that use recipes in a subtree, while one client moves it from group to group."""

    usual_duration_us = 4 * SECOND
    plan = staticmethod(draw_steps)
    parse_step = staticmethod(parse_step)

    def enter(self, stage: Scene) -> None:
        super().enter(stage)
        self._locks = LockChecker(stage.world)
        self._granted: dict[Attempt, int] = {}  # with the version of its client's map
        self._active: dict[Participant, tuple[ClientProcess, str]] = {}  # with its first znode
        self._registered: list[tuple[ClientProcess, bytes, int]] = []
        self._stall_us = self._stalled_until_us = 0

    def begin(self, step: Step, done: Callable[[], None]) -> None:
        parsed = parse_step(step.words)
        if self._early is not None or parsed.verb not in ("use", "register", "move"):
            super().begin(step, done)
        elif parsed.verb == "move":
            self._stall_us = sum(map(parse_duration_us, parsed.names[1:]))
            super().begin(step._replace(words=("place", TOP[1:], parsed.name)), done)
        else:
            self._clients[step.client].when_alive(partial(self._start, parsed))
            done()

    def _start(self, step: ParsedStep, program: Program) -> None:
        process = program.process
        process.on_enter = partial(self._on_enter, process)
        if step.verb == "register":
            process.spawn(self._register, process)
        elif self._world.now_us < self._scenario.duration_us:
            process.spawn(self._use, process, step.name, parse_duration_us(step.names[1]))

    async def _register(self, process: ClientProcess) -> None:
        with suppress(*CALL_ERRORS):
            path = await process.client.create(f"{TOP}/service-", ephemeral=True, sequential=True)
            assert process.router is not None
            self._registered.append((process, path.encode(), process.router.shards.version))

    async def _use(self, process: ClientProcess, recipe: str, span_us: int) -> None:
        client, world = process.client, self._world
        with suppress(*CALL_ERRORS):  # `_on_change` judges them
            if recipe == "meet":
                await client.barrier(f"{TOP}/barrier", 2).wait(timeout_ms=span_us // MS)
            elif recipe == "member":
                end_us = world.now_us + span_us
                async with client.members(f"{TOP}/members").join(timeout_ms=span_us // MS):
                    await sleep(end_us - world.now_us)
            else:
                lock = client.lock(f"{TOP}/lock", shared=recipe == "shared")
                async with client.semaphore(f"{TOP}/permits", 2) if recipe == "permit" else lock:
                    await sleep(min(span_us, self._scenario.duration_us - world.now_us))

    # ---- watching the run ----------------------------------------------------------------------

    def _on_enter(self, process: ClientProcess, participant: Participant) -> None:
        attempt = Attempt(b"", process, participant)  # type: ignore[arg-type]
        participant.observers.append(partial(self._on_change, attempt))
        self._active[participant] = process, ""

    def _on_change(self, attempt: Attempt) -> None:
        process, hold = attempt.process, attempt.contender
        if isinstance(hold, ContenderCore):
            self._locks.faults_fail_no_waiter(attempt)
            if hold.was_granted and attempt not in self._granted:
                assert process.router is not None
                earlier = [other for other in self._granted if attempt.conflicts_with(other)]
                self._locks.no_two_sure_holders(attempt, earlier)
                self._locks.fences_only_rise(attempt, earlier)
                self._granted[attempt] = process.router.shards.version
                self._counts["grants"] += 1
                self._report_event(process.name, f"holds {hold.parent} with fence {hold.fence}")
            if hold.lost and not process.front.is_closing:
                self.moves_alone_disturb_nobody(f"{attempt} was lost: {hold.lost}")
        if hold.error is not None and not isinstance(hold.error, ClientClosed):
            self.moves_alone_disturb_nobody(f"{attempt} failed: {hold.error}")

    def _sample(self) -> None:
        super()._sample()
        for supervisor in self._supervisors.values():
            supervisor.process.write = partial(self._write, supervisor.process)
        for participant, (process, first) in list(self._active.items()):
            if process.died_us is not None or participant.stage is Stage.OUT:
                del self._active[participant]
            elif not first:
                self._active[participant] = process, participant.path
            elif participant.path != first:
                self.moves_alone_disturb_nobody(f"{process.name} has lost its place at {first}")
        for attempt, version in self._granted.items():
            if attempt.is_sure(self._world.now_ms):
                self.moved_holders_have_their_znode(attempt, version)
                router = attempt.process.router
                if router is not None and router.shards.version > version:
                    self._count_once("holds_moved", attempt)
        for process, path, version in self._registered:
            is_alive = process.died_us is None and not process.front.is_closing
            if is_alive and self._is_gone(path, version + 1, 0):
                self.moves_alone_disturb_nobody(f"{path.decode()} of {process.name} is gone")

    def _write(self, process: ClientProcess, socket: Socket, data: bytes) -> None:
        now_us = self._world.now_us
        if OpCode.FINISH in opcodes_in(data):
            if self._stall_us:
                self._stalled_until_us = min(now_us + self._stall_us, self._scenario.duration_us)
                self._stall_us = 0
                self._counts["stalled_moves"] += 1
            if now_us < self._stalled_until_us:
                process.route.no_dial_until_us = self._stalled_until_us
                socket.stall(self._stalled_until_us, only_replies=False)
        socket.send(data)

    def _trees(self) -> Iterator[Any]:
        return (host.core.service.tree for each in self._clusters for host in each.members())

    def _is_gone(self, path: bytes, version: int, zxid: int) -> bool:
        """Whether a node that has come so far owns this path, and lacks it."""
        return any(
            group.shards.version >= version and group.owns(path) and path not in tree.znodes
            for tree in self._trees()
            if (group := tree.state.group) is not None and tree.zxid >= zxid
        )

    @safety("documentation: groups")
    def moved_holders_have_their_znode(self, attempt: Attempt, version: int) -> str | None:
        """A holder is sure only while its znode exists in whichever group owns it."""
        hold = attempt.contender
        is_gone = self._is_gone(hold.path.encode(), version, hold.fence)
        return f"{attempt} is sure, but {hold.path} is gone" if is_gone else None

    @safety("documentation: groups")
    def moves_alone_disturb_nobody(self, harm: str) -> str | None:
        """Without faults, no hold, place in a queue or ephemeral is lost, and no call fails."""
        is_struck = self._stalled_until_us or any(each.was_struck for each in self._clients)
        is_early = self._first_fault_us is None or self._world.now_us < self._first_fault_us
        return harm if is_early and not is_struck else None

    def _on_settled(self, subject: str, result: str) -> None:
        if not self._stalled_until_us:
            super()._on_settled(subject, result)

    def _open_work(self) -> Iterator[str]:
        yield from super()._open_work()
        for participant, (process, _) in self._active.items():
            yield f"{process.name} is still {participant.stage.value} at {participant.parent}"

    def _left(self) -> Iterator[str]:
        yield from super()._left()
        for tree in self._trees():
            for session in tree.sessions.values():
                if session.standing >= STAGED or session.ephemerals:
                    yield f"a node keeps {session}"
