"""Simulated operator: requests membership changes from the leader.

It starts new machines before adding them, and does not remove healthy members while too many others
are permanently damaged. The cluster may refuse a request, abandon it or complete it under a later
leader. The operator repeats its last request at the instant of the next election, as a script
might.

In a founded cluster it asks any running node, as ``quorate cluster`` does, so the request takes the
way of ``cluster/membership_requests.py``. A preconfigured cluster has no addresses: there the
leader's engine gets the change, including those that a node would not pass on.

Invariant: in every configuration that is in force anywhere or was requested, fewer than half of the
voters have injected disk damage. No protocol survives the loss of a majority.
"""

from collections.abc import Iterable
from typing import Protocol

from quorate.cluster.change_json import change_as_json
from quorate.cluster.steps import Message
from quorate.consensus.engine import ChangeMembership, TransferLeadership
from quorate.consensus.member_change import Change, MemberRole, NewMember
from quorate.lab.simulation.checks.checkers import Checkers
from quorate.lab.simulation.checks.member_requests import REQUEST
from quorate.lab.simulation.model.host import Host
from quorate.lab.simulation.world import World


class Machines(Protocol):
    """What the operator needs of a cluster."""

    hosts: dict[int, Host]
    world: World

    def living(self) -> list[Host]:
        """Hosts whose process runs."""

    def restart(self, node: int) -> None:
        """Start a node that is down."""


class Operator:
    """Changes the members of one virtual cluster.

    Args:
        checkers: knows who leads, and every node's configuration.
        spares: machines that are not members at first.
        is_present: whether membership may change; if not, ``may_harm`` allows everything.

    Attributes:
        has_addresses: the cluster is founded, and its nodes take requests.
    """

    def __init__(
        self, machines: Machines, checkers: Checkers, spares: int, *, is_present: bool
    ) -> None:
        self._machines = machines
        self._checker = checkers.membership
        self._engines = checkers.engine
        self._is_present = is_present
        # node -> whether it is a witness; a node that has kept data never becomes one
        founders = list(machines.hosts)[: len(machines.hosts) - spares]
        self._witnesses: dict[int, bool] = dict.fromkeys(founders, False)
        self.has_addresses = False
        self._requests = checkers.requests
        self._rng = machines.world.rng("operator")
        self.asked = 0
        self._last: Change | None = None  # requested since the last election
        self._replacement: tuple[tuple[int, ...], tuple[int, ...]] | None = None  # not ready yet

    # ---- requests ------------------------------------------------------------------------------

    def add(self, node: int, role: MemberRole) -> None:
        """Start a machine and have it added."""
        if self._machines.hosts[node].joins:  # then it asks by itself
            is_witness = role is MemberRole.WITNESS
            if self._witnesses.get(node, is_witness) == is_witness:
                self._machines.hosts[node].joins_as = role
                self._prepare(node, is_witness)
            return
        if self._prepare(node, role is MemberRole.WITNESS):
            self.change(Change(add=(NewMember(node, role, self._machines.hosts[node].address),)))

    def replace(self, old: Iterable[int], new: Iterable[int]) -> None:
        """Put machines in the place of others, all at once, as soon as they run."""
        nodes, hosts = tuple(new), self._machines.hosts
        for node in nodes:
            hosts[node].joins_as = None
        ready = [self._prepare(node, False) for node in nodes]
        self._replacement = (tuple(old), nodes)
        if all(ready):
            self.on_started()
        elif not any(hosts[node].is_starting for node in nodes):
            self._replacement = None

    def on_started(self) -> None:
        """Request a pending replacement once all its new nodes are running."""
        hosts = self._machines.hosts
        if self._replacement is None or not all(hosts[n].alive for n in self._replacement[1]):
            return
        (old, new), self._replacement = self._replacement, None
        fresh = tuple([NewMember(node, address=hosts[node].address) for node in new])
        self.change(Change(add=fresh, remove=old))

    def transfer(self, node: int) -> None:
        """Ask a node for a transfer of leadership."""
        host = self._machines.hosts[node]
        if self.has_addresses:
            self._request([host], {"ask": "transfer"})
        else:
            host.control(TransferLeadership())

    @property
    def is_waiting(self) -> bool:
        """Whether a request will be repeated at the next election."""
        return self._last is not None

    def on_elected(self) -> None:
        """Repeat the last request, whose outcome is unknown after an election."""
        change = self._last
        if change is not None:
            self.change(change)
            self._last = None

    def leave(self) -> None:
        """Stop repeating requests."""
        self._last = None

    def _prepare(self, node: int, is_witness: bool) -> bool:
        """Start a machine; one that was a witness never becomes anything else, nor the reverse."""
        host = self._machines.hosts[node]
        if host.retired is not None or self._witnesses.get(node, is_witness) != is_witness:
            return False
        self._witnesses[node] = is_witness
        self._machines.restart(node)
        return host.alive

    def change(self, change: Change) -> None:
        """Ask the leader for a change whose new machines, if any, are running."""
        self._last = change
        for node in change.remove:
            self._machines.hosts[node].is_leaving = True
        if self.has_addresses:
            running = [host for host in self._machines.living() if not host.paused]
            request = {"ask": "change", "change": change_as_json(change)}
            self._request(self._rng.some(running, len(running)), request)
            return
        leader = self._machines.hosts.get(self._engines.latest_leader)
        if leader and leader.alive and not leader.paused and self.allows(leader, change):
            self.asked += 1
            leader.control(ChangeMembership(self.asked, change))

    def _request(self, hosts: list[Host], request: Message) -> None:
        """Ask these nodes in turn, until one reaches a leader."""
        if not hosts or hosts[0].members is None:
            return
        self.asked += 1
        name = f"{REQUEST}{self.asked}"

        def answered(answer: Message | None) -> None:
            self._requests.on_answer(name, answer)
            if answer is not None and answer["code"] == 503:
                self._request(hosts[1:], request)

        hosts[0].runner.start(hosts[0].members.requests.answer({**request, "by": name}), answered)

    def allows(self, leader: Host, change: Change) -> bool:
        """Whether enough voters would be left whose disks are sound."""
        current = self._checker.in_force(leader.node_id)
        voters = set(current.voters) - set(change.remove) - set(change.demote)
        voters |= {new.node_id for new in change.add if new.role is not MemberRole.LEARNER}
        voters |= set(change.promote)
        return self._is_sound(voters)

    def accept_replacement(self, node: int) -> None:
        """A node that joins takes the place of this silent member, which may stop."""
        self._machines.hosts[node].is_leaving = True

    # ---- damage budget ---------------------------------------------------------------------------

    def may_harm(self, node: int) -> bool:
        """Whether all configurations can do without this node's disk for good."""
        if not self._is_present:
            return True
        return all(self._is_sound(half, node) for half in self._checker.halves())

    def _is_sound(self, half: Iterable[int], also: int = 0) -> bool:
        hosts = self._machines.hosts
        voters = list(half)
        lost = [node for node in voters if node == also or hosts[node].is_harmed]
        if not voters or not lost:
            return True
        return len(voters) - len(lost) > len(voters) // 2
