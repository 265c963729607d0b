"""What a node remembers for a while about calls that were slow or have ended a runner."""

from typing import Any, Final

MEMORY_MS: Final = 30_000
_MARKS_MAX: Final = 10_000


class Marks:
    """See the module. Each table says until when an entry counts.

    Attributes:
        slow: methods and paths.
        verdicts: by the key of a request, also how it has ended a runner.
        suspects: the sessions of calls that have ended a runner.
    """

    def __init__(self) -> None:
        self.slow: dict[bytes, int] = {}
        self.verdicts: dict[int, tuple[str, int]] = {}
        self.suspects: dict[int, int] = {}

    def add_slow(self, mark: bytes, now_ms: int) -> None:
        """Calls with this method or path go to the slow runner."""
        _add(self.slow, mark, now_ms + MEMORY_MS)

    def add_verdict(self, key: int, verdict: str, now_ms: int) -> None:
        """This request fails without being run."""
        _add(self.verdicts, key, (verdict, now_ms + MEMORY_MS))

    def add_suspect(self, session_id: int, now_ms: int) -> None:
        """This session gets the slow runner alone, and after the earlier suspects."""
        _add(self.suspects, session_id, now_ms + MEMORY_MS)

    def put_last(self, session_id: int) -> None:
        """If this session is a suspect, it has had its turn."""
        if session_id in self.suspects:
            self.suspects[session_id] = self.suspects.pop(session_id)

    def expire(self, now_ms: int) -> None:
        """Forget the old entries."""
        if self.slow or self.verdicts or self.suspects:
            self.slow = {mark: ms for mark, ms in self.slow.items() if ms > now_ms}
            self.verdicts = {key: it for key, it in self.verdicts.items() if it[1] > now_ms}
            self.suspects = {key: ms for key, ms in self.suspects.items() if ms > now_ms}


def _add(table: dict[Any, Any], key: object, value: object) -> None:
    if table.pop(key, None) is None and len(table) >= _MARKS_MAX:
        del table[next(iter(table))]
    table[key] = value
