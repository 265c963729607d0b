"""Mutation testing: remove one rule from the real code and check that a property fails.

A check that never fails proves nothing. So each safety rule is removed once, and ordinary seeded
runs must detect it (Paxos Made Live §5.1 inserted known bugs for the same purpose). A mutant has a
name, the rule it removes, the rule's source and a patch; the sibling modules group them by subject.

A patch changes modules and classes of this process, so one process hunts one mutant at a time and
gets the original back at the end.

Invariants:
    * after ``Patches`` is left, everything is as it was before
    * a patch makes no choice of its own: a mutant's run is as repeatable as any other
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial, wraps
from inspect import getattr_static
from typing import Any, NamedTuple, Self

from quorate.consensus.registry import DEFAULT_ENGINE
from quorate.lab.simulation.faults.plan import DRAWN_APART, KINDS, ScenarioOptions
from quorate.lab.simulation.workloads.catalogue import workload_named
from quorate.lab.simulation.workloads.workload import Workload

_ABSENT = object()


class Patches:
    """Changes of modules, classes and tables that are undone, newest first, on leaving."""

    def __init__(self) -> None:
        self._undo: list[Callable[[], None]] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        while self._undo:
            self._undo.pop()()

    def put(self, owner: Any, name: str, value: Any) -> Any:
        """Replace an attribute of a module or class; return the original."""
        original = getattr(owner, name)
        # Read it statically, so that a property or static method is restored as one.
        own = getattr_static(owner, name) if name in vars(owner) else _ABSENT

        def undo() -> None:
            if own is _ABSENT:
                delattr(owner, name)
            else:
                setattr(owner, name, own)

        self._undo.append(undo)
        setattr(owner, name, value)
        return original

    def put_item(self, table: dict[Any, Any], key: Any, value: Any) -> Any:
        """Replace an entry of a table; return the original."""
        original = table[key]
        self._undo.append(lambda: table.__setitem__(key, original))
        table[key] = value
        return original


Patch = Callable[[Patches], None]


def replacing(owner: Any, attribute: Any, function: Callable[..., Any]) -> Patch:
    """A patch that replaces an attribute of a module or class, or an entry of a dict.

    ``function`` takes the place of a function, a method or a property's getter. For a constant or
    a class, it is called once and returns the new value. If its first parameter is named
    ``original``, it receives there what it replaces.
    """

    def patch(patches: Patches) -> None:
        is_table = isinstance(owner, dict)
        put = patches.put_item if is_table else patches.put
        old = owner[attribute] if is_table else getattr(owner, attribute)
        new = function
        if function.__code__.co_varnames[:1] == ("original",):
            new = partial(function, old.fget if isinstance(old, property) else old)
        if isinstance(old, property):
            put(owner, attribute, property(new))
        elif isinstance(old, type) or not callable(old):
            put(owner, attribute, new())
        else:  # a function binds `self`, which a partial would not
            put(owner, attribute, lambda *given, **named: new(*given, **named))  # noqa: PLW0108

    return patch


@contextmanager
def overriding(instance: object, attribute: str, value: object) -> Iterator[None]:
    """Give an attribute of one instance another value for the duration of the context."""
    before = getattr(instance, attribute)
    setattr(instance, attribute, value)
    try:
        yield
    finally:
        setattr(instance, attribute, before)


class Mutant(NamedTuple):
    """A rule that can be removed.

    Attributes:
        name: what the code does without the rule: "commits-old-terms-by-counting".
        removes: the rule.
        source: where it comes from.
        patch: takes it out.
        workload: the workload that exposes it best.
        faults: fault kinds for its runs, given when it needs a rare coincidence; None: all except
            ``DRAWN_APART``.
        clients: how many act at the same time.
        leases: whether its runs answer reads by leases; None: some do.
        once: whether clients in its runs ask for writes exactly once; None: some do.
        engine: the consensus engine of the runs.
    """

    name: str
    removes: str
    source: str
    patch: Patch
    workload: str
    faults: tuple[str, ...] | None = None
    clients: int = 4
    leases: bool | None = None
    once: bool | None = None
    engine: str = DEFAULT_ENGINE

    def scenario_options(self, duration_us: int) -> ScenarioOptions:
        """The scenario constraints for its runs. Those of a short workload stay short."""
        workload = workload_named(self.workload)
        if workload.usual_duration_us < Workload.usual_duration_us:
            duration_us = min(duration_us, workload.usual_duration_us)
        faults = self.faults or tuple(kind for kind in KINDS if kind not in DRAWN_APART)
        return ScenarioOptions(
            workload=self.workload,
            duration_us=duration_us,
            faults=faults,
            clients=self.clients,
            leases=self.leases,
            once=self.once,
            engine=self.engine,
        )

    @contextmanager
    def applied(self) -> Iterator[None]:
        """Patch this process for the duration of the context."""
        with Patches() as patches:
            self.patch(patches)
            yield


class Group:
    """Mutants of one subject, in the order in which their module defines them.

    Attributes:
        title: the subject, for reports.
        workload: the workload of their runs.
        faults: what their runs draw from, unless a mutant says otherwise.
        leases: whether these answer reads by leases; None: some do.
        once: whether their clients ask for writes exactly once; None: some do.
        engine: the consensus engine of the runs.
        mutants: what was registered.
    """

    def __init__(
        self,
        title: str,
        workload: str = "cells",
        faults: tuple[str, ...] | None = None,
        *,
        leases: bool | None = None,
        once: bool | None = None,
        engine: str = DEFAULT_ENGINE,
    ) -> None:
        self.title = title
        self.workload = workload
        self.faults = faults
        self.leases = leases
        self.once = once
        self.engine = engine
        self.mutants: list[Mutant] = []

    def mutant(
        self,
        owner: Any,
        attribute: Any,
        source: str,
        faults: tuple[str, ...] | None = None,
        clients: int = 4,
        also: Sequence[Patch] = (),
    ) -> Callable[[Callable[..., Any]], Patch]:
        """Declare a mutant: the decorated function replaces ``attribute``, as in ``replacing``.

        The function's name is the mutant's, and its docstring states the rule that is removed.
        ``also`` lists patches to apply afterwards, for a rule that several places enforce. The
        decorator returns the mutant's patch.
        """

        def register(function: Callable[..., Any]) -> Patch:
            @wraps(function)
            def patch(patches: Patches) -> None:
                for each in (replacing(owner, attribute, function), *also):
                    each(patches)

            removes = " ".join((patch.__doc__ or "").split())
            assert removes, f"{patch.__name__} does not state which rule it removes"
            name = patch.__name__.replace("_", "-")
            kinds = faults or self.faults
            self.mutants.append(
                Mutant(
                    name=name,
                    removes=removes,
                    source=source,
                    patch=patch,
                    workload=self.workload,
                    faults=kinds,
                    clients=clients,
                    leases=self.leases,
                    once=self.once,
                    engine=self.engine,
                )
            )
            return patch

        return register
