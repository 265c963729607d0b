"""One real node in a child process, behind a relay that can cut single clients off.

The node is an ordinary ``quorate serve`` without test hooks. The relay reads each session's id and
password from the handshake, so faults work for clients of any library and in any process.

Invariant: the node does not outlive this process; it stops when its standard input ends.
"""

import os
import secrets
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Final, Self
from weakref import WeakKeyDictionary

from quorate.client.config.address import as_setting
from quorate.compiling.sources import VARIABLE
from quorate.errors import QuorateError, UsageError
from quorate.platforms import require_posix
from quorate.protocol.handshake import encode_connect, parse_connected
from quorate.protocol.shards import GROUPS_MAX
from quorate.protocol.zookeeper import OpCode, encode_request
from quorate.testing.client_link import ClientLink
from quorate.testing.relay import HOST, Link, Relay, Selector

SETTINGS: Final = {
    "election_timeout": "50ms",
    "heartbeat": "15ms",
    "session_timeout_min": "200ms",
}
"""Differences from a default node: tests need short sessions, and those need short elections."""
_OWN_SETTINGS: Final = ("id", "data", "listen", "client_address")
_TIMEOUT_SECONDS: Final = 30.0


class Fault:
    """A fault that is in effect. It lasts until ``end()``, or to the end of a ``with`` block."""

    def __init__(self, undo: Callable[[], None]) -> None:
        self._undo: Callable[[], None] | None = undo

    def end(self) -> None:
        """End the fault; further calls do nothing."""
        undo, self._undo = self._undo, None
        if undo is not None:
            undo()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.end()


