"""A class whose calls take virtual time, or end their simulated runner."""

from dataclasses import dataclass, field

import quorate
from quorate.lab.simulation.model.runners import CONDUCT


def spend(duration_ms):
    if duration_ms:  # the call is then opaque, and sends the whole state
        CONDUCT.spend(1_000 * duration_ms)


@dataclass
class Diary:
    lines: list[int] = field(default_factory=list)
    padding: bytes = bytes(1_000)  # so that the log has changes, and no whole states

    @quorate.command
    def write(self, line: int, duration_ms: int = 0) -> list[int]:
        spend(duration_ms)
        self.lines.append(line)
        return self.lines

    @quorate.command
    def note(self, line: int) -> list[int]:
        return self.write(line)

    @quorate.command
    def grow(self, size: int, duration_ms: int = 0) -> None:
        spend(duration_ms)
        self.padding += bytes(size)

    @quorate.command
    def crash(self) -> None:
        self.lines.append(-1)
        CONDUCT.crash()

    @quorate.command
    def take(self, name: str, duration_ms: int = 0) -> int:
        if not self.lines:
            raise quorate.NotYet
        spend(duration_ms)
        return self.lines.pop()

    @quorate.query
    def read(self, duration_ms: int = 0) -> list[int]:
        spend(duration_ms)
        return self.lines
