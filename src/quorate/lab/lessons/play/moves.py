"""What each command of the playground does to a run.

Invariants:
    * a command that is refused has changed nothing
    * only ``wait`` and ``step`` take virtual time
"""

from typing import Any

from quorate.errors import UsageError
from quorate.lab.lessons.play.language import VERBS, Command
from quorate.lab.lessons.run_state import node_name
from quorate.lab.lessons.scripted_run import ScriptedRun
from quorate.lab.lessons.words import word
from quorate.lab.simulation.faults.actions import Action
from quorate.lab.simulation.model.network import VirtualNetwork
from quorate.lab.simulation.observer import Observer
from quorate.replication.controls import LinkOpened
from quorate.runpage.writer import GROUP_STRIDE

TIME_MAX_US = 300_000_000
STEP_MAX_US = 1_000_000
_POLL_US = 100


class _Numbers(Observer):
    """Keeps the network's number of each recorded message; it is told after the recorder."""

    def __init__(self, run: ScriptedRun) -> None:
        self._run = run

    def in_group(self, group: int) -> Observer:  # noqa: ARG002
        return self

    def on_send(self, number: int, *_: object) -> None:
        if self._run.update():
            self._run.messages[-1].setdefault("number", number)


class Moves:
    """Has a method for each verb, which returns what it did in a sentence."""

    def __init__(self, run: ScriptedRun) -> None:
        self._run = run
        self._landed = 0  # no message before this one is in flight
        self.has_groups = len(run.simulation.clusters) > 1
        run.simulation.observe(_Numbers(run))

    def make(self, command: Command) -> str:
        """Carry out a command.

        Raises:
            UsageError: it is not possible now.
        """
        if VERBS[command.verb].groups == (not self.has_groups):
            others = [verb for verb, each in VERBS.items() if each.groups == self.has_groups]
            raise UsageError(f"the clients of this cluster can {' and '.join(others)}")
        text: str = getattr(self, f"_{command.verb}")(*command.arguments)
        self._run.world.run(0)
        return text

    def in_flight(self) -> dict[int, dict[str, Any]]:
        """The messages that are under way or held, by their number in the recording."""
        messages = self._run.messages
        while self._landed < len(messages) and messages[self._landed]["fate"]:
            self._landed += 1
        numbered = enumerate(messages[self._landed :], self._landed + 1)
        return {number: message for number, message in numbered if not message["fate"]}

    def is_heartbeat(self, message: dict[str, Any]) -> bool:
        """Whether an idle cluster sends this kind of message."""
        return bool(self._run.writer.head["kinds"][message["kind"]][0] == "routine")

    def name_of(self, message: dict[str, Any]) -> str:
        """What the run page writes on its arrow."""
        _, _, *label = self._run.writer.head["kinds"][message["kind"]]
        return str(next(filter(None, label), message["kind"]))

    def links(self, *, held: bool) -> list[tuple[int, int]]:
        """The one-way links that are held, or cut."""
        found = []
        for one in self._run.nodes:
            network = self._run.cluster(one).network
            for other in self._peers(one):
                link = one % GROUP_STRIDE, other % GROUP_STRIDE
                if link in network.clogged() if held else network.is_cut(*link):
                    found.append((one, other))
        return found

    def _peers(self, node: int) -> list[int]:
        group = node // GROUP_STRIDE
        return [each for each in self._run.nodes if each != node and each // GROUP_STRIDE == group]

    def _inject(self, name: str, *nodes: int) -> None:
        numbers = tuple(node % GROUP_STRIDE for node in nodes)
        self._run.simulation.inject(Action(0, name, numbers, nodes[0] // GROUP_STRIDE))

    # ---- time ----------------------------------------------------------------------------------

    def _wait(self, duration_us: int) -> str:
        self._check_time(duration_us)
        self._run.world.run(duration_us)
        return ""

    def _step(self) -> str:
        self._check_time(STEP_MAX_US)
        run, end_us = self._run, self._run.world.now_us + STEP_MAX_US
        events, sent = run.writer.events, len(run.messages)
        seen = len(events)
        while run.world.now_us < end_us:
            run.world.run(_POLL_US)
            run.update()
            news = []
            for _, kind, *fields in events[seen:]:
                sent += kind == "m"
                if kind in ("m", "a", "x"):
                    message = run.messages[sent - 1 - (0 if kind == "m" else fields[0])]
                    news += [] if self.is_heartbeat(message) else [self._tell(kind, message)]
                elif kind == "n" and fields[1].get("c"):
                    news.append(self._tell_commit(fields[0], fields[1]["c"]))
                elif kind == "w" or (kind == "n" and "r" in fields[1]):
                    news.append("")
            if news:
                return "\n".join(filter(None, news))
            seen = len(events)
        return "A second passes with nothing but heartbeats."

    def _check_time(self, duration_us: int) -> None:
        left_us = TIME_MAX_US - self._run.world.now_us
        if duration_us > left_us:
            raise UsageError(
                f"a run lasts at most {TIME_MAX_US // 10**6}s, and {left_us // 1_000 / 1e3:g}s "
                "are left; wait less, or start again"
            )

    # ---- clients -------------------------------------------------------------------------------

    def _write(self, node: int, key: str, value: str) -> str:
        return self._ask(node, f"write {key} {value}")

    def _read(self, node: int, key: str) -> str:
        return self._ask(node, f"read {key}")

    def _ask(self, node: int, text: str) -> str:
        self._check_up(node)
        if not self._run.free_client(node):
            raise UsageError(f"all clients of node {node} wait for answers; let time pass")
        self._run.ask(node, text)
        return f"A client sends `{text}` to node {node}."

    def _transfer(self, source: str, target: str, amount: str) -> str:
        if source == target:
            raise UsageError("name two different accounts")
        return self._begin(f"transfer {source} {target} {amount}")

    def _balance(self, account: str) -> str:
        return self._begin(f"balance {account}")

    def _audit(self) -> str:
        return self._begin("audit")

    def _begin(self, text: str) -> str:
        run: Any = self._run  # a ScriptedGroups
        busy = {request.who for request in run.requests if request.is_waiting}
        for client in range(1, run.simulation.scenario.clients + 1):
            if f"client {client}" not in busy:
                run.begin(client, text)
                return f"Client {client} begins `{text}`."
        raise UsageError("all clients wait for answers; let time pass")

    # ---- nodes ---------------------------------------------------------------------------------

    def _check_up(self, node: int) -> None:
        if not self._run.host(node).alive:
            name = node_name(node)
            raise UsageError(f"node {name} is down; `restart {name}` starts it")

    def _check_running(self, node: int) -> None:
        self._check_up(node)
        if self._run.host(node).paused:
            name = node_name(node)
            raise UsageError(f"node {name} is paused; `resume {name}` lets it continue")

    def _kill(self, node: int) -> str:
        self._check_up(node)
        self._inject("kill", node)
        return f"Node {node_name(node)} is killed."

    def _crash(self, node: int) -> str:
        self._check_up(node)
        self._inject("crash", node)
        return f"Node {node_name(node)} loses power."

    def _restart(self, node: int) -> str:
        host = self._run.host(node)
        if host.alive or host.is_starting:
            raise UsageError(f"node {node_name(node)} is not down")
        if host.retired is not None:
            raise UsageError(f"node {node_name(node)} cannot start again: {host.retired}")
        self._run.restart(node)
        for peer in self._peers(node):  # a leader synchronises a node that has connected again
            if self._run.nodes[peer].role == "leader":
                self._run.host(peer).control(LinkOpened(node % GROUP_STRIDE))
        return f"Node {node_name(node)} starts with what its disk holds."

    def _pause(self, node: int) -> str:
        self._check_running(node)
        self._inject("pause", node)
        return f"Node {node_name(node)} is paused."

    def _resume(self, node: int) -> str:
        if not self._run.host(node).paused:
            raise UsageError(f"node {node_name(node)} is not paused")
        self._inject("resume", node)
        return f"Node {node_name(node)} continues."

    def _timeout(self, node: int) -> str:
        self._check_running(node)
        if self._run.nodes[node].role == "leader":
            raise UsageError(f"node {node_name(node)} leads, and a leader has no election timer")
        host = self._run.host(node)
        self._run.writer.event(f"The timer of node {node_name(node)} is made to expire.", node)
        host.replica.engine.state.timer.deadline_ms = 0
        host.call(lambda core: core.tick(host.clock.now_ms(), host.clock.wall_ms()))
        text = f"The election timer of node {node_name(node)} expires."
        if self._run.nodes[node].leader:
            text += " Nodes that still hear the leader will not support it."
        return text

    # ---- links ---------------------------------------------------------------------------------

    def _check_link(self, one: int, other: int) -> str:
        if other not in self._peers(one):
            raise UsageError("name two different nodes" + " of one group" * self.has_groups)
        return f"nodes {node_name(one)} and {node_name(other)}"

    def _report(self, verb: str, one: int, other: int) -> VirtualNetwork:
        """Record a command for which scenarios have no action; return the network to change."""
        text = f"{verb} {one % GROUP_STRIDE} {other % GROUP_STRIDE}"
        self._run.writer.fault(text, one // GROUP_STRIDE)
        return self._run.cluster(one).network

    def _cut(self, one: int, other: int) -> str:
        ends = self._check_link(one, other)
        if {(one, other), (other, one)} <= {*self.links(held=False)}:
            raise UsageError(f"the link between {ends} is cut already")
        self._report("cut", one, other).partition([one % GROUP_STRIDE], [other % GROUP_STRIDE])
        return f"The link between {ends} is cut."

    def _hold(self, one: int, other: int) -> str:
        self._check_link(one, other)
        self._report("hold", one, other).clog(one % GROUP_STRIDE, other % GROUP_STRIDE)
        return f"Messages from node {node_name(one)} to node {node_name(other)} are held."

    def _mend(self, one: int, other: int) -> str:
        ends, both = self._check_link(one, other), ((one, other), (other, one))
        if not {*both} & {*self.links(held=False), *self.links(held=True)}:
            raise UsageError(f"the link between {ends} is neither cut nor held")
        network = self._report("mend", one, other)
        for sender, receiver in both:
            network.uncut(sender % GROUP_STRIDE, receiver % GROUP_STRIDE)
            network.unclog(sender % GROUP_STRIDE, receiver % GROUP_STRIDE)
        return f"The link between {ends} works again."

    def _isolate(self, node: int) -> str:
        return self._partition((node,))

    def _partition(self, left: tuple[int, ...], right: tuple[int, ...] = ()) -> str:
        right = right or tuple(node for node in self._peers(left[0]) if node not in left)
        if not right or {*left} & {*right}:
            raise UsageError("a partition needs two sides without a common node: `partition 1,2 3`")
        for node in (*left[1:], *right):
            self._check_link(left[0], node)
        sides = tuple(tuple(node % GROUP_STRIDE for node in side) for side in (left, right))
        self._run.simulation.inject(Action(0, "partition", sides, left[0] // GROUP_STRIDE))
        names = (", ".join(map(node_name, side)) for side in (left, right))
        return f"The network is split: {' | '.join(names)}."

    def _heal(self) -> str:
        self._run.simulation.inject(Action(0, "heal"))
        return "All links work."

    def _drop(self, number: str) -> str:
        message = self.in_flight().get(int(number))
        if message is None or "number" not in message:
            raise UsageError(f"no message {number} is in flight between nodes")
        receiver = message["to"]
        self._run.cluster(receiver).network.drop(message["number"], receiver % GROUP_STRIDE)
        return self._tell("x", message)

    def _tell_commit(self, node: int, index: int) -> str:
        entry, committed = (
            word(self._run.writer.head["engine"], it) for it in ("entry", "committed")
        )
        return f"Node {node_name(node)} knows that {entry} {index} is {committed}."

    def _tell(self, fate: str, message: dict[str, Any]) -> str:
        sender, receiver = node_name(message["sender"]), node_name(message["to"])
        if fate == "m":
            return f"Node {sender} sends {self.name_of(message)} to node {receiver}."
        if fate == "a":
            return f"Node {receiver} gets {self.name_of(message)} from node {sender}."
        return f"{self.name_of(message)} from node {sender} to node {receiver} is lost."
