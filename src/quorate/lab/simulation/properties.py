"""Decorators that declare safety and liveness properties, and their catalogue.

Safety: nothing bad ever happens; checked at each step, and a finite run shows a breach. Liveness:
something good happens in the end; checked after faults have stopped, within a stated bound
(Alpern & Schneider 1985; the two modes of Paxos Made Live §5.1). A replica that always answers 42
is perfectly live: only both kinds together mean anything.

A property is a method of a *checker*, an object that observes the run. It returns None if the
property holds, else a description of the violation, which the decorator raises under the method's
name. Mutant reports and ``quorate simulate properties`` use that name and the docstring's first
paragraph.

A violation also names nodes and entries as data, for the run page: the method's arguments
``node_id``, ``node``, ``index`` and ``entry``, and whatever a returned ``Finding`` adds.

Invariant: the catalogue is complete: a checker can only raise through a declared property.
"""

from annotationlib import Format
from collections.abc import Callable, Iterable
from enum import Enum
from functools import wraps
from inspect import signature
from typing import Any, Concatenate, NamedTuple, ParamSpec, Self, TypeVar

from quorate.consensus.entry import Entry
from quorate.errors import InvariantBroken

P = ParamSpec("P")
J = TypeVar("J")


class Kind(Enum):
    """When a property is checked."""

    SAFETY = "safety"
    LIVENESS = "liveness"


class Property(NamedTuple):
    """A declared property.

    Attributes:
        name: as in reports: "election safety".
        claim: what must hold, in a sentence.
        source: where it comes from.
    """

    name: str
    kind: Kind
    claim: str
    source: str


class Finding(str):
    """The description of a violation, with the node ids and log indexes that it concerns."""

    nodes: tuple[int, ...]
    entries: tuple[int, ...]

    def __new__(cls, text: str, nodes: Iterable[int] = (), entries: Iterable[int] = ()) -> Self:
        finding = super().__new__(cls, text)
        finding.nodes, finding.entries = tuple(sorted({*nodes})), tuple(sorted({*entries}))
        return finding


class Violation(InvariantBroken):
    """A property does not hold. The run's seed or scenario file shows it again.

    Args:
        detail: what was seen.
        checker: whose property it is.
    """

    def __init__(self, broken: Property, detail: str, checker: object = None) -> None:
        super().__init__(f"{broken.name}: {detail}")
        self.property = broken
        self.detail = detail
        self.checker = checker
        found = detail if isinstance(detail, Finding) else Finding(detail)
        self.nodes, self.entries = found.nodes, found.entries


_CATALOGUE: dict[str, Property] = {}
LISTENERS: list[Callable[[Violation], None]] = []
"""Are told of each violation before it is raised."""

Rule = Callable[Concatenate[J, P], str | None]
Check = Callable[Concatenate[J, P], None]


def _declare(kind: Kind, source: str) -> Callable[[Rule[J, P]], Check[J, P]]:
    def decorate(rule: Rule[J, P]) -> Check[J, P]:
        claim = (rule.__doc__ or "").split("\n\n")[0]
        declared = Property(
            rule.__name__.strip("_").replace("_", " "), kind, " ".join(claim.split()), source
        )
        assert claim, f"property {declared.name} has no claim"
        assert declared.name not in _CATALOGUE, f"two properties are called {declared.name}"
        _CATALOGUE[declared.name] = declared

        @wraps(rule)
        def check(self: J, /, *args: P.args, **kwargs: P.kwargs) -> None:
            detail = rule(self, *args, **kwargs)
            if detail is not None:
                # Some annotations name what only type checkers import.
                parameters = signature(rule, annotation_format=Format.STRING)
                arguments = parameters.bind(self, *args, **kwargs).arguments
                violation = Violation(declared, _located(detail, arguments), self)
                for listener in LISTENERS:
                    listener(violation)
                raise violation

        return check

    return decorate


def _located(detail: str, arguments: dict[str, Any]) -> Finding:
    """Add the nodes and entries that a property was called with."""
    found = detail if isinstance(detail, Finding) else Finding(detail)
    entry = arguments.get("entry")
    node = arguments.get("node_id", arguments.get("node"))
    index = entry.index if isinstance(entry, Entry) else arguments.get("index")
    return Finding(
        detail,
        (each for each in (*found.nodes, node) if isinstance(each, int)),
        (each for each in (*found.entries, index) if isinstance(each, int)),
    )


def safety(source: str) -> Callable[[Rule[J, P]], Check[J, P]]:
    """Declare a safety property; the method returns None or describes the violation."""
    return _declare(Kind.SAFETY, source)


def liveness(source: str) -> Callable[[Rule[J, P]], Check[J, P]]:
    """Declare a liveness property, checked once its time bound has passed."""
    return _declare(Kind.LIVENESS, source)


def catalogue() -> list[Property]:
    """All properties declared by the checkers that have been imported, by kind and name."""
    return sorted(_CATALOGUE.values(), key=lambda known: (known.kind.value, known.name))
