"""Checks that retransmission is bounded, since needless resends worsen overload.

A lost or rejected message, a broken connection or a new leader justifies resending.
Between two such events a node may repeat everything once, plus one probe per election timeout. A
node with a full disk drops what it receives and asks again; that rate has its own rule
(``consensus/raft/space.py``) and is not checked here.

Forwarded batches, entries and snapshot chunks count; heartbeats and votes do not. The checker
decodes every message, so it runs only when bandwidth is limited.
"""

from collections.abc import Callable, Hashable, Iterator
from typing import Any

from quorate.lab.simulation.exemptions import Exemption
from quorate.lab.simulation.properties import safety
from quorate.replication.batch import iterate_sub_batches
from quorate.replication.turn import Channel

Item = tuple[Hashable, int]
"""What is sent, and its size in bytes."""


class _Account:
    """What one node sent to another since the last reason to repeat anything."""

    def __init__(self, now_us: int) -> None:
        self.started_us = now_us
        self.items: set[Hashable] = set()
        self.useful = self.repeated = self.largest = 0


class TrafficChecker:
    """Checks what nodes send to each other.

    Args:
        reasons: numbers that change whenever there was a reason to repeat something.
        interval_us: between two attempts to find out whether something was lost.
    """

    def __init__(self, reasons: Callable[[], Hashable], interval_us: int) -> None:
        self._reasons = reasons
        self._interval_us = interval_us
        self._known: Hashable = None
        self._accounts: dict[tuple[int, int], _Account] = {}

    def on_send(self, now_us: int, core: Any, peer: int, channel: int, payload: bytes) -> None:
        """A node sends a message to another one."""
        reasons = self._reasons()
        if reasons != self._known:
            self._known = reasons
            self._accounts.clear()
        key = (core.node_id, peer)
        account = self._accounts.get(key)
        if account is None:
            account = self._accounts[key] = _Account(now_us)
        message = _decode(core, payload) if channel == Channel.ENGINE else None
        is_page = getattr(message, "entries", ()) and _is_paging(core, peer)
        if Exemption.REPEATED_PAGES.excuses(is_page):
            account.largest = max(account.largest, sum(size for _, size in _items(message)))
        for item, size in _batches(payload) if channel == Channel.FORWARD else _items(message):
            account.largest = max(account.largest, size)
            if item in account.items:
                account.repeated += size
            else:
                account.items.add(item)
                account.useful += size
        self.nodes_repeat_little(key, account, now_us)

    def on_read(self, core: Any, sender: int, channel: int, payload: bytes) -> None:
        """A node reads a message; after a rejection it must go back and send it all again."""
        if channel == Channel.ENGINE and hasattr(_decode(core, payload), "rejected_index"):
            self.on_dropped(core.node_id, sender)

    def on_dropped(self, sender: int, receiver: int) -> None:
        """The receiver cannot keep what it is sent now: all of it may have to be sent again."""
        self._accounts.pop((sender, receiver), None)

    @safety("metastable failures, HotOS '21")
    def nodes_repeat_little(
        self, link: tuple[int, int], account: _Account, now_us: int
    ) -> str | None:
        """Without loss or a new leader, a node resends data at most once, apart from probes."""
        probes = 2 + (now_us - account.started_us) // self._interval_us
        if account.repeated <= account.useful + account.largest * probes:
            return None
        total, elapsed_us = account.useful + account.repeated, now_us - account.started_us
        return (
            f"node {link[0]} has sent node {link[1]} {total} bytes in {elapsed_us / 1e6:.1f} s, "
            f"{total / account.useful:.1f} for each that was new"
        )


def _decode(core: Any, payload: bytes) -> Any:
    return getattr(core, "replica", core).engine.decode(payload)


def _is_paging(core: Any, peer: int) -> bool:
    peers = getattr(core, "replica", core).engine.statistics().peers
    return any(each.node_id == peer and each.state == "disk" for each in peers)


def _batches(payload: bytes) -> Iterator[Item]:
    for batch in iterate_sub_batches(payload):
        yield (batch.node, batch.incarnation, batch.number), len(batch.raw)


def _items(message: Any) -> Iterator[Item]:
    for entry in getattr(message, "entries", ()):
        yield (entry.index, entry.epoch), len(entry.payload)
    if hasattr(message, "offset"):
        yield (message.meta.index, message.meta.epoch, message.offset), len(message.data)
