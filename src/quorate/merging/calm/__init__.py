"""The CALM analysis: which outputs can depend on the order of delivery (docs/learning/calm.md).

Invariant: code that the analysis does not understand is a point of order.
"""

from quorate.errors import InvalidClass
from quorate.merging.calm.classes import analyse_class
from quorate.merging.calm.flow import Report
from quorate.merging.calm.programs import analyse_program
from quorate.merging.rules import Program


def analyse(cls: type) -> Report:
    """Label a merging class or a rule program; raise ``InvalidClass`` for anything else."""
    return analyse_program(cls) if issubclass(cls, Program) else analyse_class(cls)


def checked[T](cls: type[T]) -> type[T]:
    """A class decorator that raises ``InvalidClass`` if an output is divergent."""
    if points := [f"\n  {point}" for point in analyse(cls).points if point.diverges]:
        raise InvalidClass(f"{cls.__name__} needs coordination:{''.join(points)}")
    return cls
