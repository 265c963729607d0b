"""Classes whose defaults, waits and errors are costly or odd, for simulated runners."""

import json
from dataclasses import dataclass, field

import quorate
from support.slow_diary import spend


def _slow_default():
    spend(40)
    return 0


@dataclass
class SlowToMake:
    count: int = 0
    index: int = field(default_factory=_slow_default)

    @quorate.command
    def note(self, count: int) -> None:
        self.count += count


@dataclass
class Large:
    count: int = 0
    bits: bytes = field(default_factory=lambda: bytes(500_000))

    @quorate.command
    def note(self, count: int) -> None:
        self.count += count


@dataclass
class Gate:
    count: int = 0

    @quorate.command
    def note(self, count: int) -> int:
        if count < 0:
            raise quorate.Refused
        self.count += count
        return self.count

    @quorate.command
    def take(self, count: int, duration_ms: int = 0, retry_ms: float = 0) -> None:
        if self.count < count:
            spend(duration_ms)
            raise quorate.NotYet(retry_ms=int(retry_ms) or None)
        self.count -= count

    @quorate.command
    def spin(self) -> None:
        while self.count:
            bytes(100_000)
        raise quorate.NotYet

    @quorate.command
    def look_up(self, name: str) -> int:
        return getattr(self, json.loads(name))
