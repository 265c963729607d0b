"""Users' classes that inherit from quorate's, and so run in a runner."""

from dataclasses import dataclass, field

from quorate.objects import blocking, command, shipped


@dataclass
class Door(blocking.Lock):
    label: str = ""


@dataclass
class Pool(shipped.Semaphore):
    label: str = ""


@dataclass
class Inbox(shipped.Queue):
    label: str = ""


@dataclass
class Desk(shipped.PriorityLock):
    label: str = ""


@dataclass
class Garage(shipped.Semaphore):
    """Takes permits in a command of its own; ``notes`` makes the log carry changes, not states."""

    cars: dict[str, int] = field(default_factory=dict)
    notes: bytes = bytes(2_000)

    @command
    def enter(self, car: str) -> int:
        self.cars[car] = self.acquire()
        return self.cars[car]


@dataclass
class Hotel:
    """Does not inherit a semaphore, but has one."""

    rooms: shipped.Semaphore = field(default_factory=shipped.Semaphore)

    @command
    def book(self, lease_ms: int | None = None) -> int:
        return self.rooms.acquire(lease_ms)
