"""A virtual network with loss, delay, duplication, reordering, corruption and partitions.

Links are one-way, so one-way partitions are the general case, and each may have its own quality.
A link that is not ``ordered`` gives no order; none gives reliability: replicas need neither.

Invariants:
    * a message arrives zero, one or more times, unchanged, never before it was sent
    * a message is dropped if its link is cut when it is sent *or* when it would arrive; on a
      clogged link it waits, and what waits is bounded
    * a damaged message is refused by the real framing; its link is broken, and with it goes what
      else was in flight on it, as on a connection that is closed
    * a link of limited bandwidth carries one message after the other, in order
"""

from collections import defaultdict
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, NamedTuple

from quorate.lab.simulation.model.links import FATE_BITS, FATES, Link, LinkQuality, receive_damaged
from quorate.lab.simulation.world import World
from quorate.replication.backlog import Backlog, Silence

HELD_MESSAGES_MAX = 2_000
"""A clogged link holds this many messages; more are lost, as by a sender's full buffer."""

PERIOD_US_MIN = 2
"""Minimum flap period; the link is down for one half and up for the other."""

PART = b""
"""The payload that stands for a part of a message, which arrives every ``PART_US``."""

PART_US = 30_000

_FATE_MASK = (1 << FATE_BITS) - 1


class NetworkCounts(NamedTuple):
    """What became of messages, each counted once per reason."""

    sent: int
    lost: int  # random loss, a broken link, a full clogged link
    cut: int
    duplicated: int
    delayed: int
    corrupted: int
    held: int


class _Numbered(bytes):
    """An observed payload, which keeps its number through delays, duplication and clogs."""

    number: int


