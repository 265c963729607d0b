"""Test nodes that stand in for the cluster, for the clients that were made without ``hosts``.

Such a client *follows*: whenever it opens, it asks here where to connect, and it starts over when a
stand-in comes or goes. Only the pytest plugin installs stand-ins (``testing/following.py``).

Invariant: a client that has connected to a stand-in never returns to its own cluster. What a test
has left behind, such as a thread or the teardown of a wider fixture, would reach production.
"""

from __future__ import annotations

import ssl
import weakref
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final, Protocol

from quorate.client.address import encode_user, parse_hosts
from quorate.client.core.effects import SessionSettings
from quorate.client.environment import Target
from quorate.errors import UsageError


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
_EXPECTED: Final[list[None]] = []
"""Has an item while a test runs that has a stand-in, also before that starts and after it ends."""
_FOLLOWERS: Final[weakref.WeakKeyDictionary[Following, str]] = weakref.WeakKeyDictionary()
"""The engines that follow, with their chroots."""


def follow(engine: Following, root: str, read: Callable[[str], SessionSettings]) -> None:
    """Make an engine follow. ``read`` gives its settings for other hosts, without any variable."""
    vars(engine)["target"] = _Follower(read).target
    _FOLLOWERS[engine] = root


def chroots() -> set[str]:
    """Those of the followers. They stay, because handles and recipes have them in their paths."""
    return set(_FOLLOWERS.values()) - {""}


@contextmanager
def standing_in(stand_in: StandIn) -> Iterator[None]:
    """Send the followers to a node. Their sessions end when the block begins and when it ends."""
    _STAND_INS.append(stand_in)
    try:
        _start_over()
        yield
    finally:
        try:
            _start_over()
        finally:
            _STAND_INS.remove(stand_in)
        _start_over()  # another thread may have begun again meanwhile


@contextmanager
def expecting() -> Iterator[None]:
    """Let followers open only on a stand-in."""
    _EXPECTED.append(None)
    try:
        yield
    finally:
        _EXPECTED.pop()


def _start_over() -> None:
    for engine in list(_FOLLOWERS):
        engine.start_over()


class _Follower:
    def __init__(self, read: Callable[[str], SessionSettings]) -> None:
        self._read = read
        self._made_under = _STAND_INS[-1:]
        self._has_followed = False

    def target(self, settings: SessionSettings, tls: ssl.SSLContext | None) -> Target:
        if not (present := _STAND_INS[-1:]):
            if self._has_followed or _EXPECTED:
                raise UsageError(
                    "this client follows the fixture quorate_server, whose node does not run now; "
                    "let the test or fixture that uses the client request quorate_server"
                )
            return settings, tls
        stand_in = present[0]
        if present != self._made_under:
            settings = self._read(stand_in.hosts)
        elif settings.endpoints != parse_hosts(stand_in.hosts)[0]:
            return settings, tls  # the test has set the variable itself
        self._has_followed = True
        if settings.sasl is not None and not stand_in.has_users:  # ``CREATOR_ACL`` needs a user
            user = encode_user(tuple(settings.sasl))
            settings = settings._replace(sasl=None, credentials=(("digest", user),))
        return settings, None
