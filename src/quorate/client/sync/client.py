# Written by tests/tidy/sync_twin.py from ../client.py: change that one.
"""The public client API: ``connect``, and ``Client`` with one method per operation."""

from __future__ import annotations

import ssl
from collections.abc import Iterable, Sequence
from types import TracebackType
from typing import Final, Self

from quorate.client.address import encode_path, encode_user, parse_hosts
from quorate.client.core import requests
from quorate.client.core.effects import SessionSettings
from quorate.client.core.watching import WatchInbox
from quorate.client.errors import NoAuth, NodeExists, NoNode, NotEmpty
from quorate.client.sync.engine import Engine
from quorate.client.sync.transaction import Transaction
from quorate.client.sync.watch import States, Watch
from quorate.client.values import (
    OPEN_ACL,
    Acl,
    AclEntry,
    Created,
    Sasl,
    Session,
    Stat,
    State,
    Znode,
)
from quorate.errors import QuorateError, UsageError

TIMEOUT_MS_MAX: Final = 2**31 - 1
"""Maximum value of the handshake's 32-bit timeout field."""


def connect(
    hosts: str | Iterable[str],
    *,
    session_timeout_ms: int = 10_000,
    request_timeout_ms: int = 30_000,
    auth: tuple[str, str] | Sasl | None = None,
    tls: ssl.SSLContext | bool = False,
    exactly_once: bool | None = None,
) -> Client:
    """Create a client. It connects when opened: ``with quorate.connect_sync(...) as client``.

    Args:
        hosts: ``"host:port,host:port"``, optionally followed by a chroot ``/path``; or a list of
            ``"host:port"``. Names are resolved at every attempt.
        session_timeout_ms: how long the session and its ephemeral znodes survive without a
            heartbeat. The service may grant another value.
        request_timeout_ms: how long a request may take, including reconnects and retries.
        auth: user and password for the ``digest`` ACL scheme, or ``Sasl(user, password)``.
        tls: an SSL context, or True to trust the system's certificate authorities.
        exactly_once: whether the service supports exactly-once writes (quorate does, ZooKeeper does
            not). By default the first write detects it.

    Raises:
        UsageError: an argument is invalid.
    """
    endpoints, root = parse_hosts(hosts)
    if min(session_timeout_ms, request_timeout_ms) <= 0 or session_timeout_ms > TIMEOUT_MS_MAX:
        raise UsageError("a timeout is a number of milliseconds from 1 to 2,147,483,647")
    if tls and not isinstance(tls, (bool, ssl.SSLContext)):  # would silently disable TLS
        raise UsageError(f"tls is True, False or an ssl.SSLContext, not {tls!r}")
    sasl = auth if isinstance(auth, Sasl) else None
    settings = SessionSettings(
        endpoints,
        session_timeout_ms,
        request_timeout_ms,
        credentials=(("digest", encode_user(auth)),) if auth and not sasl else (),
        sasl=sasl,
        exactly_once=exactly_once,
    )
    context = tls if isinstance(tls, ssl.SSLContext) else None
    return Client(Engine(settings, ssl.create_default_context() if tls is True else context), root)


