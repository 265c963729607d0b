"""The memory and the descriptors of processes, and whether they keep growing."""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import pairwise
from pathlib import Path
from statistics import median
from typing import NamedTuple

PARTS = 3
NOISE = {"mib": 0.5, "descriptors": 1}
"""A rise of up to this from one part of the time to the next is none."""
STEP_MAX = {"mib": 16, "descriptors": 16}
"""A single rise of up to this is none either, as when a node begins to lead."""


class Usage(NamedTuple):
    mib: float
    descriptors: float


def family(pid: int) -> Iterator[int]:
    """A process and its descendants."""
    yield pid
    for children in Path(f"/proc/{pid}/task").glob("*/children"):
        for child in children.read_text().split():
            yield from family(int(child))


def measure(pids: Iterator[int]) -> Iterator[tuple[int, Usage]]:
    """Anonymous resident memory and open descriptors, unless the process ends meanwhile."""
    with suppress(OSError):
        for pid in pids:
            if found := re.search(r"RssAnon:\s*(\d+)", Path(f"/proc/{pid}/status").read_text()):
                descriptors = len([*Path(f"/proc/{pid}/fd").iterdir()])
                yield pid, Usage(int(found[1]) / 1024, descriptors)


def pooled(found: Mapping[str, Usage], pools: Iterable[Collection[str]]) -> dict[str, Usage]:
    """Each process of a pool counts the descriptors of all, since connections move between them."""
    result = dict(found)
    for pool in pools:
        present = found.keys() & pool
        total = sum(found[name].descriptors for name in present)
        result |= {name: found[name]._replace(descriptors=total) for name in present}
    return result


def medians(samples: Sequence[Usage]) -> list[Usage]:
    """Of each of ``PARTS`` equal parts of the time."""
    bounds = [len(samples) * part // PARTS for part in range(PARTS + 1)]
    parts = (samples[first:end] for first, end in pairwise(bounds))
    return [Usage(*map(median, zip(*part, strict=True))) for part in parts]


def check(samples: Mapping[str, Sequence[Usage]]) -> list[str]:
    """The processes that rise from each part to the next, or by much."""
    problems = []
    for name, own in samples.items():
        for what, noise in NOISE.items():
            values = [getattr(usage, what) for usage in medians(own)]
            is_steady = all(later > earlier + noise for earlier, later in pairwise(values))
            if is_steady or values[-1] - values[0] > STEP_MAX[what]:
                shown = ", ".join(f"{value:.1f}" for value in values)
                problems.append(f"{name} keeps growing: {shown} {what.replace('mib', 'MiB')}")
    return problems
