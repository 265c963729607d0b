"""Read-only mode: a node without a quorum serves reads to clients that asked for it.

It begins two seconds after the last leader was known, if the settings allow it. Clients whose
handshake says that they accept a read-only server are served from the tree as it is here. When
there is a leader again they are disconnected, and come back as ordinary clients.

A read-only session needs no log, and no memory either: its password is derived from its id, with a
secret of this process. Its id has the node in the top byte, as in ZooKeeper, far above every id
that the log gives out: no other node knows it, and the cluster reports it expired. A session that
the cluster opened keeps its id and lives on, if the quorum is back in time.

Only a node that had a quorum since it started becomes read-only. Before, it knows what is in its
last snapshot, and cannot tell which entries of its log are committed.

Invariants:
    * a read-only session is in no replicated state
    * a client is never shown a state older than it has seen (``accepts``)
"""

from collections.abc import Callable, Container, Mapping
from hashlib import blake2b
from hmac import compare_digest
from typing import Final

from quorate.protocol.handshake import PASSWORD_BYTES, ConnectRequest
from quorate.service.batch import Identity
from quorate.service.client import Client
from quorate.service.relay import Relay
from quorate.tree.sessions.sessions import Owner, Session

READ_ONLY_AFTER_MS: Final = 2_000
"""Longer than an election, so that an election disconnects no client."""

READ_ONLY_MODE: Final = "read-only"
"""What ``srvr`` answers as the mode, as in ZooKeeper."""

_NODE_SHIFT: Final = 56
_LISTEN_MS: Final = 1_000


class ReadOnlyMode:
    """Decides when a node is read-only, and opens sessions for that time.

    Args:
        node_id: this node.
        incarnation: of this node; with a connection's number it names an attachment.
        random_bytes: secure random source.
        is_allowed: whether the settings allow the mode.

    Attributes:
        is_on: this node is read-only now.
        relay: the deltas of merging values that it was given meanwhile.
    """

    def __init__(
        self,
        node_id: int,
        incarnation: int,
        random_bytes: Callable[[int], bytes],
        *,
        is_allowed: bool,
    ) -> None:
        self.is_on = False
        self.relay = Relay()
        self._node_id = node_id
        self._incarnation = incarnation
        self._is_allowed = is_allowed
        self._random_bytes = random_bytes
        self._may_begin = False
        self._had_quorum = False
        self._secret = b""
        self._heard_ms: dict[int, int] = {}  # when each read-only client was last heard
        self._listen_due_ms = 0

    # ---- when ----------------------------------------------------------------------------------

    def set_serving(self, *, serving: bool, may_read: bool) -> bool:
        """Note whether there is a leader; return True if the mode ended just now.

        Args:
            serving: a leader is known.
            may_read: this member has data that could be read without one.
        """
        self._had_quorum |= serving
        self._may_begin = self._is_allowed and may_read and self._had_quorum
        if not self.is_on or (self._may_begin and not serving):
            return False
        self.is_on = False
        self._heard_ms.clear()
        self.relay = Relay()
        return True

    def begin_if_due(self, unserved_ms: int) -> bool:
        """Begin after this time without a leader, if it is time; return True if it began."""
        if self.is_on or not self._may_begin or unserved_ms < READ_ONLY_AFTER_MS:
            return False
        self.is_on = True
        return True

    # ---- sessions ------------------------------------------------------------------------------

    def accepts(self, request: ConnectRequest, zxid: int) -> bool:
        """Whether this client is served read-only; any other one needs the log."""
        if not self.is_on or not request.is_read_only or request.last_zxid_seen > zxid:
            return False
        is_newer = zxid < request.session_id < 1 << _NODE_SHIFT  # not yet applied here
        return not is_newer

    def open_session(
        self,
        client: Client,
        request: ConnectRequest,
        sessions: Mapping[int, Session],
        identities: tuple[Identity, ...],
        now_ms: int,
    ) -> Session | None:
        """Return a session local to this connection; None for an unknown id or wrong password."""
        session_id, password = request.session_id, request.password
        known = sessions.get(session_id)
        if session_id == 0:
            drawn = int.from_bytes(self._random_bytes(_NODE_SHIFT // 8))
            session_id = (1 + self._node_id % 127) << _NODE_SHIFT | drawn
            password = self._password_of(session_id)
        elif known is not None:
            if not known.knows(password):
                return None
        elif not compare_digest(password, self._password_of(session_id)):
            return None
        owner = Owner(self._node_id, self._incarnation, client.number)
        session = Session(session_id, password, client.timeout_ms, owner, identities)
        if known is not None:
            session.ephemerals = known.ephemerals  # shared, for reading only
        self._heard_ms[client.number] = now_ms
        return session

    def silent_clients(
        self, clients: Mapping[int, Client], take_heard: Callable[[], Container[int]], now_ms: int
    ) -> list[Client]:
        """Return the clients that were silent for their timeout: no leader expires their sessions.

        Args:
            clients: by connection.
            take_heard: returns the sessions heard since it was last called.
            now_ms: monotonic time.
        """
        if not self.is_on or now_ms < self._listen_due_ms:
            return []
        self._listen_due_ms = now_ms + _LISTEN_MS
        heard, silent = take_heard(), []
        for number in list(self._heard_ms):
            client = clients.get(number)
            if client is None or client.session is None:
                del self._heard_ms[number]
            elif client.session.session_id in heard:
                self._heard_ms[number] = now_ms
            elif now_ms - self._heard_ms[number] > client.timeout_ms:
                silent.append(client)
        return silent

    def _password_of(self, session_id: int) -> bytes:
        if not self._secret:
            self._secret = self._random_bytes(PASSWORD_BYTES)
        name = session_id.to_bytes(8, signed=True)
        return blake2b(name, key=self._secret, digest_size=PASSWORD_BYTES).digest()
