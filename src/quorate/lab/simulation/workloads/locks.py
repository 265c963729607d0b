"""The ``locks`` workload: quorate's own client contends for locks, permits and a leadership.

Servers and the client's core are the production code. A holder checks that it is sure, works for a
while, and then writes without checking again, so that some writes come late. They go to an external
store that checks fences, and with ``guarded`` also into the tree, under the hold. With ``stop`` the
work is a block that the client knows of, and it goes on for a while after its hold has ended.

``lock_steps.py`` defines the syntax of steps. No step blocks its client's next one.

Invariant: when the faults end, holders release at once and every waiter must still get its turn.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from quorate.client.core import requests
from quorate.client.core.contender import ContenderCore
from quorate.client.core.effects import SessionSettings
from quorate.client.core.participant import Stage as ContenderStage
from quorate.client.errors import NoNode
from quorate.client.values import OPEN_ACL, State
from quorate.lab.simulation.checks.barriers import BarrierChecker, Party
from quorate.lab.simulation.checks.lock_progress import SAMPLE_US, LockProgressChecker
from quorate.lab.simulation.checks.locks import Attempt, LockChecker
from quorate.lab.simulation.faults.draft import MS, SECOND
from quorate.lab.simulation.model.client_process import ClientProcess
from quorate.lab.simulation.model.host import Host
from quorate.lab.simulation.model.links import LinkQuality
from quorate.lab.simulation.model.sockets import Route
from quorate.lab.simulation.properties import liveness
from quorate.lab.simulation.scenario import Step
from quorate.lab.simulation.workloads.lock_parties import Parties
from quorate.lab.simulation.workloads.lock_plan import draw_steps
from quorate.lab.simulation.workloads.lock_steps import FAULTS, LockStep, parse_step
from quorate.lab.simulation.workloads.node_settings import server_settings
from quorate.lab.simulation.workloads.servers import ServerWorkload
from quorate.lab.simulation.workloads.workload import Stage
from quorate.service.server import CoordinationServer, ServerSettings

WORK_US: Final = 600 * MS
"""Longest time between a holder's check and its write."""

EXIT_US: Final = 100 * MS
"""Longest time from the end of a client to the end of its process."""