class QuorateServer:
    """Starts an empty node on a free loopback port: ``with QuorateServer() as server``.

    Where a method takes a client, pass a quorate client, a ``KazooClient`` or a session id.

    Args:
        groups: start this many groups of one node each, which share a namespace.
        **settings: of ``quorate serve``, named as in its settings file; a time may be a
            ``timedelta``.

    Attributes:
        hosts: the connection string for clients; it stays the same across restarts.
        port: the port in it.
        groups: each group's server by its number. Faults hit one group, and this is group 1.

    Raises:
        QuorateError: the node did not start; the message has its log.
    """

    hosts = ""
    port = 0

    def __init__(self, *, groups: int = 1, **settings: object) -> None:
        require_posix("a test server")
        if taken := [key for key in _OWN_SETTINGS if key in settings]:
            raise UsageError(f"a test server chooses {taken[0]} itself; leave this setting out")
        if groups not in range(1, GROUPS_MAX + 1):
            raise UsageError(f"groups must be a number from 1 to {GROUPS_MAX}, not {groups!r}")
        servers = [self, *(object.__new__(QuorateServer) for _ in range(groups - 1))]
        self.groups = dict(enumerate(servers, 1))
        with ExitStack() as stack:
            for server in servers:
                server.groups = self.groups
                server._prepare(stack, settings)  # noqa: SLF001
            if groups > 1:
                self._make_groups()
            for server in servers:  # new groups serve only when all run
                server._launch()  # noqa: SLF001
            for server in servers:
                server._await_serving()  # noqa: SLF001
            self._resources = stack.pop_all()

    def _prepare(self, stack: ExitStack, settings: dict[str, object]) -> None:
        """Choose directory and ports: every group must know the others' before it starts."""
        self._resources = ExitStack()
        self._process: subprocess.Popen[bytes] | None = None
        self._pauses = 0
        self._is_closed = False
        self._passwords: dict[int, bytes] = {}
        self._last_sessions: WeakKeyDictionary[object, int] = WeakKeyDictionary()
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="quorate-")))
        self._log = directory / "log"
        self._node_port = _reserve_port(stack)
        self._relay = Relay()
        stack.callback(self._relay.close)
        self.port = self._relay.forward(self._node_port, partial(ClientLink, self._passwords))
        self.hosts = f"{HOST}:{self.port}"
        own = (1, directory / "data", f"{HOST}:{self._node_port}", self.hosts)
        self._settings = {**SETTINGS, **settings, **dict(zip(_OWN_SETTINGS, own, strict=True))}
        stack.callback(self._kill)
        stack.callback(setattr, self, "_is_closed", True)

    def _make_groups(self) -> None:
        secret = self._log.with_name("groups-secret")
        secret.touch(0o600)
        secret.write_text(secrets.token_hex(32))
        hosts = ";".join(server.hosts for server in self.groups.values())
        for group, server in self.groups.items():
            server._settings |= {"group": group, "groups": hosts, "groups_secret_file": secret}  # noqa: SLF001

    def close(self) -> None:
        """Stop the node and delete its data."""
        self._resources.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def log(self) -> str:
        """What the node has logged; empty once the server is closed."""
        return "" if self._is_closed else self._log.read_text(encoding="utf-8", errors="replace")

    # ---- faults --------------------------------------------------------------------------------

    def expire(self, client: object) -> None:
        """End the client's session. Its ephemeral znodes are gone when this returns.

        The client finds out when it reconnects, as after a real expiry.
        """
        session_id = self._session_of(client)
        self._running()
        if self._pauses:
            raise UsageError("a paused node cannot expire a session; end the pause first")
        # The cut keeps the client from taking its session back between the two requests.
        with self.cut(session_id), self._dial() as sock, sock.makefile("rb") as replies:
            sock.sendall(encode_connect(0, 30_000, session_id, self._passwords[session_id]))
            length = replies.read(4)
            if parse_connected(length + replies.read(int.from_bytes(length)))[1]:
                sock.sendall(encode_request(1, OpCode.CLOSE_SESSION))
                replies.read()

    def cut(self, client: object = None) -> Fault:
        """Partition the client, or all clients, from the node. Neither side is told."""
        selector = self._selector(client)
        self._relay.partition(selector)
        return self._fault(partial(self._relay.heal, selector))

    def disconnect(self, client: object = None) -> None:
        """Close the connection of the client, or of all clients. They may reconnect at once."""
        self._relay.disconnect(self._selector(client))

    def pause(self) -> Fault:
        """Freeze the node with SIGSTOP. Connections stay open, and nothing is answered."""
        process = self._running()
        process.send_signal(signal.SIGSTOP)
        os.waitpid(process.pid, os.WUNTRACED)
        self._pauses += 1

        def resume() -> None:
            if process is self._process:
                self._pauses -= 1
                if not self._pauses:
                    process.send_signal(signal.SIGCONT)

        return self._fault(resume)

    def stop(self) -> Fault:
        """Kill the node. When the fault ends, it starts again with its data and sessions."""
        self._check_open()
        self._kill()
        return self._fault(self._start)

    def restart(self) -> None:
        """Kill the node and start it again; it serves when this returns."""
        self.stop().end()

    def _fault(self, undo: Callable[[], None]) -> Fault:
        return Fault(lambda: None if self._is_closed else undo())

    def _selector(self, client: object) -> Selector:
        self._check_open()
        session_id = None if client is None else self._session_of(client)

        def selects(link: Link) -> bool:
            return isinstance(link, ClientLink) and session_id in (None, link.session_id)

        return selects

    def _session_of(self, client: object) -> int:
        for group, server in self.groups.items():
            if server is not self and server.port in _ports_of(client):
                # Session ids repeat across groups, so its id would name another client here.
                raise UsageError(f"{client!r} connected to group {group}; use groups[{group}]")
        if isinstance(client, int):
            session_id = client
        elif hasattr(client, "client_id"):  # kazoo, which reports None while it is disconnected
            if identity := client.client_id:
                self._last_sessions[client] = identity[0]
            session_id = self._last_sessions.get(client, 0)
        elif hasattr(client, "session") and hasattr(client.session, "id"):
            session_id = client.session.id
        else:
            raise UsageError(f"{client!r} is not a quorate client, a KazooClient or a session id")
        if session_id not in self._passwords:
            raise UsageError(f"{client!r} has no session here; connect it to {self.hosts} first")
        return session_id

    # ---- the process ---------------------------------------------------------------------------

    def _check_open(self) -> None:
        if self._is_closed:
            raise UsageError("this test server is closed")

    def _running(self) -> subprocess.Popen[bytes]:
        self._check_open()
        if self._process is None or self._process.poll() is not None:
            raise UsageError("the node is stopped; call restart() first")
        return self._process

    def _start(self) -> None:
        if self._process is None:
            self._launch()
            self._await_serving()

    def _launch(self) -> None:
        flags = [
            f"--{key.replace('_', '-')}={as_setting(value)}"
            for key, value in self._settings.items()
        ]
        with self._log.open("ab") as log:
            self._process = subprocess.Popen(  # noqa: S603 - our own program
                [sys.executable, "-P", "-m", "quorate", "serve", "--stop-with-stdin", *flags],
                env={name: text for name, text in os.environ.items() if _is_inherited(name)},
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                # Ctrl-C in a debugger does not reach another group. And if this process is
                # killed, the kernel resumes the orphaned group, so a paused node stops too.
                process_group=0,
            )

    def _await_serving(self) -> None:
        assert self._process is not None
        deadline = time.monotonic() + _TIMEOUT_SECONDS
        while not self._is_serving():
            if self._process.poll() is not None or time.monotonic() > deadline:
                self._kill()
                raise QuorateError(f"the test server did not start:\n{self.log[-4000:]}")
            time.sleep(0.005)

    def _is_serving(self) -> bool:
        with suppress(OSError), self._dial() as sock, sock.makefile("rb") as reply:
            sock.sendall(b"srvr")
            return b"Mode: " in reply.read()
        return False

    def _dial(self) -> socket.socket:
        return socket.create_connection((HOST, self._node_port), _TIMEOUT_SECONDS)

    def _kill(self) -> None:
        process, self._process, self._pauses = self._process, None, 0
        if process is not None:
            with process:
                process.kill()


def _ports_of(client: object) -> list[int]:
    """The ports that a client has connected to."""
    if hasattr(client, "client_id"):
        return [port for _host, port in getattr(client, "hosts", ())]
    port = str(getattr(client, "server", "")).rpartition(":")[2]
    return [int(port)] if port.isdecimal() else []


def _reserve_port(stack: ExitStack) -> int:
    """Bind a free port without listening: the node can use it, and no other test is given it."""
    sock = stack.enter_context(socket.socket())
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    sock.bind((HOST, 0))
    port = int(sock.getsockname()[1])
    if sys.platform != "linux":  # elsewhere the node could not bind it too
        sock.close()
    return port


def _is_inherited(variable: str) -> bool:
    """Settings that are meant for the application or a real node must not reach this one."""
    if variable.startswith("QUORATE_"):
        return variable == VARIABLE
    return variable not in ("PYTHONOPTIMIZE", "NOTIFY_SOCKET")
