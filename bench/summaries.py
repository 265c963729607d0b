"""Tables that are computed from results: ratios, and goals with their verdicts."""

import math
import statistics
from collections.abc import Callable, Iterator
from functools import partial
from typing import NamedTuple

from results import Results, Row, median, ratios
from systems import SYSTEMS

Summary = tuple[str, list[str], list[list[str]], int]
"""The fields of a ``report.Table``."""

PAUSE_MS_MAX = 50
INSTALLED_SHARE_MIN = 0.97
IDLE_PERCENT_MAX = 15
GROWTH_MAX = 1.1
"""Repeated measurements differ by a tenth, so less is not counted as a rise."""
LARGE_TREE_CPU_MAX = 1.5
"""Of a write, divided by that on the small tree."""
ZNODE_BYTES_MAX = 350
FAILOVER_MS_MAX = {"kill": 35, "stop": 1_000, "term": 10, "transfer": 5}
GROUP_GOALS = {
    "ready": 5,
    "idle": 20,
    "share": 30,
    "cpu": 1.1,
    "commit": 3.5,
    "freed": 2,
    "snapshots": 15,
    "move pause": 200,
    "move errors": 0,
    "far pause": 10,
    "far failures": 0,
}
"""Upper bounds on the medians of ``groups``, by kind of row."""
ACTOR_RATES_MIN = {
    "query 1": 8,
    "query 64": 1.5,
    "command 1": 0.5,
    "command 64": 0.25,
    "one 64": 0.6,
    "joined 1": 0.4,
    "joined 64": 0.12,
    "message 1": 0.4,
    "message 64": 0.15,
}
"""Divided by that of ``client.set``; by work and number of callers."""
ACTOR_COSTS_MAX = {
    "again": 2,
    "kill": 0.8,  # the hang-up timeout + 0.3 s
    "stop": 3.6,  # 1.1 session timeouts + 0.3 s
    "term": 0.3,
    "join": 0.3,
    "errors": 0,
    "node": 1.5,
    "worker": 0.3,
    "idle": 1,
    "takeover": 0.5,
    "reminder": 0.4,
}


class Goal(NamedTuple):
    """A bound on quorate's figure divided by another's: upper for latency, else lower."""

    work: str
    load: str
    other: str
    bound: float
    figure: str = "ops_s"
    own: str = "quorate"


GOALS = (
    Goal("set", "64x16", "zookeeper", 6.5),
    Goal("set", "64x16", "redis", 1),
    Goal("set-hot", "1x1", "floor", 2, "p50_ms"),
    Goal("set-hot", "1x1", "redis", 1.1, "p50_ms"),
    Goal("set-hot", "256x1", "zookeeper", 3),
    Goal("set-hot", "256x1", "redis", 1),
    Goal("set-hot", "64x16", "zookeeper", 10),
    Goal("set-hot", "64x16", "redis", 1.2),
    Goal("get-hot", "1x1", "zookeeper", 3.5),
    Goal("get-hot", "1x1", "redis", 0.85),
    Goal("get-hot", "256x1", "zookeeper", 3.5),
    Goal("get-hot", "256x1", "redis", 1),
    Goal("get-hot", "64x16", "zookeeper", 3.5),
    Goal("get-hot", "64x16", "redis", 1),
    Goal("mix-hot", "64x16", "redis", 0.9),
)
PROGRAM_GOALS = (
    Goal("get", "blocking", "redis-py", 0.9),
    Goal("set", "blocking", "redis-py", 0.9),
    Goal("set", "64-tasks", "redis-py", 3),
    Goal("lock", "blocking", "redis-py", 0.7),  # two durable rounds; Redis replicates only one
    Goal("lock", "8-processes", "redis-py", 1.2),
    Goal("lock", "blocking", "kazoo", 3),
    Goal("lock", "8-processes", "kazoo", 3),
    Goal("command", "blocking", "redis-py", 1),
    Goal("command", "64-tasks", "redis-py", 1),
    Goal("command", "64-tasks", "Redis, no library", 1),
    Goal("get", "blocking", "quorate", 0.85, own="quorate, 2 groups"),
    Goal("set", "blocking", "quorate", 0.85, own="quorate, 2 groups"),
    Goal("lock", "blocking", "quorate", 0.85, own="quorate, 2 groups"),
    Goal("lock", "8-processes", "quorate", 0.85, own="quorate, 2 groups"),
)
FEED_GOALS = tuple(
    Goal(work, readers, "etcd", 1, figure)
    for work, figure in (("burst", "ops_s"), ("catch-up", "ops_s"), ("paced", "p50_ms"))
    for readers in ("1 on the leader", "1 on a follower", "50")
)


def verdict(is_met: bool) -> str:
    return "met" if is_met else "MISSED"


def spread(found: list[float]) -> str:
    return f"{statistics.median(found):.2f} x ({min(found):.2f}-{max(found):.2f})"


