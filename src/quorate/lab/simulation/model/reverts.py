"""Reverted volumes: a member's data directory goes back to an earlier state.

The node stays a member, with its clients, and all checks apply to it. During the wait after its
start it hears everybody. One case is left out, because nothing could make it safe: if the wait ends
and no peer has told it of the revert, it gets no message from a peer that has no record of anything
that it has forgotten (``has_record``). If no peer ever tells it, its own directory returns when the
faults end.

Invariant: a copy holds what a directory held at one instant, settled as after a loss of power.
"""

from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial

from quorate.consensus.engine import NO_MARK
from quorate.lab.simulation.checks.checkers import Checkers
from quorate.lab.simulation.exemptions import Exemption
from quorate.lab.simulation.model.disk import VirtualDisk
from quorate.lab.simulation.model.host import Host
from quorate.lab.simulation.world import World
from quorate.replication.incarnations import era_of
from quorate.replication.marks import decode_marks
from quorate.replication.turn import Channel
from quorate.storage.identity import load_identity, save_identity

STARTS_KEPT = 3
"""An old copy is from so many starts ago: its next start has a number that was used."""


@dataclass(slots=True)
class _Unaware:
    """A reverted node that nobody has told yet.

    Attributes:
        original: its own directory.
        last: the end of the copy's log, once it has started.
        admitted: the messages on their way from peers that have a record, with their senders.
        premature: the messages on their way from peers that were still waiting themselves.
        open_until_ms: the wait after its start lasts at least until then, on its clock.
        unheard: the other members that it has not heard since that start; the last ends the wait.
        is_told: a peer with a record has greeted it in that wait, so nothing is excused any more.
    """

    original: VirtualDisk
    last: int | None = None
    admitted: set[tuple[int, bytes]] = field(default_factory=set)
    premature: set[tuple[int, bytes]] = field(default_factory=set)
    open_until_ms: int = 0
    unheard: set[int] = field(default_factory=set)
    is_told: bool = False


