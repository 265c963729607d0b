"""Records a simulated run for the run page.

Recording costs time, so callers record a failure by running its scenario again. Outsiders
(``outsiders.py``) belong to another history: they appear in the list of steps and get no lane.
"""

from collections.abc import Callable
from copy import copy
from functools import partial
from typing import Any

from quorate.consensus.engine import Engine
from quorate.consensus.entry import Recovered
from quorate.lab.campaigns.trial import Failure, Verdict, WorkloadOf, attempt
from quorate.lab.simulation.model.cluster import VirtualCluster
from quorate.lab.simulation.model.host import Host
from quorate.lab.simulation.observer import Observer
from quorate.lab.simulation.properties import Violation
from quorate.lab.simulation.run import Run
from quorate.lab.simulation.scenario import Scenario, Step, format_scenario
from quorate.lab.simulation.situations import SITUATIONS
from quorate.lab.simulation.workloads.catalogue import workload_named
from quorate.replication.state_machine import ApplyContext
from quorate.runpage.labels import Namer, describe_batch
from quorate.runpage.transactions import Transactions
from quorate.runpage.writer import GROUP_STRIDE, RunWriter

ENDLESS = "runs come to an end"
"""A run that violates this property must not be repeated without a time limit."""


def record(
    scenario: Scenario,
    *,
    workload_of: WorkloadOf = workload_named,
    watch: Callable[[Run], None] | None = None,
    with_situations: bool = False,
    **head: Any,
) -> tuple[Verdict, RunWriter]:
    """Run a scenario as ``attempt`` does, and record it; ``head`` is as in ``RunWriter``."""
    recorders: list[Recorder] = []
    lookouts: list[_Lookout] = []

    def attach(run: Run) -> None:
        recorders.append(Recorder(run, scenario=format_scenario(scenario), **head))
        if with_situations:
            lookouts.append(_Lookout(run, recorders[0].writer))
        if watch is not None:
            watch(run)

    verdict = attempt(scenario, workload_of=workload_of, watch=attach)
    if lookouts and not isinstance(verdict, Failure):
        lookouts[0].look()
    recorders[0].finish(verdict)
    return verdict, recorders[0].writer


def record_failure(
    failure: Failure, *, workload_of: WorkloadOf = workload_named, **head: Any
) -> RunWriter | None:
    """Run a failing scenario again and record it; None if it failed by not ending."""
    if failure.broken.name == ENDLESS:
        return None
    verdict, writer = record(failure.scenario, workload_of=workload_of, **head)
    if isinstance(verdict, Failure):
        return writer
    # Code that depends on its process can fail in one run and pass in the next.
    seen = f"(in an earlier run of this scenario, not in the one shown) {failure.detail}"
    writer.events.pop()
    writer.violated(failure.broken.name, failure.broken.claim, seen)
    return writer


class _Lookout(Observer):
    """Adds a step for each rare situation, soon after the run has reached it."""

    _EVERY_US = 50_000

    def __init__(self, run: Run, writer: RunWriter) -> None:
        self._run, self._writer = run, writer
        self._left = {each.name: each.description for each in SITUATIONS}
        self._due_us = 0
        run.observe(self)

    def look(self) -> None:
        for name in self._run.situations():
            if description := self._left.pop(name, ""):
                self._writer.event(f"Rare situation {name}: {description}.")

    def _look_if_due(self, *_: Any) -> None:
        if self._run.world.now_us >= self._due_us:
            self._due_us = self._run.world.now_us + self._EVERY_US
            self.look()

    on_send = on_done = on_event = _look_if_due  # type: ignore[assignment]