def goals(results: Results, wanted: tuple[Goal, ...] = GOALS, who: str = "system") -> list[Summary]:
    """A row for each goal whose systems were measured; the column ``who`` names them."""
    rows = []
    for work, load, other, bound, figure, own in wanted:
        ours, theirs = (results.where(work=work, load=load, **{who: n}) for n in (own, other))
        if other == "floor":
            found, name = [row["floors"] for row in ours], "the floor"
        else:
            found = ratios(ours, theirs, figure)
            name = SYSTEMS[other].title if who == "system" else other
        if found:
            middle, is_rate = statistics.median(found), figure == "ops_s"
            goal = f"{'ops/s at least' if is_rate else 'p50 at most'} {bound:g} x {name}"
            if own != "quorate":
                goal = f"{own}: {goal}"
            is_met = middle >= bound if is_rate else middle <= bound
            rows.append([ours[0]["title"], load, goal, spread(found), verdict(is_met)])
    return [("Goals", ["", "", "goal", "median (min-max)", ""], rows, 3)] if rows else []


def failover(results: Results) -> list[Summary]:
    """The median time without writes, for each way of losing the leader."""
    rows = []
    for way, bound in FAILOVER_MS_MAX.items():
        if trials := results.where(system="quorate", way=way):
            gap = median(trials, "gap_ms")
            rows.append([f"{way}: at most {bound:,} ms", f"{gap:,.0f}", verdict(gap <= bound)])
    return [("Goals", ["goal", "median ms", ""], rows, 1)] if rows else []


def write_us(results: Results, tree: str) -> float:
    """CPU per write over all passes: a median could leave out the passes with a snapshot."""
    rows = results.where(tree=tree)
    return sum(row["cpu_s"] for row in rows) / sum(row["writes"] for row in rows) * 1e6


def bytes_each(row: Row) -> float:
    return row["mib"] * 2**20 / row["left"]


def large_tree(results: Results) -> list[Summary]:
    """CPU on both trees, memory at each stage, and the longest pause."""
    cpu = []
    for tree in ("small", "large"):
        each, znodes = write_us(results, tree), results.where(tree=tree)[0]["znodes"]
        cpu.append([f"{znodes:,}", f"{each:.1f}", f"{each / write_us(results, 'small'):.2f}"])
    memory = [
        [
            row["stage"],
            f"{row['left']:,}",
            f"{row['mib']:,.0f}",
            f"{bytes_each(row):,.0f}" if row["left"] else "",
        ]
        for row in results.rows
        if "stage" in row
    ]
    pauses = [
        [
            f"{results.head['znodes']:,}",
            *(f"{median(results.rows, name):.0f}" for name in ("silence_ms", "own_ms")),
        ]
    ]
    titles = (
        "A random setData at 64x16; CPU of all nodes ({nodes}) together",
        "Memory of a node, above the {empty_mib:.0f} MiB of an empty one; {passes} passes",
        "The longest time without an answer while the tree grows",
    )
    heads = (
        ["znodes", "CPU µs", "ratio"],
        ["", "znodes", "MiB", "bytes per znode"],
        ["to znodes", "ms", "less the disk's"],
    )
    tables = zip(titles, heads, (cpu, memory, pauses), strict=True)
    return [(title.format(**results.head), head, rows, 1) for title, head, rows in tables]


def large_tree_goals(results: Results) -> list[Summary]:
    """They are meant for the default sizes."""
    ratio = write_us(results, "large") / write_us(results, "small")
    size = bytes_each(results.where(stage="overwritten")[0])
    bounds = (
        ("CPU of a write, large tree / small", LARGE_TREE_CPU_MAX, ratio),
        ("bytes per znode after overwriting", ZNODE_BYTES_MAX, size),
        ("pause in ms, less the disk's", PAUSE_MS_MAX, median(results.rows, "own_ms")),
    )
    rows = [[what, f"{most:g}", f"{x:,.2f}", verdict(x <= most)] for what, most, x in bounds]
    return [("Goals for 1,000,000 znodes", ["", "at most", "measured", ""], rows, 1)]


def pause(results: Results) -> list[Summary]:
    """The longest pause that the disk does not explain."""
    own = results.values("own_ms")
    if not own:
        return []
    goal = f"no gap over {PAUSE_MS_MAX} ms, less the disk's pauses"
    over = sum(row["own_ms"] > PAUSE_MS_MAX for row in results.rows)
    row = [goal, f"{max(own):.0f}", f"{over} of {len(results.rows):,}", verdict(not over)]
    title = "In {seconds:.0f} seconds with {snapshots} rounds of snapshots".format(**results.head)
    return [(title, ["goal", "longest ms", "half seconds with such a gap", ""], [row], 1)]


def installed(results: Results) -> list[Summary]:
    """The median of the pairs within each rotation, then that of the rotations."""
    rows = []
    for load in results.values("load"):
        pairs = [results.where(load=load, rotation=each) for each in results.values("rotation")]
        speed, cpu = ([median(rows, name) for rows in pairs] for name in ("speed", "cpu"))
        is_met = statistics.median(speed) >= INSTALLED_SHARE_MIN
        rows.append([load, spread(speed), spread(cpu), verdict(is_met)])
    title = "An installed node divided by a compiled checkout; median (min-max) of the rotations"
    return [(title, ["setData", "ops/s", "CPU per write", "within 3 %"], rows, 1)]


