"""Many clients and large directories on three nodes, against goals for what they may cost.

    python tests/faults scale [idle] [watch] [move] [children]

idle      10,000 sessions that only ping: CPU of all nodes together, memory of each. Goal: under
          15 % of one core, and under 250 MiB.
watch     5,000 sessions watch one znode while others write: time from the change until the last of
          them is notified. Goal: under a second.
move      10,000 sessions on three nodes, one of which is killed: time until all of its sessions are
          on the other two. Goal: before half of a ten seconds' timeout is over, and none lost.
children  100,000 children in one directory: what a create costs there, against an empty one. Goal:
          at most 1.5 times as much.

Costs are CPU time of the nodes' processes, so other work on the machine disturbs little; times want
an idle machine. Exit code 1 when a goal is missed.
"""

import json
import random
import statistics
import time
from collections.abc import Callable
from typing import Any

import command_line
from clients import Client
from machine import cpu_seconds, resident_mib
from run_load import Load, Work, read_line, running
from systems import Quorate

from faults.crowd import Crowd
from quorate.protocol import zookeeper_client as wire
from quorate.protocol.zookeeper import OpCode
from support.harness import Cluster

GOAL_IDLE_PERCENT, GOAL_MIB, GOAL_NOTIFIED_MS, GOAL_RATIO = 15.0, 250, 1000.0, 1.5
WINDOW = 500
SETTLE_SECONDS = 5.0


def pids(cluster: Cluster) -> list[int]:
    """The nodes' processes."""
    running = (node for node in cluster.nodes.values() if node.is_running)
    return [node.process.pid for node in running if node.process is not None]


def cpu_percent(cluster: Cluster, seconds: float, pass_time: Callable[[float], None]) -> float:
    """Share of one core that all nodes take together while time passes."""
    before, start = cpu_seconds(pids(cluster)), time.monotonic()
    pass_time(seconds)
    return 100 * (cpu_seconds(pids(cluster)) - before) / (time.monotonic() - start)


def measure_idle(
    cluster: Cluster, sessions: int, timeout_ms: int, seconds: float
) -> dict[str, Any]:
    """Sessions that do nothing but ping."""
    alone = cpu_percent(cluster, seconds, time.sleep)
    before, start = cpu_seconds(pids(cluster)), time.monotonic()
    crowd = Crowd(cluster.servers.split(","), sessions, timeout_ms)
    opened_cpu, opened_seconds = cpu_seconds(pids(cluster)) - before, time.monotonic() - start
    crowd.run(timeout_ms / 3000 + SETTLE_SECONDS)  # everybody has pinged once
    percent = cpu_percent(cluster, seconds, crowd.run)
    memory = round(max(resident_mib([pid]) for pid in pids(cluster)))
    crowd.close()
    return {
        "sessions": sessions,
        "timeout_ms": timeout_ms,
        "cpu_percent_without": round(alone, 1),
        "cpu_percent": round(percent, 1),
        "memory_mib": memory,
        "open_us_each": round(opened_cpu / sessions * 1e6),
        "open_seconds": round(opened_seconds, 1),
        "is_reached": percent < GOAL_IDLE_PERCENT and memory < GOAL_MIB,
    }


def measure_watch(system: Quorate, sessions: int, changes: int) -> dict[str, Any]:
    """Everybody watches one znode; it changes again and again, beside other writes."""
    cluster = system.cluster
    servers = cluster.servers.split(",")
    setter = Client(cluster.leader().client_port)
    setter.ask(wire.create(b"/watched"))
    crowd = Crowd(servers, sessions, 30_000)
    times_ms, cpu = [], 0.0
    with running(system, Work("others", ""), Load(8, 4), "-t", "600") as others:
        read_line(others)
        for number in range(changes):
            crowd.watch_all(b"/watched", number + 1)
            crowd.run(0.2)
            before, wanted = cpu_seconds(pids(cluster)), crowd.events + sessions
            start = time.monotonic()
            setter.send([wire.set_data(b"/watched", b"%d" % number)])
            crowd.wait_events(wanted)
            times_ms.append((crowd.last_event_at - start) * 1000)
            cpu += cpu_seconds(pids(cluster)) - before
            setter.reply()
    crowd.run(0.5)
    is_once = crowd.events == sessions * changes
    crowd.close()
    setter.close()
    return {
        "sessions": sessions,
        "notified_ms": [round(ms) for ms in times_ms],
        "node_cpu_ms_each": round(cpu * 1000 / changes),
        "each_notified_once": is_once,
        "is_reached": is_once and max(times_ms) < GOAL_NOTIFIED_MS,
    }


