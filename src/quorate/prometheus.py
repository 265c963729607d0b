"""Renders metrics in the Prometheus text exposition format (0.0.4).

Each metric has a function that reads its samples at scrape time (those of nodes are in
``node/admin/metric_catalogue.py``), so the hot path registers, increments and locks nothing.

Invariants:
    * a metric's samples are contiguous, under one HELP and one TYPE line
    * a counter's name ends in ``_total``, a time is in seconds, a size in bytes
"""

import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from itertools import accumulate
from typing import Any, Protocol, TypeAlias

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"
KINDS = ("counter", "gauge", "histogram")


class Histogram(Protocol):
    """Observations by size: one count for each upper bound and one for the rest, and their sum."""

    bounds: tuple[float, ...]
    counts: list[int]
    total: float


Value: TypeAlias = int | float | Histogram | None
Samples: TypeAlias = Value | Iterable[tuple[tuple[str, ...], Value]]
"""One value, or one per combination of labels. None: not known here, and not exported."""

_NAME = re.compile(r"[a-z][a-z0-9_]*\Z")
_ESCAPES = str.maketrans({"\\": r"\\", '"': r"\"", "\n": r"\n"})


@dataclass(frozen=True, slots=True)
class Metric:
    """One metric.

    Attributes:
        name: with its unit.
        kind: counter, gauge or histogram.
        help: one sentence.
        read: extracts the samples from the sources.
        labels: names of labels; samples give their values in this order.
    """

    name: str
    kind: str
    help: str
    read: Callable[[Any], Samples]
    labels: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        assert _NAME.match(self.name), self.name
        assert self.kind in KINDS, self.kind
        assert (self.kind == "counter") == self.name.endswith("_total"), self.name


def render(metrics: Sequence[Metric], sources: Any) -> str:
    """Render every metric that has samples."""
    lines: list[str] = []
    for metric in metrics:
        samples = _samples(metric, sources)
        if samples:
            lines.append(f"# HELP {metric.name} {metric.help}")
            lines.append(f"# TYPE {metric.name} {metric.kind}")
            for labels, value in samples:
                lines += _lines(metric.name, labels, value)
    return "\n".join(lines) + "\n"


def _samples(metric: Metric, sources: Any) -> list[tuple[list[str], int | float | Histogram]]:
    read = metric.read(sources)
    if not isinstance(read, Iterable):
        read = [((), read)]
    found = []
    for values, value in read:
        if value is not None:
            pairs = zip(metric.labels, values, strict=True)
            found.append(([f'{name}="{text.translate(_ESCAPES)}"' for name, text in pairs], value))
    return found


def _lines(name: str, labels: list[str], value: float | Histogram) -> list[str]:
    if isinstance(value, int | float):
        return [f"{name}{_braces(labels)} {_number(value)}"]
    bounds = [f'le="{_number(bound)}"' for bound in value.bounds] + ['le="+Inf"']
    counts = list(accumulate(value.counts))
    return [
        *(
            f"{name}_bucket{_braces([*labels, bound])} {count}"
            for bound, count in zip(bounds, counts, strict=True)
        ),
        f"{name}_sum{_braces(labels)} {_number(value.total)}",
        f"{name}_count{_braces(labels)} {counts[-1]}",
    ]


def _braces(labels: list[str]) -> str:
    return "{" + ",".join(labels) + "}" if labels else ""


def _number(value: float) -> str:
    return str(int(value)) if isinstance(value, bool | int) else repr(value)
