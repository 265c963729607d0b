"""The result of the analysis: a graph with Bud's four labels, and its points of order."""

from collections.abc import Iterable, Mapping
from typing import NamedTuple


class Point(NamedTuple):
    """A point of order in a rule or method; ``channels`` are the unordered ones that reach it."""

    name: str
    file: str
    line: int
    reason: str
    diverges: bool
    channels: tuple[str, ...] = ()

    def __str__(self) -> str:
        return f"{self.file}:{self.line}: {self.name}: {self.reason}"


class Report(NamedTuple):
    """``labels`` and ``kinds`` are by collection, field or method; data flows along ``edges``."""

    labels: dict[str, str]
    kinds: dict[str, str]
    edges: list[tuple[str, str]]
    points: list[Point]

    @property
    def divergent(self) -> list[str]:
        """What can depend on the order of delivery."""
        return [name for name, label in self.labels.items() if label == "divergent"]


def reached(starts: Iterable[str], edges: list[tuple[str, str]]) -> list[str]:
    """The starts, and all that they flow into."""
    found = list(starts)
    for name in found:  # grows meanwhile
        found.extend(target for source, target in edges if source == name and target not in found)
    return found


def report(
    kinds: dict[str, str],
    edges: list[tuple[str, str]],
    points: Mapping[str, list[Point]],
    asynchronous: list[str],
) -> Report:
    """Label a graph, given the points of order by what they write."""
    diverging = [name for name, own in points.items() if any(point.diverges for point in own)]
    labels = dict.fromkeys(kinds, "monotone")
    labels |= dict.fromkeys(reached(filter(points.get, points), edges), "non-monotone")
    labels |= dict.fromkeys(asynchronous, "asynchronous")
    labels |= dict.fromkeys(reached(diverging, edges), "divergent")
    listed = dict.fromkeys(point for own in points.values() for point in own)
    in_order = sorted(listed, key=lambda point: (point.file, point.line))
    return Report(labels, kinds, list(dict.fromkeys(edges)), in_order)
