"""What the membership tasks see of a running node, real or simulated."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from quorate.cluster.addresses import Address, addresses_of
from quorate.cluster.link_table import LinkTable
from quorate.cluster.node_ids import MemberRows
from quorate.cluster.steps import Message, Task
from quorate.consensus.configuration import Configuration
from quorate.consensus.engine import EngineStatistics
from quorate.protocol.peer import Hello
from quorate.replication.replica import Replica
from quorate.service.controls import Control
from quorate.storage.identity import Identity


@dataclass(frozen=True, slots=True)
class LocalNode:
    """A running node.

    Attributes:
        own: its hello.
        identity: of its data directory, with the directories of the peers that it has met.
        replica: only to be read; input goes through ``control``, where it can be recorded.
        control: passes an input to the server, and schedules a turn.
        can_commit: whether writes can commit, also before its group is founded.
        status: its status page.
        links: to its peers.
        rows: what the log should record about node ids.
        founders: addresses of the first members; a stored configuration may lack them.
        election_timeout_ms: scales the timeout of a leadership transfer.
        start: runs a task in the background, until the node stops.
        audit: is told, on the leader, who changed the members or the leader.
    """

    own: Hello
    identity: Callable[[], Identity]
    replica: Replica
    control: Callable[[Control], None]
    can_commit: Callable[[], bool]
    status: Callable[[], Message]
    links: LinkTable[Any]
    rows: MemberRows
    founders: Mapping[int, Address]
    election_timeout_ms: int
    start: Callable[[Task[None]], None]
    audit: Callable[[Message], None]

    def configuration(self) -> Configuration:
        """The configuration in force."""
        return self.replica.engine.configuration()

    def role(self) -> str:
        """This node's role in it: voter, witness, learner or none."""
        return self.configuration().role(self.own.node_id)

    def engine(self) -> EngineStatistics:
        """The leader, the followers and the state of the configuration."""
        return self.replica.engine.statistics()

    def leads(self) -> bool:
        """Whether this node leads, and has applied all that was decided before."""
        return self.engine().leader == self.own.node_id and self.can_commit()

    def addresses(self) -> dict[int, Address]:
        """The logged addresses of members and founders."""
        return {**self.founders, **addresses_of(self.configuration())}

    def member_addresses(self) -> dict[int, Address]:
        """Like ``addresses``, without founders that have left."""
        members = self.configuration().members
        return {node: address for node, address in self.addresses().items() if node in members}

    def is_id_used(self, node: int) -> bool:
        """Whether a data directory has had this node id."""
        return self.rows.is_used(node, self.replica.incarnation_of(node))