class Recorder(Observer):
    """Passes the events of a run to ``writer``.

    Args:
        run: must not have started.
        head: fields of the first line, such as ``title``.
        has_transactions: if not, those across groups are shown from ``follow_transactions`` on.
    """

    def __init__(self, run: Run, *, has_transactions: bool = True, **head: Any) -> None:
        head.setdefault("title", f"Seed {run.scenario.seed}")
        self.writer = RunWriter(lambda: run.world.now_us, judged=True, **head)
        self.writer.label = self._label
        self._clusters, self._cluster = run.clusters, run.cluster
        self._group = 0  # whose nodes it is told of; 0: those of a single cluster
        self._transactions = Transactions(self.writer)
        self._name: Namer | None = None
        self._labels: dict[bytes, str] = {}
        self._messages: dict[int, int] = {}  # the writer's number, by the network's
        self._requests: dict[int, int] = {}  # by client
        self._answers: dict[int, str | None] = {}
        run.observe(self)
        if len(run.clusters) > 1:
            self.writer.head["groups"] = len(run.clusters)
            if has_transactions:
                self.follow_transactions()

    def in_group(self, group: int) -> Observer:
        twin = copy(self)
        vars(twin).update(_group=group, _cluster=self._clusters[group - 1], _messages={})
        return twin

    def follow_transactions(self) -> None:
        """Record the transactions across groups that begin from now on."""
        self._name = self._transactions.name
        for cluster in self._clusters:
            _follow(cluster, self._transactions)

    def _label(self, payload: bytes) -> str:
        return self._labels.get(payload) or describe_batch(payload, name=self._name)

    def _id(self, node: int) -> int:
        return self._group * GROUP_STRIDE + node

    def _named(self, node: int) -> str:
        return f"{self._group}.{node}" if self._group else str(node)

    def finish(self, verdict: Verdict | Violation | None) -> None:
        """Write the last line."""
        if isinstance(verdict, Failure | Violation):
            broken = verdict.broken if isinstance(verdict, Failure) else verdict.property
            self.writer.violated(
                broken.name, broken.claim, verdict.detail, verdict.nodes, verdict.entries
            )
        else:
            self.writer.end("No property was violated.")

    def wrap_engine(self, node: int, engine: Engine, recovered: Recovered) -> Engine:
        return self.writer.watch(self._id(node), engine, recovered)

    def on_outsider(self, node: int, description: str) -> None:
        self.writer.event(f"Another node {self._named(node)} starts: {description}.")

    def on_not_up(self, node: int, reason: str) -> None:
        self.writer.down(self._id(node))  # it may have got as far as creating its engine
        self.writer.event(f"Node {self._named(node)} {reason}.", self._id(node))

    def on_down(self, node: int, reason: str) -> None:
        self.writer.down(self._id(node), reason)

    def on_pause(self, node: int, *, is_paused: bool) -> None:
        (self.writer.paused if is_paused else self.writer.resumed)(self._id(node))

    def on_send(self, number: int, sender: int, receiver: int, channel: int, data: bytes) -> None:
        hosts = self._cluster.hosts
        if sender in hosts and receiver in hosts and hosts[sender].alive:
            ends = self._id(sender), self._id(receiver)
            self._messages[number] = self.writer.sent(*ends, channel, data)

    def on_fate(self, number: int, receiver: int, fate: str) -> None:
        message = self._messages.get(number)
        if message is None:
            return
        if fate != "arrived":
            self.writer.lost(message, fate)
        elif self._cluster.hosts[receiver].alive:
            self.writer.arrived(message)
        else:
            self.writer.lost(message, "down")

    def on_links(self) -> None:
        nodes, is_cut = self._cluster.hosts, self._cluster.network.is_cut
        links = [(a, b) for a in nodes for b in nodes if a != b and is_cut(a, b)]
        self.writer.cut([(self._id(a), self._id(b)) for a, b in links], self._group)

    def on_fault(self, description: str) -> None:
        match description.split(" ", 2):
            case ["group", group, action]:
                self.writer.fault(action, int(group))
            case _:
                self.writer.fault(description, self._group)

    def on_faults_ended(self) -> None:
        if self._group <= 1:
            self.writer.faults_ended()

    def on_dial(self, connection: int, who: str) -> None:
        self._transactions.senders[connection] = who

    def on_request(self, step: Step) -> None:
        self._requests[step.client] = self.writer.request(step.client, " ".join(step.words))

    def on_command(self, words: tuple[str, ...], command: bytes) -> None:
        match words:
            case ("write", key, value):
                self._labels[command] = f"{key}={value}"
            case _:
                self._labels[command] = " ".join(words).removeprefix("do ")

    def on_answer(self, client: int, answer: str | None) -> None:
        self._answers[client] = answer

    def on_done(self, step: Step) -> None:
        self.writer.reply(self._requests[step.client], self._answers.pop(step.client, ""))

    def on_event(self, who: str, what: str) -> None:
        self.writer.event(f"{who.capitalize()} {what}.")


def _follow(cluster: VirtualCluster, transactions: Transactions) -> None:
    """Show ``transactions`` a group's batches, and its trees after each turn."""
    checker, group = cluster.checkers.application, cluster.group
    on_first = checker.on_first

    def before_batch(payload: bytes, context: ApplyContext) -> None:
        transactions.committed(group, context.index, payload)
        on_first(payload, context)

    def after_turn(on_turn: Callable[[Host, Any], None], host: Host, turn: Any) -> None:
        transactions.applied(group, host.replica.applied_index, host.core.service.tree)
        on_turn(host, turn)

    checker.on_first = before_batch
    for host in cluster.hosts.values():
        host.on_turn = partial(after_turn, host.on_turn)
