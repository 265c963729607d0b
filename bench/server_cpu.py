"""CPU of a write on three nodes together, without sockets, disks and threads.

Everything that a write costs in Python between the bytes that arrive and the bytes that leave:
frames, batch, Raft, messages, apply, replies. ``--profile`` lists the functions.
``tests/repository/cost`` counts the instructions, calls, messages and syncs of the same work.
"""

import argparse
import cProfile
import pstats
import time

from quorate.protocol.zookeeper_client import create, set_data
from support.server_trio import Trio

LOADS = {(1, 1): 3_000, (16, 1): 300, (64, 16): 30}
"""Connections and outstanding requests on each; how many rounds of these."""
LINES = 40


def measure(trio: Trio, connections: int, window: int, rounds: int) -> float:
    """Return microseconds per write."""
    clients = trio.connect(connections)
    path = b"/cpu-%d" % trio.connections
    trio.ask(clients[0], create(path))
    chunk = set_data(path, bytes(128)).frame(1) * window
    begin = time.process_time()
    for _ in range(rounds):
        for server, number in clients:
            server.client_received(number, chunk, trio.now_ms)
        trio.settle()
    return (time.process_time() - begin) / (rounds * connections * window) * 1e6


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--profile", action="store_true", help="profile a single client's writes")
    is_profiled = parser.parse_args().profile
    trio = Trio()
    measure(trio, 1, 1, 200)
    if is_profiled:
        with cProfile.Profile() as profile:
            measure(trio, 1, 1, LOADS[1, 1])
        pstats.Stats(profile).strip_dirs().sort_stats("tottime").print_stats(LINES)
        return
    for (connections, window), rounds in LOADS.items():
        print(f"{connections}x{window}: {measure(trio, connections, window, rounds):.1f} us")