class VirtualNetwork:
    """Carries payloads between numbered nodes.

    Args:
        deliver: called as ``deliver(sender, receiver, channel, payload)``.
        bytes_per_ms: bandwidth of each one-way link; 0: no limit.

    Attributes:
        on_broken: called as ``on_broken(sender, receiver)`` when damage on the wire or its sender
            broke this one-way link: both ends see their connection closed, and open another.
    """

    def __init__(
        self,
        world: World,
        deliver: Callable[[int, int, int, bytes], None],
        bytes_per_ms: int = 0,
    ) -> None:
        self.on_broken: Callable[[int, int], None] = lambda _sender, _receiver: None
        self.sent = 0
        self._faults = dict.fromkeys(NetworkCounts._fields[1:], 0)
        self._world = world
        self._observers = world.observers
        self._draw = world.draw
        self._deliver = deliver
        self._bytes_per_ms = bytes_per_ms
        self._quality = LinkQuality()
        self._links: dict[tuple[int, int], Link] = {}
        self._link_qualities: dict[tuple[int, int], LinkQuality] = {}
        self._node_qualities: dict[int, LinkQuality] = {}
        self._cuts: set[tuple[int, int]] = set()
        self._inbound_cut: set[int] = set()
        self._outbound_cut: set[int] = set()
        self._flaps: dict[tuple[int, int], object] = {}
        self._dropped: set[int] = set()
        self._backlogs: dict[tuple[int, int], Backlog] = defaultdict(Backlog)

    # ---- messages ------------------------------------------------------------------------------

    def send(self, sender: int, receiver: int, channel: int, payload: bytes) -> None:
        """Send a message; it may never arrive."""
        self.sent += 1
        if self._observers:
            payload = self._announce(sender, receiver, channel, payload)
        link = self._links.get((sender, receiver))
        if link is None:
            link = self._make_link(sender, receiver)
        fate = self._draw(FATES)
        if link.is_blocked or (fate & _FATE_MASK) < link.trouble:
            self._send_with_fault(link, fate, channel, payload)
            return
        delay = link.low_us + ((fate >> FATE_BITS) * link.span_us >> FATE_BITS)
        if link.is_ordered:
            delay = self._in_order(link, delay, len(payload))
            self._send_parts(link, delay, channel, len(payload))
        self._world.after(delay, partial(self._arrive, link, channel, payload))

    def _send_parts(self, link: Link, delay_us: int, channel: int, size_bytes: int) -> None:
        """Let the receiver notice a long message while it arrives."""
        if link.bytes_per_ms:
            for early_us in range(PART_US, size_bytes * 1_000 // link.bytes_per_ms, PART_US):
                self._world.after(delay_us - early_us, partial(self._arrive_part, link, channel))

    def _arrive_part(self, link: Link, channel: int) -> None:
        if not link.is_blocked:
            self._deliver(link.sender, link.receiver, channel, PART)

    def _send_with_fault(self, link: Link, fate: int, channel: int, payload: bytes) -> None:
        """Slow path of ``send``: the message suffers a fault or the link is blocked."""
        if link.is_cut:
            self._faults["cut"] += 1
            self._report(link, payload, "cut")
            return
        luck = fate & _FATE_MASK
        if luck < link.loss:
            self._faults["lost"] += 1
            self._report(link, payload, "lost")
            return
        delay = link.low_us + ((fate >> FATE_BITS) * link.span_us >> FATE_BITS)
        if luck < link.corruption:
            self._faults["corrupted"] += 1
            delay = self._in_order(link, delay, len(payload))
            self._world.after(delay, partial(self._arrive_damaged, link, channel, payload))
            return
        if luck < link.duplication:
            self._faults["duplicated"] += 1
            twin_delay = self._in_order(link, delay, len(payload))
            self._world.after(twin_delay, partial(self._arrive, link, channel, payload))
        if luck < link.trouble:
            self._faults["delayed"] += luck >= link.duplication
            delay += self._draw(link.delay_us + 1)
        delay = self._in_order(link, delay, len(payload))
        self._send_parts(link, delay, channel, len(payload))
        self._world.after(delay, partial(self._arrive, link, channel, payload))

    def _in_order(self, link: Link, delay_us: int, size_bytes: int) -> int:
        """The delay that lets nothing overtake, when the link is ordered."""
        if not link.is_ordered:
            return delay_us
        now_us = self._world.now_us
        if link.bytes_per_ms:
            free_us = max(link.free_us, now_us) + size_bytes * 1_000 // link.bytes_per_ms
            link.free_us = free_us
            delay_us += free_us - now_us
        link.last_us = max(link.last_us, now_us + delay_us)
        return link.last_us - now_us

    def drop(self, number: int, receiver: int) -> None:
        """Lose a message in flight or held, by the number that observers were told."""
        self._dropped.add(number)
        self._faults["lost"] += 1
        for observer in self._observers:
            observer.on_fate(number, receiver, "lost")

    def _arrive(self, link: Link, channel: int, payload: bytes) -> None:
        if self._dropped and getattr(payload, "number", 0) in self._dropped:
            return
        if link.is_blocked:
            self._stop(link, channel, payload)
            return
        if self._observers:
            self._report(link, payload, "arrived")
            payload = bytes(payload)
        self._deliver(link.sender, link.receiver, channel, payload)

    def _stop(self, link: Link, channel: int, payload: bytes) -> None:
        """Drop or hold what arrives through a blocked link."""
        if link.is_broken:
            self._faults["lost"] += 1
        elif link.is_cut:
            self._faults["cut"] += 1
        elif len(link.held) < HELD_MESSAGES_MAX:
            self._faults["held"] += 1
            link.held.append((channel, payload))
            return
        else:
            self._faults["lost"] += 1
        self._report(link, payload, "cut" if link.is_cut else "lost")

    def _arrive_damaged(self, link: Link, channel: int, payload: bytes) -> None:
        if link.is_cut or link.is_broken:
            self._stop(link, channel, payload)
            return
        self._report(link, payload, "damaged")
        receive_damaged(channel, payload, self._draw)
        self.break_link(link.sender, link.receiver)
        self.on_broken(link.sender, link.receiver)

    def break_link(self, sender: int, receiver: int) -> None:
        """Close and reopen a one-way link; messages in flight or held are lost."""
        link = self._links.pop((sender, receiver), None)
        if link is not None:
            self._faults["lost"] += len(link.held)
            for _, payload in link.held:
                self._report(link, payload, "lost")
            link.held.clear()
            link.block(broken=True)
            fresh = self._make_link(sender, receiver)
            fresh.block(clogged=link.is_clogged and not link.is_opening)

    def discard_backlog(self, sender: int, receiver: int, silence: Silence) -> None:
        """Break a one-way link if much is queued on it."""
        link, now_us = self._links.get((sender, receiver)), self._world.now_us
        queued_bytes = (link.free_us - now_us) * link.bytes_per_ms // 1_000 if link else 0
        if self._backlogs[sender, receiver].discard(queued_bytes, now_us // 1_000, silence):
            self.break_link(sender, receiver)
            self._world.after(0, partial(self.on_broken, sender, receiver))

    @property
    def undelivered(self) -> int:
        """How many messages did not arrive, or not undamaged."""
        return self._faults["lost"] + self._faults["cut"] + self._faults["corrupted"]

    def note_lost(self) -> None:
        """Count a message that was dropped on arrival."""
        self._faults["lost"] += 1

    def counts(self) -> NetworkCounts:
        """What became of messages so far."""
        return NetworkCounts(self.sent, **self._faults)

    # ---- quality -------------------------------------------------------------------------------

    @property
    def quality(self) -> LinkQuality:
        """The quality of every link that was given none of its own."""
        return self._quality

    @quality.setter
    def quality(self, quality: LinkQuality) -> None:
        self._quality = quality
        self._refresh()

    def set_link(self, sender: int, receiver: int, quality: LinkQuality | None) -> None:
        """Give a one-way link a quality of its own; None: that of the others again."""
        _put(self._link_qualities, (sender, receiver), quality)
        self._refresh()

    def slow_node(self, node: int, quality: LinkQuality | None) -> None:
        """Set the quality of a node's links, except those set by ``set_link``."""
        _put(self._node_qualities, node, quality)
        self._refresh()

    # ---- cuts ----------------------------------------------------------------------------------

    def cut(self, sender: int, receiver: int) -> None:
        """Cut the one-way link."""
        self._cuts.add((sender, receiver))
        self._refresh()

    def uncut(self, sender: int, receiver: int) -> None:
        """Undo ``cut``, for the one-way link; an isolated node stays isolated."""
        self._cuts.discard((sender, receiver))
        self._flaps.pop((sender, receiver), None)
        self._refresh()

    def partition(self, *groups: Sequence[int]) -> None:
        """Cut all links between different groups, both ways."""
        for number, group in enumerate(groups):
            for other in groups[:number] + groups[number + 1 :]:
                self._cuts.update((a, b) for a in group for b in other)
        self._refresh()

    def isolate(self, node: int) -> None:
        """Drop all messages to and from a node, until ``rejoin`` or ``heal``."""
        self.isolate_inbound(node)
        self.isolate_outbound(node)

    def isolate_inbound(self, node: int) -> None:
        """Drop all messages to a node."""
        self._inbound_cut.add(node)
        self._refresh()

    def isolate_outbound(self, node: int) -> None:
        """Drop all messages from a node."""
        self._outbound_cut.add(node)
        self._refresh()

    def rejoin(self, node: int) -> None:
        """Undo ``isolate`` for this node; other cuts stay."""
        self._inbound_cut.discard(node)
        self._outbound_cut.discard(node)
        self._refresh()

    def bridge(self, left: Sequence[int], right: Sequence[int], bridge_node: int) -> None:
        """Two halves that do not see each other, and one node that both see."""
        self.partition(
            [node for node in left if node != bridge_node],
            [node for node in right if node != bridge_node],
        )

    def chain(self, nodes: Sequence[int]) -> None:
        """Each node sees only its neighbours in this order."""
        for place, node in enumerate(nodes):
            for other in nodes[place + 2 :]:
                self._cuts.update(((node, other), (other, node)))
        self._refresh()

    def is_cut(self, sender: int, receiver: int) -> bool:
        """Whether this one-way link is cut now."""
        return (
            (sender, receiver) in self._cuts
            or sender in self._outbound_cut
            or receiver in self._inbound_cut
        )

    def flap(self, sender: int, receiver: int, period_us: int, until_us: int) -> None:
        """Toggle a one-way link every half period, until a virtual time or ``uncut``."""
        assert period_us >= PERIOD_US_MIN
        token = self._flaps[sender, receiver] = object()
        self._flap(sender, receiver, period_us // 2, until_us, token)

    def _flap(self, sender: int, receiver: int, half_us: int, until_us: int, token: object) -> None:
        key = sender, receiver
        if self._flaps.get(key) is not token:
            return
        if self._world.now_us >= until_us:
            self.uncut(sender, receiver)
            return
        if key in self._cuts:
            self._cuts.discard(key)
        else:
            self._cuts.add(key)
        self._refresh()
        again = partial(self._flap, sender, receiver, half_us, until_us, token)
        self._world.after(half_us, again)

    # ---- clogs ---------------------------------------------------------------------------------

    def clog(self, sender: int, receiver: int) -> None:
        """Hold what goes over the one-way link until ``unclog``, at most HELD_MESSAGES_MAX."""
        link = self.link(sender, receiver)
        link.block(clogged=True)
        link.is_opening = False

    def unclog(self, sender: int, receiver: int) -> None:
        """Deliver all that was held, in its order, in one burst."""
        link = self.link(sender, receiver)
        if link.is_clogged:
            link.is_opening = True
            self._world.after(link.low_us, partial(self._burst, link))

    def _burst(self, link: Link) -> None:
        if not link.is_opening:
            return
        link.is_opening = False
        link.block(clogged=False)
        held, link.held = link.held, []
        for channel, payload in held:
            self._arrive(link, channel, payload)

    def clogged(self) -> list[tuple[int, int]]:
        """The one-way links that are clogged now, and not about to open, sorted."""
        links = self._links.items()
        return sorted(key for key, link in links if link.is_clogged and not link.is_opening)

    def heal(self) -> None:
        """Restore and unclog every link; only the default ``quality`` stays."""
        for sender, receiver in self.clogged():
            self.unclog(sender, receiver)
        for faults in (self._cuts, self._inbound_cut, self._outbound_cut):
            faults.clear()
        for qualities in (self._flaps, self._link_qualities, self._node_qualities):
            qualities.clear()
        self._refresh()

    # ---- details -------------------------------------------------------------------------------

    def _announce(self, sender: int, receiver: int, channel: int, payload: bytes) -> bytes:
        for observer in self._observers:
            observer.on_send(self.sent, sender, receiver, channel, payload)
        numbered = _Numbered(payload)
        numbered.number = self.sent
        return numbered

    def _report(self, link: Link, payload: bytes, fate: str) -> None:
        if isinstance(payload, _Numbered):
            for observer in self._observers:
                observer.on_fate(payload.number, link.receiver, fate)

    def link(self, sender: int, receiver: int) -> Link:
        """The one-way link between two machines."""
        return self._links.get((sender, receiver)) or self._make_link(sender, receiver)

    def _make_link(self, sender: int, receiver: int) -> Link:
        link = Link(sender, receiver, bytes_per_ms=self._bytes_per_ms)
        self._links[sender, receiver] = link
        self._tune(link)
        return link

    def _refresh(self) -> None:
        """Recompute the state of every link; rare, and there are few links."""
        for link in self._links.values():
            self._tune(link)
        for observer in self._observers:
            observer.on_links()

    def _tune(self, link: Link) -> None:
        sender, receiver = link.sender, link.receiver
        nodes = self._node_qualities
        own = self._link_qualities.get((sender, receiver))
        link.become(own or nodes.get(sender) or nodes.get(receiver) or self._quality)
        link.block(cut=self.is_cut(sender, receiver))


def _put(table: dict[Any, LinkQuality], key: object, quality: LinkQuality | None) -> None:
    if quality is None:
        table.pop(key, None)
    else:
        table[key] = quality
