"""What the lattices of one replica share: where the program's threads meet the client's."""

from _thread import RLock  # gevent leaves it alone, and a signal handler may enter it again
from collections.abc import Callable
from copy import copy
from threading import local
from typing import Any, Final

from quorate.errors import QuorateError, Refused
from quorate.protocol.merging_rows import FULL_BYTES

_BOOKKEEPING_BYTES: Final = 10_000


class Sealed(Refused):
    """The value is sealed, or is being sealed, and takes no more updates."""


class Full(Refused):
    """The value has reached its size limit. The keys that it has can still be updated."""


class Incomplete(QuorateError):
    """The value may lack updates that a replica has accepted. A seal has still taken effect.

    Attributes:
        path: of the value.
        state: what ``accept_losses=True`` returns. A copied or pickled error has None.
    """

    def __init__(self, reason: str, path: str = "", state: Any = None) -> None:
        super().__init__(reason)
        self.path, self.state = path, state

    def __reduce__(self) -> tuple[Any, ...]:
        """Leave out the state, since lattices cannot be pickled."""
        return type(self), (str(self), self.path)


class _Thread(local):
    flag: Any = RLock()  # for a signal handler that interrupts ``__init__``

    def __init__(self) -> None:
        self.flag = RLock()


THREAD: Final = _Thread()
"""A program's thread holds its own ``flag`` around the lock of any store.

The flag is a lock because ``with`` raises and lowers that in steps which no signal can split.
"""


def may_be_mid_update() -> bool:
    """False if ``is_mid_update`` is false of every store."""
    return bool(THREAD.flag._is_owned())  # noqa: SLF001


class Store:
    """Admits updates, and notes where they were made.

    Attributes:
        lock: held to change a lattice, and never for longer than one row takes.
        leaves: the lattices that have a row, by its key.
        updated: those with updates that are in no delta yet.
        stir: asks the client to look at this replica in its next interval; for any thread.
        refusal: what updates raise; ``guard`` may raise too.
        writer, writes: the id of the replica, and its count of versioned writes.
        is_final: this is the result of a seal.
    """

    def __init__(self, path: str) -> None:
        self.path, self.lock = path, RLock()
        self.leaves: dict[bytes, Any] = {}
        self.updated: list[Any] = []
        self.refusal: QuorateError | None = None
        self.guard: Callable[[], None] = lambda: None
        self.stir: Callable[[], None] = lambda: None
        self.writer, self.writes, self.size_bytes = b"", 0, _BOOKKEEPING_BYTES
        self.is_full = self.is_final = False

    @property
    def is_mid_update(self) -> bool:
        """Whether this thread holds the lock: it is in a signal handler, or in a key's method."""
        return bool(self.lock._is_owned())  # type: ignore[attr-defined]  # noqa: SLF001

    def admit(self, growth_bytes: int) -> None:
        """Raise unless an update may be made that adds this much."""
        self.guard()
        if self.refusal is not None:
            raise copy(self.refusal)  # each caller adds its own traceback
        if growth_bytes > 0 and (self.is_full or self.size_bytes + growth_bytes > FULL_BYTES):
            reason = f"{self.path} is full ({FULL_BYTES:,} bytes); put new keys at another path"
            raise Full(reason, self.path)
