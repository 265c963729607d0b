"""The tables of docs/reference/performance.md and of the README, from the results of `overview`."""

import math
import statistics
from collections import defaultdict
from typing import NamedTuple

from report import BUSY, Table, circumstances
from results import Results, median, ratios

Parts = dict[str, Results]
"""The results of `overview`, by the name of each part."""
Rows = dict[tuple[str, str], str]
"""Labels by work and load."""

SERVER_ROWS: Rows = {
    ("set", "64x16"): "writes to {keys:,} random znodes, 64 pipelining clients",
    ("set", "1x1"): "writes to {keys:,} random znodes, one at a time",
    ("get", "64x16"): "reads of {keys:,} random znodes, 64 pipelining clients",
}
PROGRAM_ROWS: Rows = {
    ("get", "blocking"): "`get`, one caller",
    ("set", "blocking"): "`set`, one caller",
    ("set", "64-tasks"): "`set`, 64 tasks",
    ("lock", "blocking"): "lock and unlock, one caller",
    ("lock", "8-processes"): "lock and unlock, 8 processes",
    ("command", "blocking"): "a command of an object, one caller",
}
PLAIN_ROWS: Rows = {
    ("set-hot", "1x1"): "writes, one at a time",
    ("set-hot", "64x16"): "writes, 64 pipelining clients",
    ("get-hot", "64x16"): "reads, 64 pipelining clients",
}
SERVERS = {"zookeeper": "ZooKeeper", "etcd": "etcd", "redis": "Redis"}
CLIENTS = {"kazoo": "kazoo on ZooKeeper", "aetcd": "aetcd on etcd", "redis-py": "redis-py"}
WITHOUT_TLS = "quorate, no TLS"
NOISE_FACTOR = 1.1
"""Two identical clusters can differ by this much, so such a figure ties with the best."""


class Figure(NamedTuple):
    """A row of the page: the median of one column, for each system."""

    label: str
    part: str
    where: dict[str, str]
    column: str = "ops_s"
    format: str = ",.0f"
    factor: float = 1

    def cells(self, results: Results, who: str, systems: list[str]) -> list[str]:
        """Rates are best when they are high, and all other figures when they are low."""
        found = [
            median(results.where(**self.where, **{who: name}), self.column) * self.factor
            for name in systems
        ]
        known = [value for value in found if not math.isnan(value)]
        if not known:
            return []
        best = max(known) if self.column == "ops_s" else min(known)
        cells = []
        for value in found:
            cell = "" if math.isnan(value) else f"{value:{self.format}}"
            ties = best / NOISE_FACTOR <= value <= best * NOISE_FACTOR
            cells.append(f"**{cell}**" if ties else cell)
        return cells


def case(work: str, load: str) -> dict[str, str]:
    return {"work": work, "load": load}


CPU_US = ("cpu_s_per_1000", ",.0f", 1000)
SERVER_FIGURES = (
    Figure("writes per second, 64 pipelining clients", "compare", case("set", "64x16")),
    Figure("writes per second, one at a time", "compare", case("set", "1x1")),
    Figure("reads per second, 64 pipelining clients", "compare", case("get", "64x16")),
    Figure("reads per second, one at a time", "compare", case("get", "1x1")),
    Figure("p99 of a write, 64 pipelining clients, ms", "compare", case("set", "64x16"), "p99_ms"),
    Figure("CPU of a write, 64 pipelining clients, µs", "compare", case("set", "64x16"), *CPU_US),
    Figure("CPU of a write, one at a time, µs", "compare", case("set", "1x1"), *CPU_US),
    Figure("memory of an empty node, MiB", "footprint", {}, "empty_mib"),
    Figure("memory of a node with {znodes:,} znodes, MiB", "footprint", {}, "full_mib"),
    Figure("first start, s", "footprint", {}, "start_s", ".2f"),
    Figure("restart of all nodes, s", "footprint", {}, "restart_s", ".1f"),
    Figure("no writes after the leader is killed, ms", "failover", {"way": "kill"}, "gap_ms"),
    Figure("no writes after the leader freezes, ms", "failover", {"way": "stop"}, "gap_ms"),
)
PROGRAM_FIGURES = tuple(Figure(text, "programs", case(*row)) for row, text in PROGRAM_ROWS.items())


