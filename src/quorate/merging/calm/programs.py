"""Finds the points of order of a rule program, from the operators and parameters of its rules."""

from collections.abc import Iterator

from quorate.merging.calm.flow import Point, Report, reached, report
from quorate.merging.calm.purity import foreign, quoted, read
from quorate.merging.rules import Channel, Evaluator, Program, Rule, Scratch, Table

_REMOVES = {"delete": "deletes", "upsert": "replaces"}


def analyse_program(program: type[Program]) -> Report:
    """Label every collection."""
    evaluator = Evaluator(program)
    named, rules = evaluator.collections, evaluator.rules
    edges = [(name, rule.target.name) for rule in rules for name in (*rule.joined, *rule.whole)]
    channels = [name for name, each in named.items() if isinstance(each, Channel)]
    unordered = [edge for edge in edges if not named[edge[1]].ordered]
    behind = {name: reached([name], unordered) for name in channels if not named[name].ordered}

    # A join with rows that go away depends on which side came first, although it negates nothing.
    passing = [*channels, *evaluator.inputs, *(rule.target.name for rule in rules if rule.whole)]
    passing = [name for name in passing if not isinstance(named[name], Table)]
    passing += [rule.target.name for rule in rules if rule.operator in _REMOVES]
    passing = reached(passing, [edge for edge in edges if isinstance(named[edge[1]], Scratch)])

    points: dict[str, list[Point]] = {name: [] for name in named}
    for rule in rules:
        code, own = rule.function.__code__, points[rule.target.name]
        where = code.co_name, code.co_filename
        reads_target = rule.operator in _REMOVES or bool(rule.target.key)
        used = [*rule.joined, *rule.whole, *[rule.target.name] * reads_target]
        racing = tuple(name for name in behind if any(each in behind[name] for each in used))
        if reason := "; ".join(_reasons(rule, passing)):
            own.append(Point(*where, code.co_firstlineno, reason, bool(racing), racing))
        if unit := read(rule.function):
            nodes = foreign(unit, unit.tree.body, program)
            own += [Point(*where, n.lineno, f"{quoted(n)} is not understood", True) for n in nodes]
        else:
            own.append(Point(*where, code.co_firstlineno, "its source is not understood", True))
    kinds = {k: "ordered " * v.ordered + type(v).__name__.lower() for k, v in named.items()}
    return report(kinds, edges, points, reached(behind, unordered))


def _reasons(rule: Rule, passing: list[str]) -> Iterator[str]:
    if rule.operator in _REMOVES:
        yield f"{_REMOVES[rule.operator]} rows of {rule.target.name}"
    elif 0 < len(rule.target.key) < len(rule.target.columns):
        yield f"fails if {rule.target.name} has another row with that key"
    for name in rule.whole:
        yield f"negates or aggregates {name}"
    if len(rule.joined) > 1:
        yield from (f"joins {n}, whose rows do not stay" for n in rule.joined if n in passing)