class LocksWorkload(ServerWorkload):
    """Programs that use locks, elections and barriers."""

    plan = staticmethod(draw_steps)
    parse_step = staticmethod(parse_step)

    def enter(self, stage: Stage) -> None:
        """Set up the checkers. A client's process starts with its first step."""
        super().enter(stage)
        self._locks = LockChecker(stage.world)
        self._barriers = BarrierChecker()
        self._progress = LockProgressChecker(stage.cluster, self._locks, self._barriers)
        self._options: dict[int, dict[str, int]] = {}  # of each client's next process
        self._processes: dict[int, ClientProcess] = {}
        self._active: dict[Attempt, LockStep] = {}
        self._parties = Parties(
            stage.world, self._barriers, self._progress, self._counts, self._report_event
        )

    def _settings(self, host: Host) -> ServerSettings:  # noqa: ARG002
        # The path of an unused lock is deleted soon.
        return server_settings(
            self._scenario.settings, reap_interval_ms=1_000, ttl_interval_ms=1_000
        )

    def _watch(self, host: Host, server: CoordinationServer) -> None:  # noqa: ARG002
        self._barriers.listen_to(server.service.tree, server.service.watches)

    def on_turn(self, host: Host, turn: Any) -> None:
        """Show the checker a node's tree, then send the node's replies."""
        self._locks.on_tree(host.core.service.tree)
        self._barriers.on_turn()
        super().on_turn(host, turn)

    def begin(self, step: Step, done: Callable[[], None]) -> None:
        """Start a step; a dead process skips it."""
        parsed = parse_step(step.words)
        if parsed.verb == "settings":
            self._options[step.client] = parsed.options
        if not self._processes:
            self._sample()
        process = self._processes.get(step.client) or self._start(step.client)
        if parsed.verb in FAULTS:
            self._strike(self._holder_of(parsed.path) or step.client, parsed)
        else:
            if parsed.verb == "cancel":
                process = self._processes[self._holder_of(parsed.path) or step.client]
            process.after(0, partial(self._perform, process, parsed))
        done()

    def _sample(self) -> None:
        # Let healthy peer links keep order, as TCP does. A forwarded write that overtakes another
        # is resent only after an election timeout, and no deadline could be checked.
        if self._cluster.network.quality == LinkQuality():
            self._cluster.network.quality = LinkQuality(ordered=True)
        self._locks.sessions_outlast_their_leases()
        self._progress.sample(self._active, self._parties.active)
        self._world.after(SAMPLE_US, self._sample)

    def _limited(self, duration_us: int) -> int:
        """The duration, cut off at the end of the faults."""
        return max(0, min(duration_us, self._scenario.duration_us - self._world.now_us))

    # ---- processes and their faults ------------------------------------------------------------

    def _start(self, client: int, calls: tuple[LockStep, ...] = ()) -> ClientProcess:
        options, name = self._options.get(client, {}), f"client {client}"
        settings = SessionSettings(
            self._endpoints(),
            timeout_ms=options.get("timeout", 1_500 * MS) // MS,
            request_timeout_ms=options.get("request", 30 * SECOND) // MS,
            exactly_once=False if "unnumbered" in options else None,
            hangup_timeout_ms=options["hangup"] // MS if "hangup" in options else None,
        )
        former = self._processes.get(client)
        rng = former.route.rng if former else self._world.rng(name)
        route = Route(f"10.1.0.{client}", rng, has_proxy="proxy" in options)
        process = self._processes[client] = ClientProcess(name, settings, self._sockets, route)
        self._locks.processes.append(process)
        for call in calls:
            process.after(0, partial(self._contend, process, call))
        return process

    def _holder_of(self, path: str) -> int | None:
        holders = [
            each.process
            for each in self._active
            if each.contender.parent == path and each.contender.stage is ContenderStage.HOLDING
        ]
        return next((client for client, each in self._processes.items() if each in holders), None)

    def _strike(self, client: int, step: LockStep) -> None:
        process, verb, now_us = self._processes[client], step.verb, self._world.now_us
        # A paused client would notice a reset later than its node: docs/sessions.md excludes that.
        if process.died_us is not None or (verb == "reset" and process.is_paused):
            return
        self._counts["client_faults"] += 1
        self._report_event(process.name, f"fault: {verb}")
        route, until_us = process.route, now_us + self._limited(step.options.get("for", 0))
        if verb in ("kill", "crash"):
            self._end(client, until_us, hangs_up=verb == "kill")
            return
        if verb == "close":
            process.after(0, partial(self._close, client, until_us))
            return
        lag_us = step.options.get("by", 0)
        process.disturbed_until_us = max(process.disturbed_until_us, until_us + lag_us)
        if verb == "pause":
            process.loop.pause(until_us)
        elif verb == "lag":
            route.lag_us, route.lag_until_us = lag_us, until_us
        elif verb != "stall":
            route.no_dial_until_us = max(route.no_dial_until_us, until_us)
        for socket in process.open_sockets():
            if verb == "reset":
                socket.reset()
            elif verb in ("cut", "stall", "deafen"):
                socket.stall(until_us, only_replies=verb == "deafen")

    def _close(self, client: int, restart_us: int) -> None:
        process = self._processes[client]

        def exit_if_closed() -> None:
            if process.core.state is State.CLOSED:
                self._end(client, restart_us, hangs_up=True)
            else:
                process.after(EXIT_US, exit_if_closed)

        if not process.core.is_closing:
            if any(each.process is process and each.contender.is_at_work for each in self._active):
                self._counts["closings_waited"] += 1
            process.core.close(self._world.now_ms)
            process.after(EXIT_US, exit_if_closed)

    def _end(self, client: int, restart_us: int, *, hangs_up: bool) -> None:
        """End a process; its successor repeats the calls that were in progress."""
        process = self._processes[client]
        process.die(hangs_up=hangs_up)
        self._locks.processes.remove(process)
        self._parties.forget(process)
        own = [attempt for attempt in self._active if attempt.process is process]
        calls = tuple(self._active.pop(attempt) for attempt in own)

        def restart() -> None:
            self._start(client, calls)

        self._world.at(restart_us, restart)

    # ---- programs ------------------------------------------------------------------------------

    def _perform(self, process: ClientProcess, step: LockStep) -> None:
        if step.verb in ("lock", "lead"):
            self._contend(process, step)
        elif step.verb == "meet":
            wait_us = self._limited(step.options.get("wait", self._scenario.duration_us))
            self._parties.wait(process, step.path, step.options.get("parties", 2), wait_us)
        elif step.verb == "release":
            self._parties.cancel(process, step.path)
            for attempt in self._attempts_of(process, step.path):
                self._leave(attempt)
        elif step.verb == "cancel":
            process.core.tick(self._world.now_ms)
            for attempt in self._attempts_of(process, step.path):
                if attempt.contender.worker is None:
                    self._leave(attempt)
                else:
                    self._counts["cancels_waited"] += 1
                    self._report_event(process.name, f"cancels its work under {step.path}")
                    attempt.contender.retire()
        elif step.verb == "delete":
            queue = [each for each in self._locks.queues.get(step.path, ()) if not each.is_marker]
            for child in queue[step.options.get("place", 1) - 1 :][:1]:
                self._locks.deleted.add(child.path)
                delete = requests.delete(child.path.encode(), child.path, None)
                process.submit(delete, partial(self._count, "deleted"))
        elif step.verb == "litter":
            path = f"{step.path}/litter__lock__"
            part = requests.create_part(path.encode(), b"", OPEN_ACL, sequential=True)
            process.submit(requests.create(part, path.encode(), path), lambda _error: None)

    def _count(self, name: str, error: Exception | None) -> None:
        self._counts[name] += error is None

    def _attempts_of(self, process: ClientProcess, path: str) -> list[Attempt]:
        return [
            each
            for each in self._active
            if each.process is process and each.contender.parent == path and not each.is_over
        ]

    def _contend(self, process: ClientProcess, step: LockStep) -> None:
        """Start an attempt. A process has one candidate, or two tasks that want a lock."""
        count_max = 1 if step.verb == "lead" else 2
        if len(self._attempts_of(process, step.path)) >= count_max or not self._limited(1):
            return
        options, note = step.options, b"%d" % len(self._locks.attempts)
        contender = ContenderCore(
            step.path,
            note=note,
            shared="shared" in options,
            permits=options.get("permits", 1),
            delay_ms=options.get("delay", 0) // MS,
            wait="try" not in options,
        )
        attempt = Attempt(note, process, contender)
        self._active[attempt] = step
        self._locks.on_enter(attempt)
        contender.observers.append(partial(self._on_change, attempt, step))
        process.enter(contender)
        if "wait" in options:
            process.after(options["wait"], partial(self._cancel, attempt))

    def _on_change(self, attempt: Attempt, step: LockStep) -> None:
        process, contender = attempt.process, attempt.contender
        self._locks.faults_fail_no_waiter(attempt)
        if contender.was_granted and not attempt.is_granted:
            attempt.is_granted, attempt.session_id = True, process.core.session.id
            contender.worker = attempt if "stop" in step.options else None
            self._counts["grants"] += 1
            self._report_event(process.name, f"holds {step.path} with fence {contender.fence}")
            self._locks.on_grant(
                attempt, self._progress.is_disturbed, are_dates_right=not self._scenario.actions
            )
            hold_us = self._limited(step.options.get("hold", SECOND))
            process.after(0, partial(self._work, attempt, step))
            process.after(hold_us, partial(self._finish, attempt))
        has_ended = contender.stage in (ContenderStage.LEAVING, ContenderStage.OUT)
        stop_us = self._limited(step.options.get("stop", 0))
        if has_ended and not attempt.is_over and contender.worker is not None:
            attempt.stopping_since_us = self._world.now_us
            self._counts["work_overdue"] += stop_us > process.core.lease.span_ms * MS
            process.after(stop_us, partial(self._leave, attempt))
        if contender.lost and not attempt.is_over:
            self._counts["lost"] += 1
            self._report_event(process.name, f"has lost {step.path}: {contender.lost}")
            self._progress.only_faults_end_a_hold(attempt)
            if step.verb == "lead":  # like a cancelled task; a lock's thread runs on
                process.after(0, partial(self._finish, attempt))
                process.after(stop_us, partial(self._contend, process, step))
        attempt.is_over = has_ended
        if contender.stage is ContenderStage.OUT:
            self._active.pop(attempt, None)

    def _cancel(self, attempt: Attempt) -> None:
        if not attempt.is_granted:
            self._counts["cancelled"] += 1
            self._leave(attempt)

    def _finish(self, attempt: Attempt) -> None:
        if attempt.stopping_since_us is None:
            self._leave(attempt)

    def _leave(self, attempt: Attempt) -> None:
        is_retired = attempt.stopping_since_us is not None and not attempt.contender.lost
        attempt.stopping_since_us = None
        if is_retired or attempt.is_sure(self._world.now_ms):
            attempt.is_released = True
            self._report_event(attempt.process.name, f"releases {attempt.contender.parent}")
        attempt.process.core.leave(attempt.contender, self._world.now_ms)

    def _work(self, attempt: Attempt, step: LockStep) -> None:
        if attempt.is_sure(self._world.now_ms):
            self._locks.sure_holders_have_their_znode(attempt)
            process = attempt.process
            process.after(process.route.rng.draw(WORK_US), partial(self._write, attempt, step))

    def _write(self, attempt: Attempt, step: LockStep) -> None:
        contender = attempt.contender
        if contender.permits == 1 and not contender.shared:
            self._counts["fenced"] += 1
            self._locks.on_store(attempt)
        if "guarded" in step.options:
            change = requests.set_data(step.path.encode(), step.path, attempt.note, None)
            multi = requests.Multi([contender.guard(), change], first=-1)
            multi.is_bound = True
            attempt.process.submit(multi, self._on_guarded)
        self._work(attempt, step)

    def _on_guarded(self, error: Exception | None) -> None:
        self._count("acknowledged", error)
        self._counts["guard_refused"] += isinstance(error, NoNode)

    # ---- the end -------------------------------------------------------------------------------

    def _znodes(self) -> list[str]:
        queues = self._locks.queues.values()
        paths = [child.path for queue in queues for child in queue if not child.is_marker]
        return [*paths, *(path.decode() for path in self._barriers.znodes)]

    def is_settled(self) -> bool:
        """Whether all attempts have ended, their znodes are gone and the replicas are equal."""
        if self._active or self._parties.active or self._znodes():
            return False
        return len({server.service.tree.digest() for server in self._cores()}) == 1

    def check(self) -> None:
        self.all_queues_drain()

    @liveness("Paxos Made Live §5.1")
    def all_queues_drain(self) -> str | None:
        """Once faults stop, every waiter gets its lock, and no contender's znode remains."""
        return None if self.is_settled() else self._describe_overdue()

    def describe(self) -> str:
        nodes = [
            f"node {host.node_id}: zxid {host.core.service.tree.zxid}, {host.replica.leadership}"
            for host in self._cluster.members()
        ]
        active: list[Attempt | Party] = [*self._active, *self._parties.active]
        attempts = [f"{each}; {each.process.core.last_failure}" for each in active]
        return "\n".join([*nodes, *attempts, *self._znodes()])

    def counters(self) -> dict[str, int]:
        return {
            "attempts": len(self._locks.attempts),
            **self._counts,
            "fence_refused": self._locks.refused,
            "strict_seconds": self._progress.strict_us // SECOND,
        }
