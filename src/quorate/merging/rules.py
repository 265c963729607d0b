"""A rule engine for study, after Bloom (Alvaro et al., CIDR 2011); calm.md is its manual.

A rule is a generator method whose parameters name collections. A positional parameter gets one
row at a time, so more rows can only yield more. A keyword-only one gets all rows, which is the only
way to negate or to aggregate.

Invariants:
    * a rule gets all rows of a collection only when that is complete for the step
    * a turn depends only on the state and one row, and leaves the old state as it was
"""

import inspect
from collections import namedtuple
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import partialmethod
from itertools import product
from math import isnan
from typing import Any, NamedTuple, TypeAlias

from quorate.errors import InvalidClass, UsageError

ROUNDS_MAX = 1_000
ROWS_MAX = 100_000

Row: TypeAlias = tuple[Any, ...]
Rows: TypeAlias = dict[str, dict[Row, None]]
Fact: TypeAlias = tuple[str, Row]


class Rule(NamedTuple):
    """``function`` gets a row of each of ``joined``, and all rows of each of ``whole``."""

    operator: str
    target: Collection
    function: Callable[..., Iterable[Row]]
    joined: tuple[str, ...]
    whole: tuple[str, ...]


class Collection:
    """A set of rows. ``now``, ``next``, ``send``, ``delete`` and ``upsert`` decorate its rules."""

    operators: tuple[str, ...] = ("now", "next")
    name = ""
    key: tuple[str, ...] = ()
    ordered = False

    def __init__(self, columns: str) -> None:
        try:
            self._row: Any = namedtuple("Row", columns)  # type: ignore[misc]  # noqa: PYI024
        except ValueError as error:
            raise InvalidClass(f"the columns {columns!r} must be Python names: {error}") from None
        self.columns: tuple[str, ...] = tuple(columns.replace(",", " ").split())

    def __set_name__(self, _: type, name: str) -> None:
        self.name = name

    def row(self, values: Any) -> Row:
        """Check the values, and name them."""
        if not (isinstance(values, tuple) and len(values) == len(self.columns) and _fits(values)):
            raise UsageError(
                f"a row of {self.name} is a tuple {self.columns} of strings, numbers, "
                f"None or tuples of these, not {values!r:.100}"
            )
        row: Row = self._row(*map(plain, values))
        return row

    def key_of(self, row: Row) -> Row:
        """The values that no other row may share."""
        return tuple(getattr(row, column) for column in self.key) or row

    def _rule(self, operator: str, function: Callable[..., Iterable[Row]]) -> Rule:
        if not inspect.isgeneratorfunction(function):
            name = getattr(function, "function", function).__name__
            raise InvalidClass(f"{name}: a rule is a method that yields rows, and has one operator")
        parameters = inspect.getfullargspec(function)
        joined, whole = tuple(parameters.args[1:]), tuple(parameters.kwonlyargs)
        if parameters.args[:1] != ["self"] or parameters.varargs or parameters.varkw:
            raise InvalidClass(f"{function.__name__} must take self, then names of collections")
        return Rule(operator, self, function, tuple(name.rstrip("_") for name in joined), whole)

    now = partialmethod(_rule, "now")
    next = partialmethod(_rule, "next")
    send = partialmethod(_rule, "send")
    delete = partialmethod(_rule, "delete")
    upsert = partialmethod(_rule, "upsert")


class Table(Collection):
    """Its rows stay until a rule deletes them. No two of them agree in the columns of ``key``."""

    operators = ("now", "next", "delete", "upsert")

    def __init__(self, columns: str, *, key: str = "") -> None:
        super().__init__(columns)
        self.key = tuple(key.replace(",", " ").split())
        if not set(self.key) <= set(self.columns):
            raise InvalidClass(f"the key {key!r} is not among the columns {columns!r}")


class Scratch(Collection):
    """Its rows last for one step. One that no rule writes is an input."""


