"""A replicated 64-bit counter.

An addition is one command and never conflicts, whereas ``client.counter`` reads and then writes.

Invariant: the value is the sum of all additions since the last reset.
"""

from dataclasses import dataclass

from quorate.objects import NotYet, Shared, command, query
from quorate.objects.shipped.refusals import check_range


@dataclass
class Counter:
    """A number that starts at 0."""

    value: int = 0

    @command
    def add(self, amount: int = 1) -> int:
        """Add an amount, which may be negative; return the new value."""
        check_range("the new value", self.value + amount, -(2**63), 2**63 - 1)
        self.value += amount
        return self.value

    @command
    def reset(self) -> int:
        """Set the value to 0; return what it was."""
        before, self.value = self.value, 0
        return before

    @command
    def wait_for(self, least: int) -> int:
        """Wait until the value is at least this; return it."""
        if self.value < least:
            raise NotYet
        return self.value

    @query
    def get(self) -> int:
        """The value."""
        return self.value


class SharedCounter(Counter, Shared):
    """A ``Counter`` for the asyncio client."""
