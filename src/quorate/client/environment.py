"""What a client takes from its process: clocks, random numbers, its name and its cluster.

Every engine is an ``Environment``, and the client asks only its engine. The simulator gives each
of its clients virtual time and a seed, and real clients in the same process are not affected.
"""

import os
import ssl
import time
from collections.abc import Callable
from random import Random, SystemRandom
from typing import TypeAlias, TypeVar

from quorate.client import clock, naming
from quorate.client.config.address import Duration, milliseconds
from quorate.client.core.effects import SessionSettings

T = TypeVar("T")
Target: TypeAlias = tuple[SessionSettings, ssl.SSLContext | None]


class Environment:
    """The operating system's clocks and randomness, and the deadlines of calls.

    Attributes:
        generation: rises when the client is opened again, perhaps on another cluster.
        epoch: rises when a test gives the client another cluster.
    """

    generation = epoch = 0
    _identities: tuple[tuple[int, str, bytes], ...] = ()  # of ``authenticate``, after their pid
    random: Random = SystemRandom()  # leaves the program's own sequence alone, and survives a fork
    now_ms = staticmethod(clock.now_ms)
    own_note = staticmethod(naming.own_note)
    is_traced = True  # if the program has set a tracer provider (``tracing.py``)

    def target(self, settings: SessionSettings, tls: ssl.SSLContext | None) -> Target:
        """What a client with these settings opens with now. ``stand_ins.py`` replaces it."""
        return settings, tls

    def next_opening(self, settings: SessionSettings, tls: ssl.SSLContext | None) -> Target:
        """The ``target``, with the identities of earlier openings in this process.

        A forked child may be meant to have fewer rights.
        """
        settings, tls = self.target(settings, tls)
        own = [(scheme, secret) for pid, scheme, secret in self._identities if pid == os.getpid()]
        credentials = tuple(dict.fromkeys((*settings.credentials, *own)))
        return settings._replace(credentials=credentials), tls

    def keep_identity(self, scheme: str, secret: bytes) -> None:
        """Note an identity that the cluster has accepted."""
        if (identity := (os.getpid(), scheme, secret)) not in self._identities:
            self._identities += (identity,)

    def _end_epoch(self) -> None:
        """Let nothing of one test pass to the next: neither identities nor unsaved updates."""
        self.epoch += 1
        self._identities = ()

    def noted(self, make: Callable[..., T], note: bytes | str | None) -> Callable[..., T]:
        """Wrap the factory ``make`` so that it gets ``note=``, the data of a participant's znode.

        The default note, ``host:pid``, is computed at each call, since the process may fork.
        """
        return lambda **options: make(note=self.own_note(note), **options)

    def wall_ms(self) -> int:
        """The date, in milliseconds since 1970. Unlike ``now_ms``, it can jump back."""
        return time.time_ns() // 1_000_000

    def due(self, timeout_ms: Duration | None) -> int | None:
        """The deadline of a call that begins now; None if the call has no timeout."""
        if timeout_ms is None:
            return None
        return self.now_ms() + milliseconds("timeout_ms", timeout_ms, 0)

    def left(self, due_ms: int | None) -> int | None:
        """The milliseconds until a call's deadline, which are the timeout of its next step."""
        return None if due_ms is None else max(due_ms - self.now_ms(), 0)
