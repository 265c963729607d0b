"""The nodes of the ``objects`` workload: their release, their code, and the faults of that code.

A node keeps every text of the class that it has been started with, as a data directory does.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from dataclasses import replace
from functools import partial
from typing import Any, Final

from quorate.errors import ReleaseTooOld
from quorate.lab.simulation.checks.object_copies import CopyChecker
from quorate.lab.simulation.checks.objects import NAME, Call
from quorate.lab.simulation.faults.draft import MS
from quorate.lab.simulation.model.host import Host
from quorate.lab.simulation.workloads.node_settings import server_settings
from quorate.lab.simulation.workloads.workload import Stage
from quorate.objects.classes import register
from quorate.replication.log_state import LEVEL_MAX, LEVEL_WITH_OBJECTS
from quorate.replication.state_machine import ApplyContext
from quorate.service.batch import Run
from quorate.service.server import CoordinationServer, ServerSettings
from quorate.simulation.workloads.object_classes import EFFECTS, TEXTS

RETRY_US: Final = 200 * MS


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
        is_old = any(step.words[0] == "renew" for step in stage.scenario.steps)
        self._old = set(range(1, stage.scenario.nodes + 1) if is_old else ())
        self._kept: dict[int, set[int]] = defaultdict(set)
        self._effects: dict[int, dict[int, int | str]] = defaultdict(dict)  # by node and tag
        self._next_effects: dict[tuple[int, int], int | str | None] = {}
        self._tokens: list[int] = []  # of the calls that a node has tried in this batch
        self._checkers.application.on_first = self._on_first

    def settings(self, host: Host, *, is_own: bool) -> ServerSettings:
        """Settings with the code on a node's machine; without ``is_own`` it has another history."""
        node = host.node_id
        kind = self._kinds[self.texts[node] if is_own else 1]
        kept = self._kept[node] if is_own else set(range(len(TEXTS)))
        kept.add(self._kinds.index(kind))
        kinds = [self._kinds[text] for text in sorted(kept)]
        host.on_class_missing = partial(self._on_class_missing, kinds)
        level = LEVEL_WITH_OBJECTS if is_own and node in self._old else LEVEL_MAX
        settings = server_settings(
            self._scenario.settings,
            objects=(kind,),
            kept_names=(NAME.decode(),),
            find_class=lambda _name, number: next(
                (each for each in kinds if number in each.fingerprints()), None
            ),
        )
        return replace(settings, replica=replace(settings.replica, level_max=level))

    def watch(self, node: int, server: CoordinationServer) -> None:
        """Show the checker what a new server does."""
        self.checker.offered[self._kinds[self.texts[node]].cls].add(node)
        state_machine: Any = server.replica.state_machine
        tree, apply = server.service.tree, state_machine.apply

        def checked_apply(payload: bytes, context: ApplyContext) -> Any:
            EFFECTS.update(self._effects[node])
            self._tokens.clear()
            try:
                result = apply(payload, context)
            finally:
                EFFECTS.clear()
            self.checker.on_applied(node, tree, context, self._tokens)
            return result

        def ticked(runs: list[Run]) -> None:
            self.checker.on_tick(node, tree, server.replica.applied_index, runs)
            reports = tree.host.reports
            self._counts["repaired"] += sum(event == "object_repaired" for event, _ in reports)
            reports.clear()

        state_machine.apply, tree.host.tick_observer = checked_apply, ticked
        tree.host.observer = partial(self._on_tried, node)
        self._restored(node, server, is_own=True)

    def _restored(self, node: int, server: CoordinationServer, *, is_own: bool) -> None:
        tree = server.service.tree
        self._counts["restored"] += bool(tree.host.instances)
        if tree.zxid:  # a witness keeps no state
            self.checker.on_restored(node, tree, server.replica.applied_index, is_own=is_own)

    def _on_first(self, payload: bytes, context: ApplyContext) -> None:
        effects = dict(EFFECTS)
        EFFECTS.clear()
        self.checker.on_first(payload, context)
        EFFECTS.update(effects)

    def on_turn(self, host: Host, turn: Any) -> None:
        """Note new configurations and installed snapshots."""
        if turn.configuration is not None and (now := turn.configuration.configuration).voters:
            witnesses = set(now.witnesses)
            self.checker.on_members(set(now.members) - witnesses, len(set(now.voters) - witnesses))
        if turn.install is not None:
            self._restored(host.node_id, host.core, is_own=False)

    # ---- faults of the class -------------------------------------------------------------------

    def spoil(self, call: Call, node: int, effect: str, when: str) -> None:
        """Have a node make something else of a ``shaky`` call: at first, later, or always."""
        what = node if effect == "value" else effect
        if when != "replay":
            self._effects[node][call.number] = what
        if when != "always":
            self._next_effects[node, call.number] = what if when == "replay" else None
        # A method that rests on one node is put off there for every object.
        self.checker.spoiled[b"" if effect == "spin" else call.path].add(node)

    def _on_tried(self, node: int, *tried: Any) -> None:
        self._tokens.append(tried[-1])
        tag = self.checker.objects.calls[tried[-1]].number
        if (node, tag) in self._next_effects:
            effect = self._next_effects.pop((node, tag))
            for effects in (self._effects[node], EFFECTS):
                effects.pop(tag, None)
                effects.update({} if effect is None else {tag: effect})

    # ---- the operator --------------------------------------------------------------------------

    def install(self, node: int, down_us: int, text: int | None) -> None:
        """Install a text of the class, or with None this release; restart the node if it runs."""
        if node not in self.texts:
            return
        if text is None:
            self._old.discard(node)
        else:
            self.texts[node] = text
        if self._cluster.hosts[node].alive:
            self._cluster.kill(node)
            self._world.after(down_us, partial(self._cluster.restart, node))

    def finish(self) -> None:
        """End the faults of the class; give all nodes this release, and the newest text of one."""
        self._effects.clear()
        self._next_effects.clear()
        newest = max(self.texts.values())
        for node, text in self.texts.items():
            if text != newest or node in self._old:
                self._old.discard(node)
                self.install(node, 0, newest)

    def _on_class_missing(self, kinds: list[Any], host: Host, error: Exception) -> None:
        """Copy the code that the other nodes have kept, or install this release."""
        had = {version.cls for kind in kinds for version in kind.versions()}
        is_excused = any(nodes and text not in had for text, nodes in self.checker.offered.items())
        if isinstance(error, ReleaseTooOld):  # the level has risen while it was no member
            is_excused = host.node_id not in self.checker.stayers
            self._old.discard(host.node_id)
        self._checkers.conduct.nodes_stop_only_for_a_fault(host.node_id, str(error), is_excused)
        self._counts["lacked_code"] += 1
        self._kept[host.node_id].update(*self._kept.values())
        self._world.after(RETRY_US, partial(self._cluster.restart, host.node_id))
