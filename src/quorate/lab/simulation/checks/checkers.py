"""The property checkers of one simulated cluster, and the checks on how nodes handle faults."""

from typing import Any

from quorate.consensus.engine import Engine
from quorate.consensus.entry import Damage
from quorate.lab.simulation.checks.apply_order import ApplicationChecker
from quorate.lab.simulation.checks.consensus import EngineChecker
from quorate.lab.simulation.checks.durability import DurabilityChecker
from quorate.lab.simulation.checks.identity import IdentityChecker
from quorate.lab.simulation.checks.member_requests import RequestChecker
from quorate.lab.simulation.checks.membership import MembershipChecker
from quorate.lab.simulation.properties import liveness, safety
from quorate.replication.state_machine import StateMachine


class ConductChecker:
    """Checks that nodes stop, refuse to start or report damage only for a real fault."""

    @safety("Pillai et al. 2014; Rebello et al. 2020")
    def nodes_stop_only_for_a_fault(self, node_id: int, reason: str, is_harmed: bool) -> str | None:
        """A node stops by itself only when its disk really failed."""
        return None if is_harmed else f"node {node_id} stopped: {reason}"

    @safety("protocol-aware recovery, FAST '18")
    def directories_are_refused_only_if_damaged(
        self, node_id: int, reason: str, is_harmed: bool
    ) -> str | None:
        """After a crash a node recovers by itself; it refuses only what no crash explains."""
        return None if is_harmed else f"node {node_id} refuses its directory: {reason}"

    @safety("protocol-aware recovery, FAST '18")
    def damage_is_reported_only_if_there_is_some(
        self, node_id: int, damage: Damage | None, is_harmed: bool
    ) -> str | None:
        """A node asks for repair only after its disk was damaged."""
        if damage is None or is_harmed:
            return None
        return f"node {node_id} reports damage on an intact disk: {damage.reason}"

    @liveness("protocol-aware recovery, FAST '18")
    def damaged_nodes_are_repaired(self, node_id: int, *, is_repaired: bool) -> str | None:
        """A node whose log was damaged gets back from the others what it lost."""
        return None if is_repaired else f"node {node_id} is still being repaired"

    @safety("Schneider 1990")
    def replicas_agree_with_themselves(self, node_id: int, reason: str) -> str | None:
        """Replicas compare digests of their state and never differ."""
        return f"node {node_id} stops: {reason}"

    @safety("peer protocol")
    def peers_speak_properly(self, node_id: int, sender: int, reason: str) -> str | None:
        """Peers can decode every message; the frame checksum catches corruption."""
        return f"node {node_id} does not understand node {sender}: {reason}"

    @safety("assertions stay on")
    def nothing_unexpected_happens(self, what: str) -> str | None:
        """The code under test fails no assertion and raises no unexpected exception."""
        return what


class Checkers:
    """The checkers of one cluster that apply to every workload."""

    def __init__(self) -> None:
        self.durability = DurabilityChecker()
        self.membership = MembershipChecker(self.durability)
        self.engine = EngineChecker(self.membership)
        self.application = ApplicationChecker()
        self.conduct = ConductChecker()
        self.identity = IdentityChecker()
        self.requests = RequestChecker()
        self.signs = self.engine.signs


class _UncheckedEngines(EngineChecker):
    """Leaves engines as they are."""

    def observe(self, node_id: int, engine: Engine, *_: Any, **__: Any) -> Any:  # noqa: ARG002
        return engine


class _UncheckedApplication(ApplicationChecker):
    """Leaves state machines as they are."""

    def observe(self, node_id: int, state_machine: StateMachine) -> Any:  # noqa: ARG002
        return state_machine


class OutsideCheckers(Checkers):
    """The checkers of outsiders (``outsiders.py``).

    Outsiders start in the middle of a history that these checkers have not seen, so only
    durability, fault handling and identity are checked, not engines or state machines.

    Args:
        identity: of the whole run.
    """

    def __init__(self, identity: IdentityChecker) -> None:
        super().__init__()
        self.engine = _UncheckedEngines()
        self.application = _UncheckedApplication()
        self.identity = identity
