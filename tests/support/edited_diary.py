"""``slow_diary.Diary`` after an edit; alone here, as a module's classes count for the shape."""

from dataclasses import dataclass, field

import quorate


@dataclass
class Diary:
    """Other methods and the same fields, so nothing is converted."""

    lines: list[int] = field(default_factory=list)
    padding: bytes = bytes(1_000)

    @quorate.command
    def take(self, name: str, duration_ms: int = 0) -> int:
        return -1
