"""Test nodes that stand in for the cluster, for the clients that were made without ``hosts``.

Such a client *follows*: whenever it opens, it asks here where to connect, and it starts over when a
stand-in comes or goes. Only the pytest plugin installs stand-ins (``testing/following.py``).

Invariant: a client that has connected to a stand-in never returns to its own cluster. What a test
has left behind, such as a thread or the teardown of a wider fixture, would reach production.

While a stand-in is expected, ``QUORATE_SERVERS`` is *masked*: it has a value that other processes
refuse. This process reads the real value out of it, for the clients that are made meanwhile.
"""

import os
import ssl
import weakref
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final, Protocol
from urllib.parse import quote, unquote

from quorate.client.config.address import encode_user, parse_hosts
from quorate.client.core.effects import SessionSettings
from quorate.client.environment import Target
from quorate.errors import UsageError

MASK: Final = "quorate-test-node-is-down://"
_OWN_MASK: Final = f"{MASK}{os.getpid()}/"
NO_NODE: Final = (
    "this client follows the fixture quorate_server, whose node does not run now; "
    "let the test or fixture that uses the client request quorate_server"
)


class Following(Protocol):
    """The engine of either client."""

    def start_over(self) -> None:
        """End the client's session from any thread, so that the next one asks for ``target``."""


@dataclass(eq=False)
class StandIn:
    """A test node.

    Attributes:
        hosts: its address.
        has_users: it accepts SASL logins.
    """

    hosts: str
    has_users: bool


_STAND_INS: Final[list[StandIn]] = []
EXPECTED: Final[list[None]] = []
"""While it has an item, followers open only on a stand-in."""
_FOLLOWERS: Final[weakref.WeakKeyDictionary[Following, str]] = weakref.WeakKeyDictionary()
"""The engines that follow, with their chroots."""
_OWN_NODES: Final[weakref.WeakKeyDictionary[Following, object]] = weakref.WeakKeyDictionary()
"""The endpoints of those that were not made for a stand-in. One that has a stand-in's address
anyway, as in the fixture that has started the node, is left alone."""


def masked(servers: str | None) -> str:
    """Mask a value of the variable. It is quoted, since other libraries split it at commas."""
    return _OWN_MASK + quote(servers or "", safe="", errors="surrogateescape")


def unmasked(text: str | None) -> str | None:
    """The real value of the variable, if this process has masked it."""
    if text is None or not text.startswith(_OWN_MASK):
        return text
    return unquote(text.removeprefix(_OWN_MASK), errors="surrogateescape") or None


def chroots() -> set[str]:
    """Those of the followers. They stay, because handles and recipes have them in their paths."""
    return set(_FOLLOWERS.values()) - {""}


@contextmanager
def standing_in(stand_in: StandIn) -> Iterator[None]:
    """Send the followers to a node. Their sessions end when the block begins and when it ends."""
    _STAND_INS.append(stand_in)
    try:
        _start_over(stand_in)
        yield
    finally:
        try:
            _start_over(stand_in)
        finally:
            _STAND_INS.remove(stand_in)
        _start_over(stand_in)  # another thread may have begun again meanwhile


def _start_over(stand_in: StandIn) -> None:
    endpoints = parse_hosts(stand_in.hosts)[0]
    for engine in list(_FOLLOWERS):
        if _OWN_NODES.get(engine) != endpoints:
            engine.start_over()


class Follower:
    """Decides where one client opens. Make it before its settings are read from the variables.

    Args:
        read: gives the client's settings for other hosts, without any variable.
        has_variable: ``QUORATE_SERVERS`` is set.
    """

    def __init__(self, read: Callable[[str], SessionSettings], *, has_variable: bool) -> None:
        self._read = read
        self._made_under = _STAND_INS[-1:] if has_variable else []
        self._has_followed = False

    def attach(self, engine: Following, root: str, settings: SessionSettings) -> None:
        """Make the client's engine follow."""
        vars(engine)["target"] = self._target
        _FOLLOWERS[engine] = root
        if not self._made_under:
            _OWN_NODES[engine] = settings.endpoints

    def _target(self, settings: SessionSettings, tls: ssl.SSLContext | None) -> Target:
        if not (present := _STAND_INS[-1:]):
            if self._has_followed or EXPECTED:
                raise UsageError(NO_NODE)
            return settings, tls
        stand_in = present[0]
        is_there = settings.endpoints == parse_hosts(stand_in.hosts)[0]
        if is_there and not self._made_under:
            return settings, tls  # as for ``_OWN_NODES``
        if present != self._made_under:
            settings = self._read(stand_in.hosts)
        elif not is_there:
            return settings, tls  # the test has set the variable itself
        self._has_followed = True
        if settings.sasl is not None and not stand_in.has_users:  # ``CREATOR_ACL`` needs a user
            user = encode_user(tuple(settings.sasl))
            settings = settings._replace(sasl=None, credentials=(("digest", user),))
        return settings, None