class Output(Scratch):
    """A scratch whose rows are reported when they appear."""


class Channel(Collection):
    """Its rows go to the address in the first column, and last for one step there.

    They come in any order, and perhaps twice; with ``ordered``, once and in the order of the log.
    """

    operators = ("send",)

    def __init__(self, columns: str, *, ordered: bool = False) -> None:
        super().__init__(columns)
        self.ordered = ordered

    def row(self, values: Any) -> Row:
        row = super().row(values)
        if not (row and isinstance(row[0], str)):
            raise UsageError(f"a row of {self.name} must begin with an address, a string: {row}")
        return row


@dataclass(frozen=True, slots=True)
class Program:
    """The base of a class of collections and rules; ``self.address`` is the peer that runs it."""

    address: str


class State(NamedTuple):
    """A peer between turns: the rows of its next step, and what its last step sent and reported."""

    rows: Mapping[str, Iterable[Row]] = {}
    emitted: tuple[Fact, ...] = ()


class Turn(NamedTuple):
    """All that follows from one row."""

    state: State
    messages: list[Fact]
    outputs: list[Fact]


class Evaluator:
    """A program, checked and divided into strata.

    Raises:
        InvalidClass: a rule does not fit the collections, or depends on its own negation.
    """

    def __init__(self, program: type[Program]) -> None:
        self._program = program
        members = {k: v for base in reversed(program.__mro__) for k, v in vars(base).items()}
        self.collections = {k: v for k, v in members.items() if isinstance(v, Collection)}
        self.rules: list[Rule] = []
        for name, rule in members.items():
            if isinstance(rule, Rule):
                for used in (rule.target.name or name, *rule.joined, *rule.whole):
                    if used not in self.collections:
                        raise InvalidClass(f"the rule {name} names {used}, which is no collection")
                target = self.collections[rule.target.name]  # a subclass may have replaced it
                if rule.operator not in target.operators:
                    raise InvalidClass(f"{name}: {target.name} takes {', '.join(target.operators)}")
                self.rules.append(rule._replace(target=target))
        self._strata = self._stratify([rule for rule in self.rules if rule.operator == "now"])
        self.inputs = [
            name
            for name, each in self.collections.items()
            if isinstance(each, Table)
            or (type(each) is Scratch and all(rule.target is not each for rule in self.rules))
        ]

    def _stratify(self, rules: list[Rule]) -> list[list[Rule]]:
        levels = dict.fromkeys(self.collections, 0)
        before = None
        while levels != before:
            before = dict(levels)
            for rule in rules:
                least = [levels[name] for name in (rule.target.name, *rule.joined)]
                levels[rule.target.name] = max(least + [levels[name] + 1 for name in rule.whole])
                if levels[rule.target.name] > len(levels):
                    raise InvalidClass(
                        f"{rule.target.name} depends on a collection that needs all of its own "
                        "rows in the same step; use `next` for one rule of that cycle"
                    )
        return [[r for r in rules if levels[r.target.name] == n] for n in range(len(levels) + 1)]

    def check_input(self, name: str) -> None:
        """Refuse a row from outside where the analysis expects none."""
        if name not in self.inputs:
            raise UsageError(f"{name!r} takes no input; these do: {', '.join(self.inputs)}")

    def table(self, state: State, name: str) -> list[Row]:
        """The rows of a table."""
        if not isinstance(table := self.collections.get(name), Table):
            raise UsageError(f"{self._program.__name__} has no table {name!r}")
        return sorted(map(table.row, state.rows.get(name, ())), key=repr)

    def turn(self, address: str, state: State, name: str, row: Row) -> Turn:
        """Add a row, then take steps until one changes nothing."""
        peer, emitted = self._program(address), dict.fromkeys(state.emitted)
        rows: Rows = {each: {} for each in self.collections}
        for each, given in (*state.rows.items(), (name, [row])):
            if each not in rows:
                raise UsageError(f"there are rows of {each!r}, which the program does not declare")
            rows[each].update(dict.fromkeys(map(self.collections[each].row, given)))
        turn = Turn(state, [], [])
        for _ in range(ROUNDS_MAX):
            following, facts = self._step(peer, {k: dict(v) for k, v in rows.items()})
            for fact in sorted(facts.keys() - emitted, key=repr):
                is_sent = isinstance(self.collections[fact[0]], Channel)
                (turn.messages if is_sent else turn.outputs).append(fact)
            if following == rows:
                kept = {k: tuple(v) for k, v in rows.items() if v}
                return turn._replace(state=State(kept, tuple(facts)))
            rows, emitted = following, facts
        raise UsageError(f"the rules still change rows after {ROUNDS_MAX} steps; give them an end")

    def _step(self, peer: Program, rows: Rows) -> tuple[Rows, dict[Fact, None]]:
        for stratum in self._strata:
            _fixpoint(peer, stratum, rows)
        following: Rows = {}
        facts: list[Fact] = []
        for name, each in self.collections.items():
            if each.key and len(set(map(each.key_of, rows[name]))) < len(rows[name]):
                raise UsageError(f"two rows of {name} have one key; `upsert` replaces a row")
            due: dict[str, list[Row]] = {"next": [], "send": [], "delete": [], "upsert": []}
            for rule in self.rules:
                if rule.target is each and rule.operator in due:
                    due[rule.operator] += _derive(peer, rule, rows, [rows[n] for n in rule.joined])
            deleted, replaced = set(due["delete"]), set(map(each.key_of, due["upsert"]))
            old = rows[name] if isinstance(each, Table) else ()
            kept = [row for row in old if row not in deleted and each.key_of(row) not in replaced]
            following[name] = dict.fromkeys(kept + due["next"] + due["upsert"])
            facts += [(name, r) for r in (rows[name] if isinstance(each, Output) else due["send"])]
        return following, dict.fromkeys(facts)


