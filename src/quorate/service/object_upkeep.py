"""What the leader proposes for replicated objects: switches of classes, and timed retries.

A node with classes sends its *offers* to all members twice a second:

    notice   ~3 | offers           offer   ~name's hash | ~version | ~fingerprint | ~conversion

All numbers have 64 bits and are negative, so other releases ignore them (``timekeeper.py``). An
offer of version 0 asks to retire the class. This is soft state: stale offers can only stop a node
that lacks the code, never make it apply an entry differently.

Invariant: a switch is proposed only after every member with data has offered the same code, and
after the conversion has succeeded here, so that a faulty one stays out of the log.
"""

from __future__ import annotations

from struct import Struct
from typing import Any, Final, TypeAlias

from quorate.errors import RemoteProtocolError
from quorate.service.batch import Run, Wake
from quorate.tree.classes import Switch
from quorate.tree.tree import Tree
from quorate.tree.znode import hash_record

OFFER_EVERY_MS: Final = 500
FRESH_MS: Final = 3_000
RETRY_MS: Final = 1_000
CONVERT_EVERY_MS: Final = 5_000
WAKES_MAX: Final = 100

OFFERS: Final = (~3).to_bytes(8, signed=True)
_OFFER: Final = Struct(">qqqq")

_Offers: TypeAlias = dict[tuple[int, int], tuple[int, int]]


def _key(name: bytes, version: int) -> tuple[int, int]:
    return hash_record(name) >> 1, version


class ObjectUpkeep:
    """Exists only on nodes that have classes.

    Args:
        node_id: this node.
        tree: with its classes and timers.
        retired: names of the classes to retire.
    """

    def __init__(self, node_id: int, tree: Tree, retired: tuple[str, ...]) -> None:
        self._node_id = node_id
        self._tree = tree
        self._own: _Offers = {}
        for name, versions in tree.host.classes.items():
            if name.decode() in retired:
                self._own[_key(name, 0)] = (0, 0)
                continue
            for version, kind in versions.items():
                self._own[_key(name, version)] = (kind.fingerprint, kind.conversion)
        self._heard: dict[int, tuple[int, _Offers]] = {}
        self._offer_due_ms = self._check_due_ms = self._epoch = 0
        self._retry_ms: dict[Switch, int] = {}

    # ---- offers --------------------------------------------------------------------------------

    def take_notice(self, now_ms: int) -> bytes:
        """The notice for all members; empty if none is due."""
        if now_ms < self._offer_due_ms:
            return b""
        self._offer_due_ms = now_ms + OFFER_EVERY_MS
        offers = [_OFFER.pack(~a, ~b, ~c, ~d) for (a, b), (c, d) in self._own.items()]
        return OFFERS + b"".join(offers)

    def receive(self, peer: int, notice: bytes, now_ms: int) -> None:
        """Note a member's offers.

        Raises:
            RemoteProtocolError: malformed; nothing happened.
        """
        if (len(notice) - len(OFFERS)) % _OFFER.size:
            raise RemoteProtocolError(f"a notice of {len(notice)} bytes is not a list of classes")
        offers = {(~a, ~b): (~c, ~d) for a, b, c, d in _OFFER.iter_unpack(notice[len(OFFERS) :])}
        self._heard[peer] = (now_ms, {key: offers[key] for key in self._own if key in offers})
        self._check_due_ms = 0

    def forget(self, peer: int) -> None:
        """Discard a peer's offers when its link opens or closes: its code may change."""
        self._heard.pop(peer, None)
        self._offer_due_ms = 0

    def lacking(self, run: Switch, members: list[int], now_ms: int) -> list[int]:
        """The members that have not recently offered this code."""
        key = _key(run.name, run.version)
        having = [
            node
            for node, (at_ms, offers) in self._heard.items()
            if now_ms - at_ms <= FRESH_MS
            and key in offers
            and offers[key][0] == run.fingerprint
            and run.conversion in (0, offers[key][1])
        ]
        return [node for node in members if node != self._node_id and node not in having]

    # ---- proposals -----------------------------------------------------------------------------

    def proposals(self, members: list[int], epoch: int, now_ms: int) -> list[Run]:
        """The runs to submit now; ``epoch`` is 0 unless this node may propose."""
        runs: list[Run] = []
        if now_ms >= self._check_due_ms or epoch != self._epoch:
            self._check_due_ms, self._epoch = now_ms + OFFER_EVERY_MS, epoch
            self._retry_ms = {run: ms for run, ms in self._retry_ms.items() if ms > now_ms}
            for name in self._tree.host.classes:
                runs += self._switches(name, members, now_ms)
        if epoch:
            runs += self.wakes()
        return runs

    def wakes(self) -> list[Wake]:
        """Retries for the objects whose timers are due."""
        host = self._tree.host
        paths = [path for path, due_ms in host.due_ms.items() if due_ms <= host.time_ms][:WAKES_MAX]
        for path in paths:
            host.due_ms[path] = host.time_ms + RETRY_MS  # until the run is applied
        return [Wake(path) for path in paths]

    def _candidates(self, name: bytes) -> list[Switch]:
        """What this node could switch a class to, best first."""
        active = self._tree.class_version(name)
        if _key(name, 0) in self._own:
            return [Switch(self._epoch, active, 0, 0, 0, name)] if active else []
        return [
            Switch(self._epoch, active, version, kind.fingerprint, active and kind.conversion, name)
            for version, kind in self._tree.host.classes[name].items()
            if not active or (kind.previous is not None and kind.previous.version == active)
        ]

    def _switches(self, name: bytes, members: list[int], now_ms: int) -> list[Switch]:
        host = self._tree.host
        reason = ""
        for run in self._candidates(name):
            change = f"version {run.version}" if run.version else "retiring"
            lacking = self.lacking(run, members, now_ms)
            if lacking:
                nodes = ", ".join([f"node {node}" for node in lacking])
                reason = f"{change} waits for {nodes}: down, or started with other classes or code"
                continue
            if run in self._retry_ms:
                return []
            if not self._epoch:
                reason = f"{change} waits for the leader"
                break
            reason = self._tree.why_not_switch(run)
            self._retry_ms[run] = now_ms + (CONVERT_EVERY_MS if reason else RETRY_MS)
            if not reason:
                host.waiting_for[name] = ""
                return [run]
            reason = f"{change} is held back: {reason}"
            break
        host.waiting_for[name] = reason
        return []

    def status(self) -> list[dict[str, Any]]:
        """Each class of this node: the cluster's version, its own, and what holds a switch back."""
        host = self._tree.host
        return [
            {
                "name": name.decode(),
                "version": self._tree.class_version(name),
                "versions_here": sorted(versions),
                "waiting": host.waiting_for.get(name, "") if self._candidates(name) else "",
            }
            for name, versions in host.classes.items()
        ]