def tenfold_costs(results: Results) -> Iterator[tuple[str, str, float, float]]:
    """The items with their two amounts, the figure, and its median at each amount."""
    for what in results.values("what"):
        mine = Results({}, results.where(what=what))
        amounts = mine.values("amount")
        for name in mine.values("figure"):
            few, many = (median(mine.where(figure=name, amount=n), "value") for n in amounts)
            yield f"{what}: {amounts[0]:,} and {amounts[1]:,}", name, few, many


def tenfold(results: Results) -> list[Summary]:
    """Each cost per item at both amounts, and the CPU of idle sessions."""
    rows = []
    for items, name, few, many in tenfold_costs(results):
        if name == "idle":
            rows.append([items, "% of a core for all, idle", f"{few:.1f}", f"{many:.1f}", ""])
        elif few > 0:
            rows.append([items, name, f"{few:,.1f}", f"{many:,.1f}", f"{many / few:.2f}"])
    title = "Cost per item; CPU of all nodes together, memory of one"
    return [(title, ["", "", "few", "ten times", "ratio"], rows, 2)]


def tenfold_goals(results: Results) -> list[Summary]:
    """No cost per item rises, and idle sessions are cheap."""
    rows = []
    for items, name, few, many in tenfold_costs(results):
        if name == "idle":
            goal = f"idle: less than {IDLE_PERCENT_MAX} % of a core"
            rows.append([items, goal, verdict(many < IDLE_PERCENT_MAX)])
        elif few > 0:
            rows.append([items, f"{name}: no rise", verdict(many <= few * GROWTH_MAX)])
    return [("Goals", ["", "goal", ""], rows, 2)]


def group_goals(results: Results) -> list[Summary]:
    """Groups start quickly, and cost little."""
    rows = []
    for title in results.values("title"):
        found = results.where(title=title)
        if (bound := GROUP_GOALS.get(found[0]["kind"])) is not None:
            rows.append([title, f"at most {bound}", verdict(median(found, "value") <= bound)])
    return [("Goals", ["", "goal", ""], rows, 2)]


def bounds(results: Results, lower: dict[str, float], upper: dict[str, float]) -> list[Summary]:
    """Goals by the kind of a row. They are meant for the default sizes."""
    rows = []
    for title in results.values("title"):
        found = results.where(title=title)
        kind, value = found[0]["kind"], median(found, "value")
        if (least := lower.get(kind)) is not None:
            rows.append([title, f"at least {least}", f"{value:.3f}", verdict(value >= least)])
        elif (most := upper.get(kind)) is not None:
            rows.append([title, f"at most {most}", f"{value:.3f}", verdict(value <= most)])
    return [("Goals", ["", "goal", "median", ""], rows, 1)]


def growth(results: Results) -> list[Summary]:
    """The throughput of quorate at each amount, divided by that at the smallest."""
    loads, rows = sorted(results.values("load")), []
    for what in results.values("what"):
        mine = Results({}, results.where(what=what, system="quorate"))
        amounts = mine.values("amount")
        for amount in amounts:
            cells = []
            for load in loads:
                rate, base = (
                    median(mine.where(amount=n, load=load), "ops_s") for n in (amount, amounts[0])
                )
                cells.append("" if math.isnan(rate) else f"{rate / base:.2f}")
            rows.append([what, f"{amount:,}", *cells])
    title = "quorate's setData per second, divided by that at the smallest amount"
    return [(title, ["", "", *loads], rows, 2)]


def feeds(results: Results) -> list[Summary]:
    """What writers pay once the nodes keep changes for feeds."""
    rows = [row for row in results.rows if "after_s" in row]
    if not rows:
        return []
    rates = [f"{median(rows, name):,.0f}" for name in ("before_s", "after_s")]
    cells = ["setData/s at 64x16", *rates, spread([r["after_s"] / r["before_s"] for r in rows])]
    head = ["", "before the first feed", "after it", "after / before (min-max)"]
    return [("A cluster without readers", head, [cells], 1)]


Summaries = dict[str, Callable[[Results], list[Summary]]]
SUMMARIES: Summaries = {"tenfold": tenfold, "growth": growth, "tree": large_tree, "feeds": feeds}
GOAL_TABLES: Summaries = {
    "compare": goals,
    "goals": goals,
    "programs": partial(goals, wanted=PROGRAM_GOALS, who="client"),
    "feeds": partial(goals, wanted=FEED_GOALS),
    "tree": large_tree_goals,
    "failover": failover,
    "snapshot": pause,
    "installed": installed,
    "tenfold": tenfold_goals,
    "groups": group_goals,
    "actors": partial(bounds, lower=ACTOR_RATES_MIN, upper=ACTOR_COSTS_MAX),
    "merging": partial(
        bounds, lower={"factor": 100}, upper={"update": 1, "entries": 600, "delay": 300, "error": 0}
    ),
}