class Reverts:
    """The copies of one cluster's directories, and the nodes that run on one.

    Attributes:
        nodes: those that were ever reverted.
        unaware: those that do not know it yet.
    """

    def __init__(self, world: World, hosts: Mapping[int, Host], checkers: Checkers) -> None:
        self.nodes: set[int] = set()
        self.unaware: dict[int, _Unaware] = {}
        self._rng = world.rng("reverts")
        self._hosts = hosts
        self._checkers = checkers
        self._snapshots: dict[int, VirtualDisk] = {}
        self._starts: dict[int, deque[VirtualDisk]] = {}
        for host in hosts.values():
            self._starts[host.number] = deque(maxlen=STARTS_KEPT)
            host.on_open = self._keep_start

    # ---- copies --------------------------------------------------------------------------------

    def take_snapshot(self, host: Host) -> None:
        """Copy a directory as it is now, whether or not its node runs."""
        if self._may_copy(host):
            self._snapshots[host.number] = self._copy(host)

    def snapshot_of(self, number: int) -> VirtualDisk | None:
        """The last snapshot of a machine's volume."""
        return self._snapshots.get(number)

    def old_copy_of(self, number: int) -> VirtualDisk | None:
        """The directory as it was before its last starts."""
        starts = self._starts[number]
        return starts[0] if len(starts) == STARTS_KEPT else None

    def _keep_start(self, host: Host) -> None:
        if self._may_copy(host):
            self._starts[host.number].append(self._copy(host))

    def _may_copy(self, host: Host) -> bool:
        """A copy of the only voter needs no peer to go on, so hiding peers would not hold it."""
        if host.number in self.unaware or host.disk.is_dead or host.may_stop:
            return False
        if host.node_id not in self._checkers.engine.logs:
            return False
        voters = self._checkers.membership.in_force(host.node_id).voters
        return not Exemption.UNSEEN_REVERT.excuses(len(voters) <= 1)

    def _copy(self, host: Host) -> VirtualDisk:
        twin = host.disk.clone()
        twin.crash(self._rng.draw)
        return twin

    # ---- exchanging directories ----------------------------------------------------------------

    def put(self, host: Host, copy: VirtualDisk) -> None:
        """Give a node that is down a copy in place of its directory."""
        if not self.nodes:
            for each in self._hosts.values():
                each.send = partial(self._send, each, each.send)
        self.nodes.add(host.number)
        self.unaware[host.number] = _Unaware(host.disk)
        host.disk, host.is_harmed = copy.clone(), True
        self._checkers.durability.on_reverted(host.node_id)

    def put_back(self, host: Host) -> None:
        """Give an unaware node that is down its own directory again, with an unused incarnation."""
        original = self.unaware.pop(host.number).original
        original.calm()
        host.disk.calm()
        own, used = load_identity(original), load_identity(host.disk)
        assert own is not None
        assert used is not None
        save_identity(original, replace(own, incarnation=max(own.incarnation, used.incarnation)))
        host.disk, host.retired = original, None
        self._checkers.durability.on_reverted(host.node_id)
        self._checkers.signs.add("revert-unseen")

    def is_unaware(self, host: Host) -> bool:
        """Whether a node runs on a copy, has no note of that, and has stored no entry on it."""
        unaware = self.unaware.get(host.number)
        if unaware is None:
            return False
        has_grown = False
        if host.alive:
            last = self._checkers.engine.logs[host.node_id].last
            unaware.last = last if unaware.last is None else unaware.last
            has_grown = last > unaware.last
        if has_grown or host.knows_of_revert:
            del self.unaware[host.number]
        return host.number in self.unaware

    @property
    def is_pending(self) -> bool:
        """Whether a reverted node is not repaired yet; that needs all other voters."""
        hosts = [self._hosts[number] for number in sorted(self.nodes)]
        return any(self.is_unaware(host) or host.knows_of_revert for host in hosts)

    # ---- what an unaware node hears ------------------------------------------------------------

    def on_started(self, host: Host) -> None:
        """A node runs; an unaware one hears everybody for a while."""
        unaware = self.unaware.get(host.number)
        if unaware is None or self._hosts[host.number] is not host:
            return
        is_new = host.replica.engine.statistics().epoch == 0
        open_ms = 0 if is_new else host.start_wait_ms * 2 // 3  # messages may queue for the rest
        unaware.open_until_ms = host.clock.now_ms() + open_ms
        unaware.unheard = set(host.configuration().members) - {host.node_id}
        unaware.is_told = False

    def may_deliver(self, sender: int, receiver: int, channel: int, payload: bytes) -> bool:
        """Whether a message reaches a machine."""
        if receiver not in self.unaware or not self.is_unaware(self._hosts[receiver]):
            return True
        unaware, host, peer = self.unaware[receiver], self._hosts[receiver], self._hosts.get(sender)
        unheard = unaware.unheard
        if (sender, payload) not in unaware.premature:
            unheard = unheard - {peer.node_id if peer is not None else sender}
        is_in_time = host.alive and host.clock.now_ms() < unaware.open_until_ms
        if (sender, payload) in unaware.admitted:
            if is_in_time and channel == Channel.ENGINE:
                message = host.replica.engine.decode(payload)
                unaware.is_told |= getattr(message, "names_a_mark", False)
        elif Exemption.UNSEEN_REVERT.excuses(not (unaware.is_told or (is_in_time and unheard))):
            return False
        unaware.unheard = unheard
        return True

    def has_record(self, peer: Host, host: Host) -> bool:
        """Whether a peer has a record that this node once held more than it holds now."""
        log, state = self._checkers.engine.logs[host.node_id], peer.replica.log_state
        era = era_of(peer.identity.incarnation)
        notes = (state.marks, peer.marks_at_start)
        held = [decode_marks(note, era).get(host.node_id, NO_MARK).last for note in notes]
        if state.marks:
            engine, own = peer.replica.engine.statistics(), self._checkers.engine.logs[peer.node_id]
            held += [
                each.match_index
                for each in engine.peers
                if each.node_id == host.node_id
                and own.epoch_before(each.match_index + 1) == engine.epoch
            ]
        return max(held) > max(log.last, host.doubted_index)

    def _send(
        self,
        peer: Host,
        send: Callable[[int, int, int, bytes], None],
        sender: int,
        receiver: int,
        channel: int,
        payload: bytes,
    ) -> None:
        unaware = self.unaware.get(receiver)
        host = self._hosts.get(receiver)
        if unaware is not None and host is not None and host.alive:
            if self.has_record(peer, host):
                unaware.admitted.add((sender, payload))
            if peer.replica.engine.statistics().start_wait_ms:
                unaware.premature.add((sender, payload))
        send(sender, receiver, channel, payload)