class Client:
    """A session with the service. Made by ``connect``; use it from as many threads as you like.

    Requests take effect, and are answered, in the order in which they were made. When a connection
    breaks, the client resumes its session on another node. Errors say whether the operation
    happened: ``DidNotHappen``, or ``OutcomeUnknown``.

    Every method may raise ``Unreachable`` or ``ConnectionLost`` when no node answers in time,
    ``SessionExpired`` when the session ended, and ``UsageError`` for invalid arguments.
    """

    def __init__(self, engine: Engine, root: str = "") -> None:
        self._engine = engine
        self._root = root

    # ---- the session ---------------------------------------------------------------------------

    def open(self) -> Self:
        """Connect. ``with`` does this, and closes at the end.

        Raises:
            Unreachable: no node granted a session in time; the message names the last failure.
            AuthFailed: the service did not accept the credentials.
        """
        self._engine.start()
        return self

    def close(self) -> None:
        """End the session; the service deletes its ephemeral znodes at once.

        If the client is disconnected, they remain until the session times out.
        """
        self._engine.stop()

    def __enter__(self) -> Self:
        return self.open()

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()

    @property
    def state(self) -> State:
        """Whether the client is connected."""
        return self._engine.core.state

    @property
    def session(self) -> Session:
        """The current session; its id is 0 while there is none."""
        return self._engine.core.session

    @property
    def server(self) -> str:
        """The node that the client talks to, or tries to, as ``host:port``."""
        return str(self._engine.core.endpoint or "")

    @property
    def exactly_once(self) -> bool | None:
        """Whether the service supports exactly-once writes; None until a write detects it."""
        return self._engine.core.traffic.numbering.known

    def states(self) -> States:
        """The state now, and every change of it: ``for state in client.states()``."""
        return States(self._engine)

    def authenticate(self, scheme: str, secret: str) -> None:
        """Add an identity to this connection and all later ones.

        Args:
            scheme: for users with passwords ``"digest"``.
            secret: the credentials; for ``digest``, ``"user:password"``.

        Raises:
            AuthFailed: the service does not accept it.
        """
        self._engine.call(requests.authenticate(scheme, secret.encode()))

    def whoami(self) -> list[tuple[str, str]]:
        """The identities, as (scheme, id), that the service knows this client by."""
        return self._engine.call(requests.whoami())

    # ---- reading -------------------------------------------------------------------------------

    def get(self, path: str) -> Znode:
        """Read a znode: ``.data``, ``.stat`` and ``.version``.

        Raises:
            NoNode: there is no such znode.
        """
        return self._engine.call(requests.get(encode_path(path, self._root), path))

    def exists(self, path: str) -> Stat | None:
        """The Stat of a znode; None when there is none."""
        try:
            return self._engine.call(requests.exists(encode_path(path, self._root), path))
        except NoNode:
            return None

    def children(self, path: str) -> list[str]:
        """The names of a znode's children, sorted; not their paths.

        Raises:
            NoNode: there is no such znode.
        """
        return self._engine.call(requests.children(encode_path(path, self._root), path))

    def descendants(self, path: str) -> list[str]:
        """The paths of a znode's descendants, parents before their children.

        Not an atomic snapshot: other clients may write meanwhile.

        Raises:
            NoNode: there is no such znode.
        """
        names = self.children(path)
        found: list[str] = []
        level = [_join(path, name) for name in names]
        while level:
            found += level
            asked = [requests.children(encode_path(above, self._root), above) for above in level]
            answers = self._engine.call_all(asked)
            level = [
                _join(above, name)
                for above, below in zip(level, answers, strict=True)
                for name in _unless_gone(below)
            ]
        return found

    def count(self, path: str) -> int:
        """How many znodes are below a znode.

        Raises:
            NoNode: there is no such znode.
        """
        return self._engine.call(requests.count(encode_path(path, self._root), path))

    def ephemerals(self, path: str = "/") -> list[str]:
        """The paths of this session's ephemeral znodes that begin with ``path``."""
        wire_path = encode_path(path, self._root)
        found = self._engine.call(requests.ephemerals(wire_path, path))
        # The service matches string prefixes: with chroot /app it also returns paths below /apple.
        inside = [each for each in found if each.startswith(f"{self._root}/")]
        return [each[len(self._root) :] for each in inside]

    def sync(self, path: str = "/") -> None:
        """Make later reads see every write acknowledged to any client before this call."""
        self._engine.call(requests.sync(encode_path(path, self._root), path))

    def watch(self, path: str, *, recursive: bool = False) -> Watch:
        """Watch a znode for changes: ``for event in client.watch("/a")``.

        The watch survives reconnects. If events may have been lost, it yields an event of kind
        ``MISSED``: read the znode again.

        Args:
            path: of the znode; it need not exist.
            recursive: also report changes to its descendants.
        """
        wire_path = encode_path(path, self._root)
        return Watch(
            self._engine, WatchInbox(wire_path, len(self._root.encode()), recursive=recursive), path
        )

    # ---- writing -------------------------------------------------------------------------------

    def create(
        self,
        path: str,
        data: bytes = b"",
        *,
        ephemeral: bool = False,
        sequential: bool = False,
        container: bool = False,
        ttl_ms: int | None = None,
        acl: Sequence[AclEntry] = OPEN_ACL,
        make_parents: bool = False,
    ) -> Created:
        """Create a znode.

        Args:
            path: of the new znode; its parent must exist.
            data: at most about a megabyte.
            ephemeral: delete it when this session ends.
            sequential: append an increasing sequence number to its name.
            container: delete it some time after its last child is deleted.
            ttl_ms: delete it after this long without children or changes.
            acl: its access control list; by default open to all.
            make_parents: create missing ancestors first.

        Returns:
            Its path: a ``str`` that also has ``.stat`` and ``.fence``.

        Raises:
            NodeExists: the znode already exists.
            NoNode: its parent is missing.
        """
        wire_path = encode_path(path, self._root, sequential=sequential)
        part = requests.create_part(
            wire_path,
            data,
            acl,
            ephemeral=ephemeral,
            sequential=sequential,
            container=container,
            ttl_ms=ttl_ms,
        )
        try:
            created, stat = self._engine.call(requests.create(part, wire_path, path))
        except NoNode:
            if not make_parents:
                raise
            self.ensure(path[: path.rfind("/")] or "/", acl=acl)
            created, stat = self._engine.call(requests.create(part, wire_path, path))
        return Created(created[len(self._root) :], stat)

    def ensure(self, path: str, *, acl: Sequence[AclEntry] = OPEN_ACL) -> None:
        """Create a znode and its missing ancestors, unless it exists."""
        if path == "/" and not self._root:
            return
        wire_path = encode_path(path, self._root).decode()
        names = wire_path[1:].split("/")
        above = ["/" + "/".join(names[: end + 1]) for end in range(len(names))]
        asked = [
            requests.create(
                requests.create_part(one.encode(), b"", acl),
                one.encode(),
                one.removeprefix(self._root) or "/",
            )
            for one in above
        ]
        answers = self._engine.call_all(asked)
        last = answers[-1]
        if not isinstance(last, QuorateError) or isinstance(last, NodeExists):
            return
        # Without CREATE permission on the parent the error is NoAuth, even if the znode exists.
        if isinstance(last, NoAuth) and self.exists(path) is not None:
            return
        errors = [answer for answer in reversed(answers) if isinstance(answer, QuorateError)]
        causes = (error for error in errors if not isinstance(error, (NodeExists, NoNode)))
        raise next(causes, last)

    def set(self, path: str, data: bytes, *, version: int | None = None) -> Stat:
        """Replace a znode's data.

        Args:
            path: of the znode.
            data: at most about a megabyte.
            version: replace only this version; by default any version.

        Returns:
            Its new Stat.

        Raises:
            NoNode: there is no such znode.
            BadVersion: it has another version.
        """
        wire_path = encode_path(path, self._root)
        return self._engine.call(requests.set_data(wire_path, path, data, version))

    def delete(
        self,
        path: str,
        *,
        version: int | None = None,
        recursive: bool = False,
        missing_ok: bool = False,
    ) -> None:
        """Delete a znode.

        Args:
            path: of the znode.
            version: delete only this version.
            recursive: delete its descendants first; not atomic.
            missing_ok: do not raise ``NoNode``.

        Raises:
            NoNode: there is no such znode.
            BadVersion: it has another version.
            NotEmpty: it has children.
        """
        wire_path = encode_path(path, self._root)
        while True:
            try:
                self._engine.call(requests.delete(wire_path, path, version))
            except NoNode:
                if not missing_ok:
                    raise
            except NotEmpty:
                if not recursive:
                    raise
                self._delete_below(path)
                continue
            return

    def _delete_below(self, path: str) -> None:
        """Delete a znode's descendants, deepest first."""
        try:
            below = self.descendants(path)
        except NoNode:
            return
        asked = [requests.delete(encode_path(p, self._root), p, None) for p in reversed(below)]
        for answer in self._engine.call_all(asked):
            if isinstance(answer, QuorateError) and not isinstance(answer, (NoNode, NotEmpty)):
                raise answer

    def transaction(self) -> Transaction:
        """Several writes, all or none: ``with client.transaction() as t: t.set(...)``."""
        return Transaction(self._engine, self._root)

    # ---- access control ------------------------------------------------------------------------

    def get_acl(self, path: str) -> Acl:
        """Read a znode's access control list.

        Raises:
            NoNode: there is no such znode.
        """
        return self._engine.call(requests.get_acl(encode_path(path, self._root), path))

    def set_acl(self, path: str, acl: Sequence[AclEntry], *, version: int | None = None) -> Stat:
        """Replace the access control list of a znode; those below it keep theirs.

        Args:
            path: of the znode.
            acl: the new list.
            version: do it only if ``stat.aversion`` is this.

        Raises:
            NoNode: there is no such znode.
            BadVersion: the list was changed since.
        """
        wire_path = encode_path(path, self._root)
        return self._engine.call(requests.set_acl(wire_path, path, acl, version))


def _join(path: str, name: str) -> str:
    return f"{path.rstrip('/')}/{name}"


def _unless_gone(names: list[str] | QuorateError) -> list[str]:
    """Names of children; none when the znode was deleted meanwhile."""
    if isinstance(names, NoNode):
        return []
    if isinstance(names, QuorateError):
        raise names
    return names
