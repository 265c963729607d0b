"""Users' classes that inherit from quorate's, and so run in a runner."""

from dataclasses import dataclass

from quorate.objects import blocking, shipped


@dataclass
class Door(blocking.Lock):
    label: str = ""


@dataclass
class Pool(shipped.Semaphore):
    label: str = ""
