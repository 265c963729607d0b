"""Loopback ports for tests that run side by side.

Each process claims a block of ports by listening on its first one until it ends. Workers of one
run, runs in other checkouts and benchmarks therefore never share a port, not even while a node is
down and its ports look free.
"""

import atexit
import functools
import itertools
import socket
from collections.abc import Iterator

HOST = "127.0.0.1"
BLOCK_SIZE = 500
# Below the kernel's ephemeral range, so that no outgoing connection takes a port meanwhile.
BLOCKS = range(10_000, 32_500, BLOCK_SIZE)
_NODES_OF_UP = 5
_REFUSED_BY_BROWSERS = 10_080


def free_ports(count: int) -> list[int]:
    """Consecutive ports that are not in use. A port recurs only after all others of the block."""
    block, ports = _own_block()
    for _ in block:
        found = list(itertools.islice(ports, count))
        if found[-1] - found[0] == count - 1 and all(map(_is_free, found)):
            return found
    raise RuntimeError(f"no {count} free ports from {block[0]} to {block[-1]}")


def free_base_port(groups: int = 1) -> int:
    """A port for ``quorate up --base-port`` with up to five nodes in each group."""
    bases, base_ports = _own_base_ports()
    for base in itertools.islice(base_ports, len(bases)):
        span = 10 * (groups - 1) + _NODES_OF_UP
        ports = (base + kind + node for kind in (0, 100, 200) for node in range(span))
        if base + span <= bases.stop and all(map(_is_free, ports)):
            return base
    raise RuntimeError(f"no free base port from {bases[0]} to {bases[-1]}")


@functools.cache
def _own_block() -> tuple[range, Iterator[int]]:
    block = _claim_block()
    return block, itertools.cycle(block)


@functools.cache
def _own_base_ports() -> tuple[range, Iterator[int]]:
    """A block of their own, because peer and admin ports lie 100 and 200 above each."""
    bases = _claim_block()[:100:_NODES_OF_UP]
    return bases, itertools.cycle(bases)


def _claim_block() -> range:
    for first in BLOCKS:
        try:
            claim = socket.create_server((HOST, first))
        except OSError:
            continue
        atexit.register(claim.close)
        return range(first + 1, first + BLOCK_SIZE)
    raise RuntimeError("other test runs hold all blocks of ports: end some of them")


def _is_free(port: int) -> bool:
    with socket.socket() as sock:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            sock.bind((HOST, port))
        except OSError:
            return False
    return port != _REFUSED_BY_BROWSERS