def _fixpoint(peer: Program, rules: list[Rule], rows: Rows) -> None:
    """Semi-naive evaluation: after the first round, only joins with a new row are tried."""
    joins = [(rule, [rows[name] for name in rule.joined]) for rule in rules]
    for _ in range(ROUNDS_MAX):
        new: Rows = {}
        for rule, sources in joins:
            for row in _derive(peer, rule, rows, sources):
                if row not in rows[rule.target.name]:
                    new.setdefault(rule.target.name, {})[row] = None
        if not new:
            return
        for name, added in new.items():
            rows[name].update(added)
        joins = [
            (rule, [(new if at == fresh else rows)[each] for at, each in enumerate(rule.joined)])
            for rule in rules
            for fresh, name in enumerate(rule.joined)
            if name in new
        ]
    raise UsageError(f"{', '.join(new)} still grows after {ROUNDS_MAX} rounds; end its recursion")


def _derive(peer: Program, rule: Rule, rows: Rows, sources: list[dict[Row, None]]) -> Iterator[Row]:
    # Sorted, so that a rule cannot see the order of arrival.
    whole = {name: dict.fromkeys(sorted(rows[name], key=repr)).keys() for name in rule.whole}
    found = (row for joined in product(*sources) for row in rule.function(peer, *joined, **whole))
    for count, row in enumerate(found, len(rows[rule.target.name])):
        if count >= ROWS_MAX:
            raise UsageError(f"{rule.function.__name__} exceeds the limit of {ROWS_MAX} rows")
        yield rule.target.row(row)


def plain(value: Any) -> Any:
    """Turn lists and named tuples into tuples, so that a value is the same after it was stored."""
    return tuple(map(plain, value)) if isinstance(value, (list, tuple)) else value


def _fits(value: Any) -> bool:
    if isinstance(value, tuple):
        return all(map(_fits, value))
    return not isnan(value) if type(value) is float else type(value) in (str, int, bool, type(None))
