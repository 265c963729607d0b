"""Loopback ports for tests that run side by side.

Each process claims a block of ports by listening on its first one until it ends. Workers of one
run, runs in other checkouts and benchmarks therefore never share a port, not even while a node is
down and its ports look free.
"""

from __future__ import annotations

import atexit
import functools
import itertools
import socket
from collections import deque
from collections.abc import Iterator, Sequence

HOST = "127.0.0.1"
BLOCK_SIZE = 500
# Below the kernel's ephemeral range, so that no outgoing connection takes a port meanwhile.
BLOCKS = range(10_000, 32_500, BLOCK_SIZE)
# The port of a node that has not started yet, or is down for the moment, looks free.
_handed_out: deque[int] = deque(maxlen=BLOCK_SIZE // 2)


def free_ports(count: int) -> list[int]:
    """Consecutive ports that are not in use, and that no recent call has returned."""
    return _take(range(count))


def free_base_port() -> int:
    """A port for ``quorate up --base-port`` with up to five nodes."""
    return _take([kind + node for kind in (0, 100, 200) for node in range(5)])[0]


def _take(offsets: Sequence[int]) -> list[int]:
    block, cursor = _claim_block()
    for base in itertools.islice(cursor, len(block)):
        ports = [base + offset for offset in offsets]
        if ports[-1] in block and set(ports).isdisjoint(_handed_out) and all(map(_is_free, ports)):
            _handed_out.extend(ports)
            return ports
    raise RuntimeError(f"no {len(offsets)} free ports from {block[0]} to {block[-1]}")


@functools.cache
def _claim_block() -> tuple[range, Iterator[int]]:
    """This process's ports, and an endless round through them."""
    for first in BLOCKS:
        try:
            claim = socket.create_server((HOST, first))
        except OSError:
            continue
        atexit.register(claim.close)
        block = range(first + 1, first + BLOCK_SIZE)
        return block, itertools.cycle(block)
    raise RuntimeError(f"{len(BLOCKS)} other processes hold all blocks of ports: end some of them")


def _is_free(port: int) -> bool:
    with socket.socket() as sock:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            sock.bind((HOST, port))
        except OSError:
            return False
    return True
