"""The rare inputs of a server, as events for ``CoordinationServer.control``.

It also takes those of its replica (``replication/controls.py``). A new event needs a class here and
a case there; recording and replay need no change.
"""

from typing import NamedTuple, TypeAlias

from quorate.protocol.cuts import SHORT_WAIT_MS
from quorate.protocol.members_text import ServerLine
from quorate.protocol.zookeeper import ErrorCode
from quorate.replication.controls import ReplicaControl


class ClientRefused(NamedTuple):
    """A connection limit rejected a connection."""


class ClientCertified(NamedTuple):
    """The subject of a client's certificate, before its first bytes."""

    connection: int
    subject: str


class ClientCongested(NamedTuple):
    """The transport's output buffer went over or under its limit."""

    connection: int
    is_congested: bool


class StoppedListening(NamedTuple):
    """The node is about to stop, and reads from its clients no more."""


class UsersRemoved(NamedTuple):
    """These SASL users are no longer in the node's file."""

    users: tuple[str, ...]


class RunnerDone(NamedTuple):
    """A runner's answer to the work of ``ServerTurn.work``."""

    lane: int
    data: bytes


class RunnerEnded(NamedTuple):
    """A runner has ended, or could not be started. The next work starts another.

    Attributes:
        item, key: the request that it had announced last; the key is 0 if there was none.
        is_late: it has passed a limit of time.
        reason: such as "crashed with SIGSEGV at shop.py:31".
    """

    lane: int
    item: int
    key: int
    is_late: bool
    reason: str


class ResetCounters(NamedTuple):
    """Reset the counters of the connections; with ``server``, the node's too."""

    server: bool


class SetLimits(NamedTuple):
    """Change these two of ``ReplicaSettings``."""

    level_offered: int
    data_bytes_max: int


class NodeAddresses(NamedTuple):
    """The peer and client addresses of this or another node: ``HOST:PORT``, or empty.

    Until the first of these, this node does not write ``/zookeeper/config``.
    """

    node_id: int
    address: str
    client_address: str


class ReconfigLines(NamedTuple):
    """The member lines of a ``reconfig`` request; none if it was refused."""

    lines: tuple[ServerLine, ...]


class ReconfigDone(NamedTuple):
    """One of ``ServerTurn.reconfig_requests`` has ended; see ``Reconfigurations.finish``."""

    token: int
    code: ErrorCode | None
    version: int = 0


class CommitWaitOver(NamedTuple):
    """The time of one ``ServerTurn.commit_wait_ms`` has passed."""


class BackupStep(NamedTuple):
    """Arm this node for the backup of all groups with this cut, or submit that cut."""

    number: int
    is_cut: bool
    wait_ms: int = SHORT_WAIT_MS


class OtherGroup(NamedTuple):
    """What a node of another group that serves, or has a ballot, has told one without a leader."""

    namespace: bytes
    last_group: int
    map_version: int
    ballot: int = 0
    policy_version: int = 0


Control: TypeAlias = (
    ClientRefused
    | BackupStep
    | OtherGroup
    | ClientCertified
    | ClientCongested
    | CommitWaitOver
    | RunnerDone
    | RunnerEnded
    | ResetCounters
    | SetLimits
    | StoppedListening
    | UsersRemoved
    | NodeAddresses
    | ReconfigLines
    | ReconfigDone
    | ReplicaControl
)
