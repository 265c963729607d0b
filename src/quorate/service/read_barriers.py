"""The read barriers that clients wait for, each known by a token.

All syncs and fresh reads of a turn share one, unless a lease spares them that. Few are outstanding
at a time; later clients share the next one. A ``reconfig`` waits here too, under a negative token
(``reconfigurations.py``).
"""

from typing import Final

READ_BARRIERS_MAX: Final = 2
"""Maximum outstanding read barriers; more would only add rounds for the same reads."""


class ReadBarriers:
    """The connections that wait for each token.

    Attributes:
        syncs: by token, the connection of each sync or reconfig.
        readers: by token of a read barrier, the connections with reads, each once.
        is_due: whether a barrier should be requested; a field, because every turn reads it.
        is_current: the requests that are being taken in need no barrier.
    """

    def __init__(self) -> None:
        self.syncs: dict[int, list[int]] = {}
        self.readers: dict[int, list[int]] = {}
        self.is_due = self.is_current = False
        self._token = 0  # the newest
        self._is_open = False  # its barrier is not requested yet

    def open_token(self) -> int:
        """The token of a read barrier that is not requested yet."""
        if not self._is_open:
            self._token += 1
            self._is_open = True
            self.syncs[self._token], self.readers[self._token] = [], []
            self._update_due()
        return self._token

    def is_waiting(self, token: int) -> bool:
        """Whether this token is not released yet."""
        return token in self.syncs

    def take_due(self) -> int:
        """The token of the barrier to request now, for ``ClientService.barrier_released``."""
        assert self.is_due
        self._is_open = self.is_due = False
        return self._token

    def release(self, token: int) -> tuple[list[int], list[int]]:
        """Forget a token; return its ``syncs`` and its ``readers``."""
        waiting = self.syncs.pop(token, []), self.readers.pop(token, [])
        self._update_due()
        return waiting

    def _update_due(self) -> None:
        self.is_due = self._is_open and len(self.readers) <= READ_BARRIERS_MAX
