"""Runs the membership tasks of ``cluster/`` in a simulated process, as ``node/node.py`` does."""

from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from quorate.cluster.addresses import addresses_of, parse_address
from quorate.cluster.auto_id import confirm_membership
from quorate.cluster.link_table import LinkTable
from quorate.cluster.local_node import LocalNode
from quorate.cluster.members import Members
from quorate.cluster.node_ids import MemberRows
from quorate.cluster.steps import Task, sleep
from quorate.consensus.engine import ChangeMembership, ChangeOutcome, MembershipAnswer
from quorate.errors import QuorateError, SettingsError, WasRemoved
from quorate.lab.simulation.checks.checkers import Checkers
from quorate.lab.simulation.model.host import Host
from quorate.lab.simulation.model.operator import Operator
from quorate.lab.simulation.model.start_up import first_configuration, join_settings
from quorate.lab.simulation.world import World
from quorate.protocol.peer import Hello
from quorate.service.controls import Control

_CHECK_SECONDS = 0.25
_RESTART_US = 1_000_000


class Supervision(NamedTuple):
    """What is outside the processes.

    Attributes:
        checkers: of the cluster.
        operator: lets no change pass that would leave too few sound disks.
        restart: starts a process that has exited.
    """

    checkers: Checkers
    operator: Operator
    restart: Callable[[Host], None]


class MemberTasks:
    """Gives the tasks their view of one process."""

    def __init__(
        self,
        host: Host,
        world: World,
        hello: Hello,
        links: LinkTable[Any],
        rows: MemberRows,
        supervision: Supervision,
    ) -> None:
        self._host, self._core, self._world = host, host.core, world
        self._supervision = supervision
        replica = host.replica
        self._node = LocalNode(
            own=hello,
            identity=lambda: host.identity,
            replica=replica,
            control=self._control,
            can_commit=getattr(host.core, "can_commit", lambda: replica.leadership.established),
            status=dict,
            links=links,
            rows=rows,
            founders=addresses_of(first_configuration(host.identity)),
            election_timeout_ms=replica.settings.election_timeout_ms,
            start=host.runner.start,
            audit=partial(supervision.checkers.requests.on_audit, host.outsider),
        )
        listed = {node: parse_address(address) for node, address in host.listed.items()}
        self.members = host.members = Members(self._node, listed, host.note_members)

    def start(self) -> None:
        """Start the tasks."""
        self._host.runner.start(self._run())
        if self._host.is_id_auto:
            self._host.runner.start(self._confirm())

    def _confirm(self) -> Task[None]:
        node = self._node
        if not (yield from confirm_membership(node, node.can_commit, join_settings(self._host))):
            self._stop(WasRemoved(f"node {node.own.node_id} has missed its removal"))

    def _run(self) -> Task[None]:
        host, node = self._host, self._node
        joining = join_settings(host)
        self.members.start(joining if host.joins_as else joining._replace(seeds=()), self._stop)
        while node.role() == "none" or not node.engine().membership.is_committed:
            yield from sleep(_CHECK_SECONDS)
        self._supervision.checkers.identity.a_member_has_one_directory(host.identity)

    def _control(self, event: Control) -> None:
        host, operator = self._host, self._supervision.operator
        if host.core is not self._core:  # a task that ends with its process
            return
        if isinstance(event, ChangeMembership) and not host.outsider:
            if not operator.allows(host, event.change):
                refusal = MembershipAnswer(event.token, ChangeOutcome.REFUSED, 0, "damaged disks")
                self.members.answered(refusal)
                return
            for node in event.change.remove:
                if self._node.links.address_of(node) is None:
                    operator.accept_replacement(node)
        host.core.control(event)
        self._world.after(0, partial(host.call, lambda _: None))  # a turn, once the task waits

    def _stop(self, error: QuorateError) -> None:
        host = self._host
        if isinstance(error, WasRemoved):
            if not host.outsider:
                self._supervision.checkers.membership.nodes_leave_only_once_removed(host.node_id)
            host.leave(str(error))
        elif isinstance(error, SettingsError) and "data directory" in str(error):  # not its id
            host.obey(str(error))
        else:  # it cannot join now, and exits
            host.kill()
            self._world.after(_RESTART_US, partial(self._supervision.restart, host))
