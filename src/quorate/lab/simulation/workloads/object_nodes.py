"""The nodes of the ``objects`` workload: their code, and the faults of that code.

A node keeps every text of the class that it has been started with, as a data directory does.
"""

from collections import Counter, defaultdict
from functools import partial
from typing import Any, Final

from quorate.lab.simulation.checks.object_copies import CopyChecker
from quorate.lab.simulation.checks.objects import NAME, Call
from quorate.lab.simulation.faults.draft import MS
from quorate.lab.simulation.model.host import Host
from quorate.lab.simulation.model.runners import CONDUCT
from quorate.lab.simulation.workloads.node_settings import server_settings
from quorate.lab.simulation.workloads.workload import Stage
from quorate.objects.classes import register
from quorate.objects.wire import CALL_HEAD
from quorate.replication.state_machine import ApplyContext
from quorate.service.batch import Run
from quorate.service.server import CoordinationServer, ServerSettings
from quorate.simulation.workloads.object_classes import EFFECTS, TEXTS

RETRY_US: Final = 200 * MS
HARM_US: Final = {"slow": 600 * MS, "hang": 60_000 * MS}


class ObjectNodes:
    """Configures the servers, and shows the checker what they do.

    Attributes:
        texts: by node, the index in ``TEXTS`` of the code on its machine.
    """

    def __init__(self, stage: Stage, counts: Counter[str]) -> None:
        self._scenario, self._world, self._cluster, self._checkers, _ = stage
        self._counts = counts
        self._kinds = [register(text, is_checked=False) for text in TEXTS]
        self.checker = CopyChecker(stage.scenario.nodes, self._kinds)
        self.texts = dict.fromkeys(self._cluster.hosts, 0)
        self._kept: dict[int, set[int]] = defaultdict(set)
        self._effects: dict[tuple[int, int], list[int | str | None]] = {}  # by node and tag
        self._checkers.application.on_first = self.checker.on_first

    def settings(self, host: Host, *, is_own: bool) -> ServerSettings:
        """Settings with the code on a node's machine; without ``is_own`` it has another history."""
        node = host.node_id
        kind = self._kinds[self.texts[node] if is_own else 1]
        kept = self._kept[node] if is_own else set(range(len(TEXTS)))
        kept.add(self._kinds.index(kind))
        kinds = [self._kinds[text] for text in sorted(kept)]
        host.on_class_missing = partial(self._on_class_missing, kinds)
        return server_settings(
            self._scenario.settings,
            objects=(kind,),
            kept_names=(NAME.decode(),),
            find_class=lambda _name, number: next(
                (each for each in kinds if number in each.fingerprints()), None
            ),
        )

    def watch(self, host: Host, server: CoordinationServer) -> None:
        """Show the checker what a new server does, and give its runners their faults."""
        node = host.node_id
        runners = host.runners_of(server)
        runners.on_start = partial(self._hook_into, node)
        runners.on_end = partial(self._counts.update, ["runners_ended"])
        self.checker.offered[self._kinds[self.texts[node]].cls].add(node)
        state_machine: Any = server.replica.state_machine
        tree, apply = server.service.tree, state_machine.apply

        def checked_apply(payload: bytes, context: ApplyContext) -> Any:
            result = apply(payload, context)
            self.checker.on_applied(node, tree, context)
            return result

        def ticked(runs: list[Run]) -> None:
            has_trial = bool(server.service.schedule.trials)
            self.checker.on_tick(node, tree, server.replica.applied_index, runs, has_trial)
            tree.host.reports.clear()

        state_machine.apply, tree.host.tick_observer = checked_apply, ticked
        self._restored(node, server)

    def _restored(self, node: int, server: CoordinationServer) -> None:
        tree = server.service.tree
        self._counts["restored"] += bool(tree.host.instances)
        if tree.zxid:  # a witness keeps no state
            self.checker.on_restored(node, tree, server.replica.applied_index)

    def on_turn(self, host: Host, turn: Any) -> None:
        """Note new configurations and installed snapshots."""
        if turn.configuration is not None and (now := turn.configuration.configuration).voters:
            self.checker.stayers &= set(now.members) - set(now.witnesses)
        if turn.install is not None:
            self._restored(host.node_id, host.core)

    # ---- faults of the class -------------------------------------------------------------------

    def spoil(self, call: Call, node: int, effect: str, when: str) -> None:
        """Have a node make something else of a call: at its first try there, later, or always."""
        what = node if effect == "value" else effect
        self._effects[node, call.number] = [
            None if when == "replay" else what,
            None if when == "live" else what,
        ]
        if effect in ("hang", "crash"):
            self.checker.objects.harmful.add(call.number)

    def _hook_into(self, node: int, host: Any) -> None:
        run_command, run_query = host.command, host.query

        def command(instance: Any, path: bytes, call: bytes, *limits: int) -> bytes:
            self._take_effect(node, call)
            try:
                return bytes(run_command(instance, path, call, *limits))
            finally:
                EFFECTS.clear()

        def query(instance: Any, path: bytes, call: bytes) -> bytes:
            self._take_effect(node, call)
            return bytes(run_query(instance, path, call))

        host.command, host.query = command, query

    def _take_effect(self, node: int, call: bytes) -> None:
        method, body = self._kinds[0].method_of(call)
        tag = None if method is None else method.take(body).get("tag")
        if (effects := self._effects.get((node, tag or 0))) is None or tag is None:
            return
        effect = effects.pop(0) if len(effects) > 1 else effects[0]
        if effect == "crash":
            CONDUCT.crash()
        elif effect in HARM_US:
            CONDUCT.spend(HARM_US[str(effect)])
        elif effect is not None:
            EFFECTS[tag] = self.checker.objects.effects[call[: CALL_HEAD.size]] = effect
            self._counts["differed"] += 1

    # ---- the operator --------------------------------------------------------------------------

    def install(self, node: int, down_us: int, text: int | None) -> None:
        """Install a text of the class, or with None keep it; restart the node if it runs."""
        if node not in self.texts:
            return
        if text is not None:
            self.texts[node] = text
        if self._cluster.hosts[node].alive:
            self._cluster.kill(node)
            self._world.after(down_us, partial(self._cluster.restart, node))

    def finish(self) -> None:
        """End the faults of the class; give all nodes the newest text that one has."""
        self._effects.clear()
        newest = max(self.texts.values())
        for node, text in self.texts.items():
            if text != newest:
                self.install(node, 0, newest)

    def _on_class_missing(self, kinds: list[Any], host: Host, error: Exception) -> None:
        """Copy the code that the other nodes have kept."""
        had = {version.cls for kind in kinds for version in kind.versions()}
        is_excused = any(nodes and text not in had for text, nodes in self.checker.offered.items())
        self._checkers.conduct.nodes_stop_only_for_a_fault(host.node_id, str(error), is_excused)
        self._counts["lacked_code"] += 1
        self._kept[host.node_id].update(*self._kept.values())
        self._world.after(RETRY_US, partial(self._cluster.restart, host.node_id))
