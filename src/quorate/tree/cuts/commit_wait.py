"""Commit wait: for how long after a cut this node may send nothing to clients. It is not state.

The tree only notes that a wait is due. The server has it timed, and withholds the output.
"""

from quorate.tree.sessions.sessions import Owner


class CommitWait:
    """The waits of one node; they may overlap while it catches up.

    Attributes:
        is_on: output is withheld.
        asker, xid: of the cut whose answer may still leave; None if there is none.
        total_ms: of all waits that were timed.
    """

    def __init__(self) -> None:
        self.is_on = False
        self.asker: Owner | None = None
        self.xid = self.total_ms = 0
        self._untimed_ms = self._timers = 0

    def begin(self, wait_ms: int, asker: Owner | None = None, xid: int = 0) -> None:
        """Withhold from now on. The answer to a cut must wait for an earlier cut."""
        if wait_ms:
            if not self.is_on:
                self.is_on, self.asker, self.xid = True, asker, xid
            self._untimed_ms = max(self._untimed_ms, wait_ms)

    def take_timer(self) -> int:
        """In how many milliseconds to call ``end_timer``; 0 if no new wait has begun."""
        wait_ms, self._untimed_ms = self._untimed_ms, 0
        self._timers += int(wait_ms > 0)
        self.total_ms += wait_ms
        return wait_ms

    def end_timer(self) -> None:
        """One of those times is over."""
        assert self._timers > 0
        self._timers -= 1
        self.is_on = bool(self._timers or self._untimed_ms)
