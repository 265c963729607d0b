"""Runs the peers of a rule program under deliveries that a seed chooses."""

from collections import defaultdict
from typing import Any

from quorate.errors import UsageError
from quorate.lab.simulation.world import Rng
from quorate.merging.rules import Evaluator, Fact, Program, Row, State


class Peers:
    """A peer at every address. Unordered messages are reordered, and repeated or lost by chance.

    Attributes:
        outputs: what each peer has reported.
        log_entries: one for each turn that sent on ordered channels.
    """

    def __init__(
        self, program: type[Program], seed: int = 1, *, repeats: float = 0.1, loss: float = 0
    ) -> None:
        self.outputs: dict[str, list[Fact]] = defaultdict(list)
        self.log_entries = 0
        self._evaluator, self._rng = Evaluator(program), Rng(seed, "deliveries")
        self._repeats, self._loss = repeats, loss
        self._states: dict[str, State] = defaultdict(State)
        self._in_flight: list[Fact] = []

    def insert(self, address: str, name: str, *values: Any) -> None:
        """Give a peer a row for a table or an input. Its messages wait for ``deliver``."""
        self._evaluator.check_input(name)
        self._turn(address, name, values)

    def rows(self, address: str, name: str) -> list[Row]:
        """The rows of a peer's table."""
        return self._evaluator.table(self._states[address], name)

    def deliver(self, messages_max: int = 10_000) -> None:
        """Deliver messages until none is left."""
        while flying := self._in_flight:
            if (messages_max := messages_max - 1) < 0:
                raise UsageError("the peers keep sending; end that, or raise messages_max")
            fact = self._rng.pick(flying)
            if self._is_ordered(fact):
                fact = next(f for f in flying if self._is_ordered(f) and f[1][0] == fact[1][0])
            self._turn(fact[1][0], *fact)
            flying.remove(fact)

    def _is_ordered(self, fact: Fact) -> bool:
        return self._evaluator.collections[fact[0]].ordered

    def _turn(self, address: str, name: str, row: Row) -> None:
        turn = self._evaluator.turn(address, self._states[address], name, row)
        self._states[address] = turn.state
        self.outputs[address] += turn.outputs
        self.log_entries += any(map(self._is_ordered, turn.messages))
        for fact in turn.messages:
            copies = 0 if self._rng.chance(self._loss) else 1 + self._rng.chance(self._repeats)
            self._in_flight += [fact] * (1 if self._is_ordered(fact) else copies)
