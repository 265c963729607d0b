"""A replicated class whose arguments decide how much work a call is."""

from dataclasses import dataclass, field

import quorate


@dataclass
class Hall:
    seats: list[str] = field(default_factory=list)

    @quorate.command
    def spin(self, left: int) -> None:
        while left:
            self.seats.append("")
            left -= 2

    @quorate.command
    def add(self, count: int) -> None:
        self.seats += [""] * count

    @quorate.command
    def keep(self, names: list[str]) -> None:
        self.seats += names * 3

    @quorate.query
    def power(self, exponent: int) -> int:
        return sum(range(10**exponent))