def figures(
    parts: Parts, title: str, wanted: tuple[Figure, ...], who: str, others: dict[str, str]
) -> str:
    """The medians of all systems, in the rows that were measured."""
    rows = [
        [figure.label.format(**results.head), *cells]
        for figure in wanted
        if (results := parts.get(figure.part))
        and (cells := figure.cells(results, who, ["quorate", *others]))
    ]
    return Table(title, [title, "quorate", *others.values()], rows).markdown() if rows else ""


def costs(parts: Parts) -> str:
    """The share of its rate that quorate keeps with TLS, and if it is not compiled."""
    pairs = (
        ("tls", "with TLS", PROGRAM_ROWS, "client", ("quorate", WITHOUT_TLS)),
        ("plain", "uncompiled", PLAIN_ROWS, "build", ("plain", "compiled")),
    )
    rows = []
    for part, title, labels, who, both in pairs:
        results = parts.get(part, Results({}))
        for row, label in labels.items():
            if found := ratios(*(results.where(**case(*row), **{who: name}) for name in both)):
                rows.append([title, label, f"{statistics.median(found):.0%}"])
    head = ["quorate", "", "share of the rate that remains"]
    return Table("", head, rows, 2).markdown() if rows else ""


def origins(parts: Parts) -> dict[tuple[str, str], list[str]]:
    """The names of the parts, by machine and version of quorate."""
    found = defaultdict(list)
    for name, results in parts.items():
        found[results.head["hardware"], results.head["versions"]["quorate"]].append(name)
    return found


def warning(parts: Parts) -> str:
    return f"{BUSY}." if any(BUSY in circumstances(each) for each in parts.values()) else ""


def conditions(parts: Parts) -> list[str]:
    """A sentence for each machine and commit; one run of `overview` has only one."""
    sentences, found = [], origins(parts)
    for (hardware, _), names in found.items():
        versions = {k: v for name in names for k, v in parts[name].head["versions"].items()}
        which = f" of {', '.join(names)}" if len(found) > 1 else ""
        listed = ", ".join(f"{name} {version}" for name, version in versions.items())
        sentences.append(f"Conditions{which}: {hardware}; {listed}.")
    return sentences


def overview(parts: Parts) -> str:
    """Markdown for docs/reference/performance.md."""
    blocks = [
        figures(parts, "from C, without TLS", SERVER_FIGURES, "system", SERVERS),
        figures(parts, "from Python with TLS, per second", PROGRAM_FIGURES, "client", CLIENTS),
        costs(parts),
        *conditions(parts),
        warning(parts),
    ]
    return "\n\n".join(filter(None, blocks))


def table(results: Results, title: str, labels: Rows, who: str, others: dict[str, str]) -> str:
    """The rate of quorate and its paired ratios, in the rows that were measured."""
    rows = []
    for (work, load), label in labels.items():
        if ours := results.where(work=work, load=load, **{who: "quorate"}):
            found = [ratios(ours, results.where(work=work, load=load, **{who: n})) for n in others]
            cells = [f"{statistics.median(each):.2f}" if each else "" for each in found]
            rows.append([label.format(**results.head), f"{median(ours, 'ops_s'):,.0f}", *cells])
    head = [title, "per second", *(f"× {name}" for name in others.values())]
    return Table(title, head, rows).markdown() if rows else ""


def text(parts: Parts) -> str:
    """Markdown for the README."""
    blocks = []
    if compare := parts.get("compare"):
        blocks.append(table(compare, "from C", SERVER_ROWS, "system", SERVERS))
    if programs := parts.get("programs"):
        blocks.append(table(programs, "from Python", PROGRAM_ROWS, "client", CLIENTS))
    failover = parts.get("failover")
    if failover and (ours := failover.where(system="quorate", way="kill")):
        theirs = failover.where(system="zookeeper", way="kill")
        beside = f" (ZooKeeper: {median(theirs, 'gap_ms'):,.0f} ms)" if theirs else ""
        gap = median(ours, "gap_ms")
        blocks.append(f"When the leader is killed, writes resume after {gap:,.0f} ms{beside}.")
    return "\n\n".join(filter(None, [*blocks, warning(parts)]))
