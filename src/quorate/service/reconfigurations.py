"""Handling of clients' ``reconfig`` requests, which change the cluster's membership.

Consensus decides them, not the tree, and only the leader can start one. A request first waits for a
read barrier, so that its version is compared with the committed one. It is then validated and sent
to the leader (``take_requests``). The driver reports the outcome (``finish``), and the client gets
its reply once the local tree shows the new members. The client's later requests wait until then.

    reconfig -> read barrier -> begin -> (leader) -> finish -> the tree shows it -> reply

Errors, in ZooKeeper's order: -123 disabled, -103 version mismatch, -8 bad arguments, -102 no
permission to write ``/zookeeper/config``. If the outcome is unknown, the connection is closed.

Invariants:
    * a client has at most one request outstanding, and no write behind it in the log
    * the reply shows a text at least as new as the change
"""

from typing import Final, NamedTuple

from quorate.errors import RemoteProtocolError, UsageError
from quorate.protocol.jute import Reader
from quorate.protocol.members_text import decode_members, parse_servers
from quorate.protocol.zookeeper import REQUEST_HEADER, ErrorCode, Permission
from quorate.service.monitoring.audit_trail import describe_identities
from quorate.tree.refused import Refused
from quorate.tree.sessions.sessions import Session
from quorate.tree.store.znode import Znode

OUTSTANDING_MAX: Final = 16


class ReconfigRequest(NamedTuple):
    """A membership change requested by a client and validated locally.

    Attributes:
        token: identifies the request to ``finish``.
        joining: lines of members to be added or changed; see ``protocol/members_text.py``.
        leaving: ids of members to be removed, separated by commas.
        members: lines of all members, instead of the two above.
        version: the expected configuration version; -1: any.
        by: the client's identities, for the audit log.
    """

    token: int
    joining: str
    leaving: str
    members: str
    version: int
    by: str = ""


class Reconfigurations:
    """Tracks ``reconfig`` requests from the first check to the reply.

    Args:
        is_allowed: whether the settings allow clients to change the members.

    Attributes:
        requests: for the leader; polled in every turn.
        outstanding: how many have not ended, or wait for the tree to show their change.
    """

    def __init__(self, *, is_allowed: bool) -> None:
        self.requests: list[ReconfigRequest] = []
        self.outstanding = 0
        self._is_allowed = is_allowed
        self._token = 0  # counts down: read barriers count up
        self._finished: dict[int, int] = {}  # tokens, and the version that the tree must show
        self._outcomes: dict[int, ErrorCode | None] = {}  # by connection; None: unknown

    def begin(self, session: Session, frame: bytes, config: Znode) -> int:
        """Check a request and queue it for the leader; return its token, which is below 0.

        Raises:
            Refused: it did not happen.
        """
        if not self._is_allowed:
            raise Refused(ErrorCode.RECONFIG_DISABLED)
        request = _read_request(self._token - 1, frame)
        if request.version not in (-1, decode_members(config.data)[1]):
            raise Refused(ErrorCode.BAD_VERSION)
        try:
            parse_servers(request.joining)
            parse_servers(request.members)
            parse_ids(request.leaving)
        except UsageError:
            raise Refused(ErrorCode.BAD_ARGUMENTS) from None
        if not config.acl.permits(Permission.WRITE, session.identities):
            raise Refused(ErrorCode.NO_AUTH)
        if self.outstanding >= OUTSTANDING_MAX:
            raise Refused(ErrorCode.RECONFIG_IN_PROGRESS)
        self._token = request.token
        self.outstanding += 1
        by = f"session {session.session_id:#x}: {' '.join(describe_identities(session.identities))}"
        self.requests.append(request._replace(by=by))
        return request.token

    def take_requests(self) -> list[ReconfigRequest]:
        """Return what has to be sent to the leader."""
        requests, self.requests = self.requests, []
        return requests

    def finish(self, token: int, connection: int, code: ErrorCode | None, version: int) -> None:
        """Record the outcome of a request.

        Args:
            token: from ``begin``.
            connection: of the waiting client; 0 if it has disconnected.
            code: OK, why it did not happen, or None when that is unknown.
            version: of the members when it was done.
        """
        if connection:
            self._outcomes[connection] = code
        self._finished[token] = version if code is ErrorCode.OK else 0

    def take_finished(self, config: Znode) -> list[int]:
        """Return the tokens of requests that can be answered: the tree shows what they changed."""
        if not self._finished:
            return []
        shown = decode_members(config.data)[1]
        finished = [token for token, version in self._finished.items() if version <= shown]
        for token in finished:
            del self._finished[token]
        self.outstanding -= len(finished)
        return finished

    def has_outcome(self, connection: int) -> bool:
        """Whether the request of this connection has ended."""
        return connection in self._outcomes

    def take_outcome(self, connection: int) -> ErrorCode | None:
        """Remove and return the outcome; None if unknown."""
        return self._outcomes.pop(connection)

    def forget(self, connection: int) -> None:
        """Drop the outcome of a closed connection."""
        self._outcomes.pop(connection, None)


def parse_ids(text: str) -> tuple[int, ...]:
    """Read node ids separated by commas.

    Raises:
        UsageError: an item is not a node id.
    """
    items = [item.strip() for item in text.split(",") if item.strip()]
    if not all(item.isascii() and item.isdecimal() and len(item) <= 10 for item in items):
        raise UsageError(f"{text!r:.300} is not a list of node ids")
    return tuple(map(int, items))


def _read_request(token: int, frame: bytes) -> ReconfigRequest:
    """``joining, leaving, new members, version``; null strings are empty ones."""
    reader = Reader(frame, REQUEST_HEADER.size)
    try:
        joining, leaving, members = [(reader.buffer() or b"").decode() for _ in range(3)]
        return ReconfigRequest(token, joining, leaving, members, reader.int64())
    except RemoteProtocolError, UnicodeDecodeError:
        raise Refused(ErrorCode.MARSHALLING_ERROR) from None