def measure_move(cluster: Cluster, sessions: int, timeout_ms: int) -> dict[str, Any]:
    """A node dies, and its clients come to the others all at once."""
    crowd = Crowd(cluster.servers.split(","), sessions, timeout_ms)
    crowd.run(1.0)
    victim = cluster.followers()[0]
    before, start = cpu_seconds(pids(cluster)), time.monotonic()
    spent = cpu_seconds([victim.process.pid]) if victim.process else 0.0
    victim.kill()
    crowd.run(0.01)
    crowd.wait_open(sessions)
    seconds = time.monotonic() - start
    cpu = cpu_seconds(pids(cluster)) - (before - spent)
    crowd.close()
    return {
        "sessions": sessions,
        "moved": crowd.moves,
        "move_seconds": round(seconds, 2),
        "move_us_each": round(cpu / max(1, crowd.moves) * 1e6),
        "is_reached": crowd.moves == len(range(victim.node_id - 1, sessions, len(cluster.nodes)))
        and seconds < timeout_ms / 2000,
    }


def measure_children(cluster: Cluster, children: int, sample: int) -> dict[str, Any]:
    """Creates in a directory that grows, and in new ones, by turns."""
    client = Client(cluster.leader().client_port)
    client.pipeline([wire.create(b"/full"), wire.create(b"/others")])
    names = iter(range(10**9))

    def fill(parent: bytes, count: int) -> float:
        before = cpu_seconds(pids(cluster))
        for begin in range(0, count, WINDOW):
            size = min(WINDOW, count - begin)
            client.pipeline(
                [wire.create(b"%s/n-%09d" % (parent, next(names))) for _ in range(size)]
            )
        return (cpu_seconds(pids(cluster)) - before) / count * 1e6

    fill(b"/full", children)
    costs: dict[str, list[float]] = {"full": [], "empty": []}
    for turn in range(6):
        empty = b"/others/d%d" % turn
        client.ask(wire.create(empty))
        for name, parent in random.sample([("full", b"/full"), ("empty", empty)], 2):
            costs[name].append(fill(parent, sample))
    before = cpu_seconds(pids(cluster))
    found = len(client.ask(wire.get(OpCode.GET_CHILDREN, b"/full")).names())
    listing_ms = (cpu_seconds(pids(cluster)) - before) * 1000
    client.close()
    full, empty_us = (statistics.median(costs[name]) for name in ("full", "empty"))
    return {
        "children": found,
        "create_us_full": round(full, 1),
        "create_us_empty": round(empty_us, 1),
        "ratio": round(full / empty_us, 2),
        "get_children_ms": round(listing_ms),
        "memory_mib": round(max(resident_mib([pid]) for pid in pids(cluster))),
        "is_reached": found == children + 6 * sample and full / empty_us <= GOAL_RATIO,
    }


def main() -> int:
    parser = command_line.parser(__doc__)
    parser.add_argument("what", nargs="*", help="idle, watch, move, children (default: all)")
    parser.add_argument("--sessions", type=int, default=10_000, help="idle ones")
    parser.add_argument("--timeout-ms", type=int, default=10_000, help="of idle sessions")
    parser.add_argument("--seconds", type=float, default=20.0, help="to measure idle sessions")
    parser.add_argument("--watchers", type=int, default=5_000)
    parser.add_argument("--changes", type=int, default=10, help="of the watched znode")
    parser.add_argument("--children", type=int, default=100_000)
    parser.add_argument("--sample", type=int, default=5_000, help="creates for each measurement")
    args = parser.parse_args()
    parts: dict[str, Callable[[Quorate], dict[str, Any]]] = {
        "idle": lambda s: measure_idle(s.cluster, args.sessions, args.timeout_ms, args.seconds),
        "watch": lambda s: measure_watch(s, args.watchers, args.changes),
        "move": lambda s: measure_move(s.cluster, args.sessions, args.timeout_ms),
        "children": lambda s: measure_children(s.cluster, args.children, args.sample),
    }
    if unknown := set(args.what) - set(parts):
        parser.error(f"there is no {', '.join(unknown)}; there are {', '.join(parts)}")
    is_reached = True
    for name in args.what or parts:
        with command_line.cluster("quorate", args.dir) as system:
            assert isinstance(system, Quorate)
            system.start()
            figures = parts[name](system)
        print(name, json.dumps(figures), flush=True)
        is_reached &= figures["is_reached"]
    return 0 if is_reached else 1
