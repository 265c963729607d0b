"""The ``tree`` workload: complete servers, and clients that speak ZooKeeper's wire protocol.

Servers and codecs are the production code. Clients contend for a few znodes, set watches, hold
ephemerals, sleep, die and change nodes. ``checks/client_guarantees.py`` checks each reply
against a model that shares no code with the tree (``checks/tree_log.py``).

``tree_steps.py`` defines the syntax of steps.

Invariant: after the faults end, clients start no requests but keep their sessions.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from quorate.checking.explain import explain
from quorate.checking.history import History, Operation
from quorate.checking.linearizability import check
from quorate.checking.models.catalogue import model_named
from quorate.checking.verdict import Budget
from quorate.lab.simulation.checks.client_guarantees import SessionChecker
from quorate.lab.simulation.checks.tree_log import ObservedServer, TreeLog
from quorate.lab.simulation.checks.tree_model import Facts
from quorate.lab.simulation.model.host import Host
from quorate.lab.simulation.properties import liveness, safety
from quorate.lab.simulation.scenario import Step
from quorate.lab.simulation.workloads.node_settings import server_settings
from quorate.lab.simulation.workloads.servers import ServerWorkload
from quorate.lab.simulation.workloads.tree_history import history_of
from quorate.lab.simulation.workloads.tree_plan import draw_steps
from quorate.lab.simulation.workloads.tree_sessions import SimulatedSession
from quorate.lab.simulation.workloads.tree_steps import READS, ClientControl, parse_step
from quorate.lab.simulation.workloads.workload import Stage
from quorate.service.server import ServerSettings
from quorate.tree.store.znode import Znode
from quorate.tree.tree import Tree

CONFIGURATIONS_MAX: Final = 6_000
"""Search budget per path: most need a few hundred; exhausting it takes half a second."""


class TreeWorkload(ServerWorkload):
    """Clients of coordination servers.

    Attributes:
        clients: by number.
        log: the reference model.
        observer: checks everything that clients send and receive.
    """

    plan = staticmethod(draw_steps)
    parse_step = staticmethod(parse_step)

    def enter(self, stage: Stage) -> None:
        super().enter(stage)
        scenario = stage.scenario
        self.log = TreeLog()
        self._is_fresh = bool(scenario.settings.fresh_reads)
        self.observer = SessionChecker(self.log, is_fresh=self._is_fresh)
        self._undecided = 0
        self._checkers.application.on_first = self.log.take
        self._make_server = partial(ObservedServer, log=self.log)
        self.clients = {
            number: SimulatedSession(number, self._sockets, self.observer)
            for number in range(1, scenario.clients + 1)
        }

    def _settings(self, host: Host) -> ServerSettings:  # noqa: ARG002
        return server_settings(
            self._scenario.settings,
            chunk_bytes=600,
            send_bytes_per_second=20_000,
            session_timeout_min_ms=500,
            session_timeout_max_ms=10_000,
            handshake_timeout_ms=2_000,
            overload_bytes=1_500,
        )

    def begin(self, step: Step, done: Callable[[], None]) -> None:
        client, does = self.clients[step.client], parse_step(step.words)
        if not isinstance(does, ClientControl):
            if self._world.observers:
                done = partial(self._report, step.client, len(self.observer.requests), done)
            client.ask(does, done)
        elif does.verb == "sleep":
            client.sleep(does.number, done)
        else:
            if does.verb == "open":
                client.wanted_us = does.number
            elif does.verb == "die":
                client.die()
            else:
                client.move(min(does.number, len(self._cluster.hosts)))
            done()

    def _report(self, client: int, first: int, done: Callable[[], None]) -> None:
        """Tell the run's observers the replies to a client's requests from number ``first`` on."""
        sent = [each for each in self.observer.requests[first:] if each.client == client]
        answer = "; ".join(each.describe_reply() for each in sent) or "not sent, no connection"
        is_unknown = bool(sent) and all(each.reply is None for each in sent)
        for observer in self._world.observers:
            observer.on_answer(client, None if is_unknown else answer)
        done()

    # ---- the end -------------------------------------------------------------------------------

    def _trees(self) -> list[tuple[int, Tree]]:
        return [(server.node_id, server.service.tree) for server in self._cores()]

    def _wanted_sessions(self) -> list[int]:
        return sorted(client.session_id for client in self.clients.values() if client.wants)

    def is_settled(self) -> bool:
        """Whether clients are idle, replicas are equal and dead clients' sessions have ended."""
        servers = self._cores()
        return (
            all(client.is_at_rest for client in self.clients.values())
            and sorted(self.log.sessions) == self._wanted_sessions()
            and len({server.replica.applied_index for server in servers}) == 1
            and len({server.service.tree.digest() for server in servers}) == 1
            and any(server.replica.leadership.established for server in servers)
            and not any(server.configuration().is_changing for server in servers)
            and not any(self._lost_watches())
        )

    def _lost_watches(self) -> list[str]:
        lost = []
        for client in self.clients.values():
            watch = self.observer.overdue(client, self.log.model.zxid)
            if watch is not None:
                lost.append(f"{client.describe()}: {watch.kind} of {watch.path.decode()}")
        return lost

    def check(self) -> None:
        self.clients_come_to_rest()
        for node, tree in self._trees():
            self.ephemerals_live_as_long_as_their_session(node, tree)
            self.replicas_hold_what_the_log_says(node, tree)
        requests = self.observer.requests
        paths = sorted({ask.path for each in requests for ask in (each.ask, *each.ask.parts)})
        last = [
            self._last_read(node, path, tree.znodes.get(path))
            for node, tree in self._trees()
            for path in paths
            if path
        ]
        history = history_of(requests, last, is_fresh=self._is_fresh)
        self.tree_answers_are_linearizable(history)

    def _last_read(self, node: int, path: bytes, znode: Znode | None) -> Operation:
        result: Any = "no-node"
        if znode is not None:
            result = (znode.data.decode() if znode.data is not None else None, znode.version)
        invoked, returned = self.observer.next_position(), self.observer.next_position()
        process = f"last read on node {node}"
        return Operation(process, "get", path.decode(), None, result, invoked, returned)

    def describe(self) -> str:
        lines = [client.describe() for client in self.clients.values()]
        lines.append(f"sessions {[f'{each:#x}' for each in self.log.sessions]}")
        lines += self._describe_nodes(
            lambda server: f"zxid {server.service.tree.zxid}, {server.replica.statistics()}"
        )
        return "\n".join([*lines, *self._lost_watches()])

    def counters(self) -> dict[str, int]:
        requests = self.observer.requests
        return {
            "requests": len(requests),
            "acknowledged": sum(1 for each in requests if each.reply and not each.reply.error),
            "reads": sum(1 for each in requests if each.reply and each.ask.verb in READS),
            "unknown": self.observer.unknown,
            "events": self.observer.events,
            "transactions": self.log.model.zxid,
            "sessions": len(self.log.ended) + len(self.log.sessions),
            "expired": self.log.expired,
            "refused": self.observer.refused,
            "again": self.observer.again,
            "undecided": self._undecided,
        }

    # ---- properties ----------------------------------------------------------------------------

    @liveness("Paxos Made Live §5.1")
    def clients_come_to_rest(self) -> str | None:
        """Once faults stop, clients have sessions, answers and events, and replicas are equal.

        Abandoned sessions have expired.
        """
        return None if self.is_settled() else self._describe_overdue()

    @safety("ZooKeeper §2.2")
    def ephemerals_live_as_long_as_their_session(self, node: int, tree: Tree) -> str | None:
        """An ephemeral znode exists while its session does, and no longer."""
        sessions = self._wanted_sessions()
        for path, znode in tree.znodes.items():
            if znode.ephemeral_owner > 0 and znode.ephemeral_owner not in sessions:
                owner = f"session {znode.ephemeral_owner:#x}"
                return f"node {node} still has {path.decode()}; {owner} is over"
        for session_id in sessions:
            for path in self.log.model.ephemerals.get(session_id, ()):
                if path not in tree.znodes:
                    return f"node {node} lost {path.decode()}; session {session_id:#x} lives"
        return None

    @safety("Schneider 1990")
    def replicas_hold_what_the_log_says(self, node: int, tree: Tree) -> str | None:
        """Every replica's tree equals the reference model after the whole log."""
        model = self.log.model
        if tree.zxid != model.zxid or sorted(tree.sessions) != sorted(self.log.sessions):
            return f"node {node} is at zxid {tree.zxid} with other sessions than at {model.zxid}"
        for path in sorted({*tree.znodes, *model.znodes}):
            znode, expected = tree.znodes.get(path), model.facts_at(path, model.zxid)
            if (
                znode is None
                or expected is None
                or _facts(path, znode) != expected._replace(names=tuple(sorted(expected.names)))
            ):
                found = None if znode is None else _facts(path, znode)
                return f"node {node} has {found} at {path.decode()}; it is {expected}"
        return None

    @safety("Herlihy & Wing 1990")
    def tree_answers_are_linearizable(self, history: History) -> str | None:
        """One order of all writes, and of reads that must be fresh, explains every answer."""
        budget, model = Budget(configurations_max=CONFIGURATIONS_MAX), model_named("znode")
        paths: dict[str, list[Operation]] = {}
        for operation in history.operations:
            paths.setdefault(operation.key, []).append(operation)
        for operations in paths.values():  # each path has its own budget
            verdict = check(History(operations), model, budget=budget)
            if verdict.counterexample is not None:
                return f"no order explains them\n{explain(verdict.counterexample, model)}"
            self._undecided += len(verdict.undecided)
        return None


def _facts(path: bytes, znode: Znode) -> Facts:
    """A znode of the tree under test, as the model describes one."""
    skip = len(path) + (path != b"/")
    children = tuple(sorted(child[skip:] for child in znode.children or ()))
    return Facts(
        znode.data or b"",
        znode.czxid,
        znode.mzxid,
        znode.version,
        znode.cversion,
        znode.ephemeral_owner,
        znode.pzxid,
        children,
    )
