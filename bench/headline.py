"""The figures of the README: a few rows of `compare` and `programs`, and one of `leader-loss`."""

from __future__ import annotations

import statistics

from report import BUSY, Table, circumstances
from results import Results, median, ratios

Rows = dict[tuple[str, str], str]
"""Labels by work and load."""

SERVER_ROWS: Rows = {
    ("set", "64x16"): "writes to {keys:,} random znodes, 64 pipelining clients",
    ("set-hot", "64x16"): "writes to one znode per client, 64 pipelining clients",
    ("set", "1x1"): "writes to {keys:,} random znodes, one at a time",
    ("get", "64x16"): "reads of {keys:,} random znodes, 64 pipelining clients",
}
PROGRAM_ROWS: Rows = {
    ("get", "blocking"): "`get`, one caller",
    ("set", "blocking"): "`set`, one caller",
    ("set", "64-tasks"): "`set`, 64 tasks",
    ("lock", "blocking"): "lock and unlock, one caller",
    ("lock", "8-processes"): "lock and unlock, 8 processes",
}
SERVERS = {"zookeeper": "ZooKeeper", "etcd": "etcd", "redis": "Redis"}
CLIENTS = {"kazoo": "kazoo on ZooKeeper", "aetcd": "aetcd on etcd", "redis-py": "redis-py"}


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


def renewed(compare: Results | None, goals: Results | None) -> Results | None:
    """The rows of `compare`, with those that a later run of `goals` has measured again."""
    if not (compare and goals) or goals.head["date"] <= compare.head["date"]:
        return compare
    if goals.head.get("keys") != compare.head.get("keys"):  # the labels name one size
        return compare
    again = {(row.get("work"), row.get("load")) for row in goals.rows}
    kept = [row for row in compare.rows if (row.get("work"), row.get("load")) not in again]
    return Results(goals.head, kept + goals.rows)


def text(compare: Results | None, programs: Results | None, failover: Results | None) -> str:
    """Markdown for the results that are saved."""
    parts = []
    if compare:
        parts.append(table(compare, "from C", SERVER_ROWS, "system", SERVERS))
    if programs:
        parts.append(table(programs, "from Python", PROGRAM_ROWS, "client", CLIENTS))
    if failover and (ours := failover.where(system="quorate", way="kill")):
        theirs = failover.where(system="zookeeper", way="kill")
        beside = f" (ZooKeeper: {median(theirs, 'gap_ms'):,.0f} ms)" if theirs else ""
        gap = median(ours, "gap_ms")
        parts.append(f"When the leader is killed, writes resume after {gap:,.0f} ms{beside}.")
    if any(each and BUSY in circumstances(each) for each in (compare, programs, failover)):
        parts.append(f"{BUSY}.")
    return "\n\n".join(filter(None, parts))
