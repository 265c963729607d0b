"""Mutants of the recipes: the queue, closing, the client's lease, hang-up timeouts and barriers.

Most need only the faults of clients, which the workload injects by itself.

Some rules need ZooKeeper, a node that lags, or one exact order of replies. Their mutants are in
``tests/simulation/mutants/test_lock_rules.py``, where the test plays the service. Those of the
asyncio client are in ``tests/process/locking/test_hold_rules.py``.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from quorate.client.core import lease, participant, parties, requests
from quorate.client.core.alarms import Alarms
from quorate.client.core.contender import ContenderCore
from quorate.client.core.lease import Lease
from quorate.client.core.lease_keeper import LeaseKeeper
from quorate.client.core.participant import Participant, Stage, Steps
from quorate.client.core.participants import Participants
from quorate.client.core.parties import PartyCore
from quorate.client.core.session import SessionCore
from quorate.client.core.traffic import Traffic
from quorate.client.errors import SessionExpired
from quorate.client.values import EventKind
from quorate.errors import QuorateError
from quorate.lab.mutants.mutant import Group, Patches
from quorate.protocol import recipe_layout
from quorate.protocol.recipe_layout import EXCLUSIVE, PARTY, SHARED, Place, marker_of, queue
from quorate.protocol.zookeeper import REPLY_HEADER, Xid
from quorate.service import rare_requests
from quorate.service.batch import Expire
from quorate.service.client import Client
from quorate.service.connections import Connections
from quorate.service.hangups import CLOSE_FRAME, HangupTimers
from quorate.service.service import ClientService
from quorate.service.session_expiry import SessionExpiry
from quorate.service.session_tracker import SessionTracker
from quorate.tree.tree import Tree

GROUP = Group("locks", workload="locks", faults=("none",))

SCRIPTED = Group("locks, by script", workload="locks")
"""Mutants that need a rare coincidence. Scripted tests catch them; campaigns leave them out."""

_LOCKS = "documentation: locks"
_SESSIONS = "documentation: sessions"
_FOR_EVER_MS = 3_600_000


def _no_steps(*_arguments: object) -> Steps[None]:
    yield from ()


# ---- the queue -----------------------------------------------------------------------------------


@GROUP.mutant("ZooKeeper §2.4")
def takes_over_without_listing(patches: Patches) -> None:
    """A waiter waits for all that it has listed: the one before it may leave without holding."""

    def is_blocked_by(self: ContenderCore, ahead: list[Place]) -> Any:
        has_left = bool(ahead) and ahead[-1].name in self._gone
        return original(self, ahead[-1:] if has_left else ahead)

    original = patches.put(ContenderCore, "_is_blocked_by", is_blocked_by)


@GROUP.mutant(_LOCKS)
def takes_over_from_a_holder_with_a_delay(patches: Patches) -> None:
    """A waiter lists again when a contender leaves that may have written a delay marker."""
    patches.put(recipe_layout, "leaves_no_marker", lambda place: not place.delay_ms)


@GROUP.mutant(_LOCKS)
def trusts_the_watches_of_a_lost_connection(patches: Patches) -> None:
    """A participant reads and watches again on a new connection."""
    patches.put(Alarms, "reconnected", lambda _self: None)


@GROUP.mutant("ZooKeeper §2.4")
def writes_beside_readers(patches: Patches) -> None:
    """An exclusive contender waits for shared ones too."""

    def ahead(self: ContenderCore, names: list[str]) -> list[Place]:
        return [place for place in original(self, names) if place.label != SHARED]

    original = patches.put(ContenderCore, "_ahead", ahead)


@GROUP.mutant("ZooKeeper §2.4")
def reads_beside_a_writer(patches: Patches) -> None:
    """A shared contender waits for the exclusive ones ahead, whether they hold or wait."""
    original: Any = patches.put(
        ContenderCore, "_ahead", lambda self, names: [] if self.shared else original(self, names)
    )


@GROUP.mutant(_LOCKS)
def grants_a_permit_too_many(patches: Patches) -> None:
    """A contender gets a permit only if fewer contenders than permits are ahead."""

    def ahead(self: ContenderCore, names: list[str]) -> list[Place]:
        return list(original(self, names)[self.permits > 1 :])

    original = patches.put(ContenderCore, "_ahead", ahead)


@GROUP.mutant(_LOCKS)
def watches_one_holder_of_a_semaphore(patches: Patches) -> None:
    """A waiter for a permit watches as many contenders as there are permits."""
    original: Any = patches.put(
        ContenderCore, "_wait_for_one_of", lambda self, places: original(self, places[-1:])
    )


@GROUP.mutant(_LOCKS)
def waits_for_foreign_znodes(patches: Patches) -> None:
    """A persistent znode is no contender, whatever its name."""

    def wait(self: ContenderCore, places: list[Place]) -> Steps[None]:
        yield from original(self, places)
        if self._foreign:
            self._foreign.clear()
            yield None

    original = patches.put(ContenderCore, "_wait_for_one_of", wait)


@GROUP.mutant(_LOCKS)
def waits_without_watching_itself(patches: Patches) -> None:
    """A waiter watches its own znode, and queues again if that is deleted."""

    def on_event(self: Participant, kind: EventKind, name: str) -> None:
        if name != self._name or self.stage is not Stage.WAITING:
            original(self, kind, name)

    original = patches.put(Participant, "on_event", on_event)


@GROUP.mutant(_LOCKS)
def sleeps_through_missed_events(patches: Patches) -> None:
    """A waiter lists again after a reconnection that may have lost events."""

    def on_event(self: Participant, kind: EventKind, name: str) -> None:
        if kind is not EventKind.MISSED:
            original(self, kind, name)

    original = patches.put(Participant, "on_event", on_event)


@GROUP.mutant(_LOCKS)
def holds_without_a_znode(patches: Patches) -> None:
    """A hold ends when its znode is deleted."""

    def on_event(self: Participant, kind: EventKind, name: str) -> None:
        if self.stage is not Stage.HOLDING:
            original(self, kind, name)

    original = patches.put(Participant, "on_event", on_event)
    patches.put(ContenderCore, "is_refuted_by", lambda _self, _error: False)


@GROUP.mutant(_LOCKS)
def gives_up_with_its_session(patches: Patches) -> None:
    """A waiter whose session expires queues again in the next session."""
    others = tuple(each for each in participant.TRANSIENT if each is not SessionExpired)
    patches.put(participant, "TRANSIENT", others)


@GROUP.mutant(_LOCKS)
def forgets_an_unanswered_create(patches: Patches) -> None:
    """A znode whose create has an unknown outcome is searched for and deleted."""
    patches.put(Participant, "_search", _no_steps)


@GROUP.mutant(_LOCKS)
def forgets_a_cancelled_wait(patches: Patches) -> None:
    """A waiter that gives up deletes its znode."""

    def delete_own(self: Participant) -> Steps[None]:
        if self.was_granted or not self.wants_out:
            yield from original(self)

    original = patches.put(Participant, "_delete_own", delete_own)


@GROUP.mutant(_LOCKS)
def forgets_a_lost_hold(patches: Patches) -> None:
    """A holder that is no longer sure deletes its znode, because its session may live on."""
    original: Any = patches.put(
        ContenderCore, "_delete_own", lambda self: _no_steps() if self.lost else original(self)
    )


@GROUP.mutant(_LOCKS)
def holds_after_closing(patches: Patches) -> None:
    """A client ends its holds before it asks the service to close its session."""

    def close(self: SessionCore, now_ms: int) -> None:
        with Patches() as meanwhile:
            meanwhile.put(Participants, "end", lambda *_: None)
            original(self, now_ms)

    original = patches.put(SessionCore, "close", close)


@SCRIPTED.mutant(_LOCKS)
def trusts_the_refusal_of_a_resent_create(patches: Patches) -> None:
    """A full disk's refusal of a resent create says nothing about the first sending."""

    def finish_with(self: Traffic, request: requests.Request[Any], *rest: Any) -> None:
        request.sendings = 1
        original(self, request, *rest)

    original = patches.put(Traffic, "_finish_with", finish_with)


@GROUP.mutant(_LOCKS, faults=("disk",), clients=8)
def releases_only_once(patches: Patches) -> None:
    """A release is retried until the znode is gone."""

    def delete(self: Participant, name: str) -> Steps[None]:
        with suppress(QuorateError):
            yield from original(self, name)

    original = patches.put(Participant, "_delete", delete)


# ---- work that takes time to stop ----------------------------------------------------------------


@GROUP.mutant(_LOCKS)
def closes_while_its_work_runs(patches: Patches) -> None:
    """A closing client keeps its session until the work under its holds has ended."""
    parties_only = property(
        lambda self: any(isinstance(each, PartyCore) and each.is_at_work for each in self)
    )
    patches.put(Participants, "are_at_work", parties_only)


@GROUP.mutant(_LOCKS)
def hands_over_while_its_work_runs(patches: Patches) -> None:
    """A hold that is cancelled keeps its znode until its work has ended."""

    def delete_own(self: ContenderCore) -> Steps[None]:
        is_cancelled = self.is_at_work and not self.lost
        yield from Participant._delete_own(self) if is_cancelled else original(self)

    original = patches.put(ContenderCore, "_delete_own", delete_own)


@GROUP.mutant(_LOCKS)
def waits_for_its_work_for_ever(patches: Patches) -> None:
    """A hold that has ended keeps its znode for at most one lease."""

    def retire(self: ContenderCore) -> None:
        original(self)
        self.work_due_ms += _FOR_EVER_MS

    original = patches.put(ContenderCore, "retire", retire)


@GROUP.mutant(_LOCKS)
def overlooks_the_end_of_its_work(patches: Patches) -> None:
    """A hold that has ended deletes its znode as soon as its work ends."""
    patches.put(ContenderCore, "leave", Participant.leave)


@GROUP.mutant(_LOCKS)
def closes_only_after_a_whole_lease(patches: Patches) -> None:
    """A closing client ends its session as soon as no work is left."""
    original = patches.put(
        Participants,
        "are_at_work",
        property(lambda self: self._core.is_closing or original.fget(self)),
    )


@SCRIPTED.mutant(_LOCKS)
def closes_only_when_it_is_connected(patches: Patches) -> None:
    """A client closes after a lease, even if it cannot reach a node to delete its znodes."""

    def close(self: SessionCore, now_ms: int) -> None:
        original(self, now_ms)
        if self._work_due_ms is not None:
            self._work_due_ms += _FOR_EVER_MS

    original = patches.put(SessionCore, "close", close)


@SCRIPTED.mutant(_LOCKS)
def takes_an_expiry_during_its_work_for_a_release(patches: Patches) -> None:
    """A cancelled hold whose znode goes before its work has ended leaves its delay marker."""

    def delete_own(self: ContenderCore) -> Steps[None]:
        yield from original(self)
        if self.delay_ms and self._name and self._owner != self.core.session.id:
            yield from self._delete(marker_of(self._name, self.delay_ms))

    original = patches.put(ContenderCore, "_delete_own", delete_own)


# ---- late writes ---------------------------------------------------------------------------------


@GROUP.mutant("Chubby §2.4")
def fences_with_sequence_numbers(patches: Patches) -> None:
    """The fence is a zxid: sequence numbers start over when an unused lock's path is deleted."""

    def create(self: Participant) -> Steps[None]:
        yield from original(self)
        self.fence = int(self.path[-10:] or 0)

    original = patches.put(Participant, "_create", create)


@GROUP.mutant("Chubby §2.4")
def guards_with_the_parent(patches: Patches) -> None:
    """A transaction under a hold checks the holder's own znode."""
    patches.put(ContenderCore, "guard", lambda self: requests.check(self._at()[0], "", None))


@GROUP.mutant("Chubby §2.4")
def skips_the_lock_delay(patches: Patches) -> None:
    """The successor of a dead holder waits for that holder's delay."""

    def end_of_delay(self: ContenderCore, marker: Place, *rest: Any) -> Any:
        return original(self, marker._replace(delay_ms=0), *rest)

    original = patches.put(ContenderCore, "_end_of_delay", end_of_delay)


@GROUP.mutant("Chubby §2.4")
def holds_without_a_delay_marker(patches: Patches) -> None:
    """A contender with a delay writes its marker before it holds."""

    def confirm(self: ContenderCore) -> Steps[bool]:
        delay_ms, self.delay_ms = self.delay_ms, 0
        try:
            return bool((yield from original(self)))
        finally:
            self.delay_ms = delay_ms

    original = patches.put(ContenderCore, "_confirm", confirm)


@GROUP.mutant("Chubby §2.4")
def takes_a_loss_for_a_release(patches: Patches) -> None:
    """A holder that has lost its lock leaves its delay marker in place."""

    def delete_own(self: ContenderCore) -> Steps[None]:
        if self.lost and self.delay_ms:
            yield from self._delete(marker_of(self._name, self.delay_ms))
        yield from original(self)

    original = patches.put(ContenderCore, "_delete_own", delete_own)


@GROUP.mutant("Chubby §2.4")
def times_the_delay_of_a_living_holder(patches: Patches) -> None:
    """A delay begins only when the holder's znode is gone."""

    def ahead(self: ContenderCore, names: list[str]) -> list[Place]:
        places: list[Place] = original(self, names)
        blocking = {place.name for place in places}
        markers = [
            place
            for place in queue(names, EXCLUSIVE, SHARED)
            if place.delay_ms and place.name.rpartition(".")[0] in blocking
        ]
        return sorted(places + markers)

    original = patches.put(ContenderCore, "_ahead", ahead)


@SCRIPTED.mutant(_LOCKS)
def shortens_the_delay_of_a_waiter(patches: Patches) -> None:
    """A latecomer does not rely on the service's date while an earlier waiter times the delay."""

    def end_of_delay(self: ContenderCore, marker: Place, *rest: Any) -> Any:
        self._adjacent.add(marker.name)
        return original(self, marker, *rest)

    original = patches.put(ContenderCore, "_end_of_delay", end_of_delay)


@GROUP.mutant("Chubby §2.4")
def delays_after_a_release(patches: Patches) -> None:
    """A lock that is released is free at once, whatever its delay."""
    patches.put(ContenderCore, "_delete_own", Participant._delete_own)


# ---- the lease -----------------------------------------------------------------------------------


@GROUP.mutant("Chubby §2.8")
def holds_beyond_its_lease(patches: Patches) -> None:
    """A holder checks the clock whenever it acts, because its timers may be overdue."""
    patches.put(ContenderCore, "is_sure", lambda self, _now_ms: self.stage is Stage.HOLDING)


@GROUP.mutant("Chubby §2.8")
def never_renews_its_lease(patches: Patches) -> None:
    """A holder that writes nothing renews its lease with probes."""
    patches.put(LeaseKeeper, "_renewal_due_ms", property(lambda self: self._core.lease.until_ms))


@SCRIPTED.mutant("Chubby §2.8")
def counts_its_lease_from_the_reply(patches: Patches) -> None:
    """The lease counts from when a request was sent."""
    original: Any = patches.put(
        Lease, "prove", lambda self, _sent_ms, now_ms: original(self, now_ms, now_ms)
    )


@GROUP.mutant(_SESSIONS, faults=("one-way",), clients=20)
def renews_its_lease_with_pings(patches: Patches) -> None:
    """Only writes and handshakes renew the lease: a node that is cut off still answers pings."""

    def take_frame(self: SessionCore, frame: bytes) -> None:
        # Only a prompt reply, so that this differs from counting from the reply.
        if REPLY_HEADER.unpack_from(frame)[1] == Xid.PING and self.now_ms - self._sent_ms <= 1:
            self.lease.prove(self._sent_ms, self.now_ms)
        original(self, frame)

    original = patches.put(SessionCore, "_take_frame", take_frame)


@GROUP.mutant("Chubby §2.8", faults=("ambush:clocks-apart",))
def leaves_no_margin_for_drift(patches: Patches) -> None:
    """The lease is shorter than the timeout, because a node's clock may run fast."""
    patches.put(lease, "_without_margin", lambda timeout_ms: timeout_ms)


@SCRIPTED.mutant(_SESSIONS)
def expires_without_checking_again(patches: Patches) -> None:
    """The leader cancels an expiry if a write of that session was still on its way."""

    def confirm(self: SessionTracker, first: Expire, log_time_ms: int) -> Expire | None:
        return Expire(log_time_ms, first.sessions, first.epoch) if self.is_leading else None

    patches.put(SessionTracker, "confirm", confirm)


# ---- hang-up timeouts ----------------------------------------------------------------------------


@GROUP.mutant(_SESSIONS)
def keeps_its_lease_after_a_reset(patches: Patches) -> None:
    """After a reset, the lease lasts no longer than the hang-up timeout."""
    patches.put(Lease, "hung_up", lambda _self, _now_ms: None)


@GROUP.mutant(_SESSIONS)
def hangs_up_before_it_reconnects(patches: Patches) -> None:
    """A client keeps an abandoned connection open until another one owns the session."""
    original: Any = patches.put(
        SessionCore, "take", lambda self: original(self)._replace(linger=False)
    )


@GROUP.mutant(_SESSIONS)
def ignores_hang_ups(patches: Patches) -> None:
    """A node ends the session of a client that hung up and did not return."""
    patches.put(HangupTimers, "start", lambda *_: None)


@GROUP.mutant(_SESSIONS)
def shortens_the_hang_up_timeout(patches: Patches) -> None:
    """A node waits for the whole hang-up timeout."""

    def start(self: HangupTimers, session_id: int, connection: int, timeout_ms: int) -> None:
        original(self, session_id, connection, timeout_ms // 2)

    original = patches.put(HangupTimers, "start", start)


@SCRIPTED.mutant(_SESSIONS)
def counts_hang_up_time_without_a_leader(patches: Patches) -> None:
    """Hang-up timers stand still while there is no leader, because no client can resume then."""

    def tick(self: ClientService, now_ms: int) -> None:
        if self.availability.unserved_since_ms is not None:
            self.expiry._close_abandoned_sessions(now_ms - self.now_ms)
        original(self, now_ms)

    original = patches.put(ClientService, "tick", tick)


@GROUP.mutant(_SESSIONS)
def trusts_hang_ups_of_proxies(patches: Patches) -> None:
    """A node grants a hang-up timeout only if both ends see the same addresses."""
    patches.put(rare_requests, "grant_hangup_ms", lambda _client, asked: asked.hangup_timeout_ms)


@SCRIPTED.mutant(_SESSIONS)
def counts_its_own_close_as_a_hang_up(patches: Patches) -> None:
    """The hang-up timer starts only if the client ended the connection."""

    def end(self: Any, client: Client, *reasons: str) -> None:
        if client.hangup_timeout_ms and client.session is not None:
            hangups = self._handler.expiry.hangups
            hangups.start(client.session.session_id, client.number, client.hangup_timeout_ms)
        original(self, client, *reasons)

    original = patches.put(Connections, "end", end)


@GROUP.mutant(_SESSIONS)
def closes_a_session_that_came_back(patches: Patches) -> None:
    """A hang-up ends the session only if no other connection has resumed it."""

    def close_abandoned(self: SessionExpiry, passed_ms: int) -> None:
        for session_id, connection in self.hangups.advance(passed_ms):
            self._submissions.add_frames(session_id, connection, CLOSE_FRAME)

    def apply(self: Tree, session_id: int, owner: Any, frames: bytes, *rest: Any) -> Any:
        if frames == CLOSE_FRAME and session_id in self.sessions:
            owner = self.sessions[session_id].owner
        return original(self, session_id, owner, frames, *rest)

    patches.put(SessionExpiry, "_close_abandoned_sessions", close_abandoned)
    original = patches.put(Tree, "apply_frames", apply)


# ---- barriers ------------------------------------------------------------------------------------


@GROUP.mutant(_LOCKS)
def counts_a_party_twice(patches: Patches) -> None:
    """The transaction that opens a barrier fails if one of its parties was counted meanwhile."""

    def set_data(wire_path: bytes, path: str, data: bytes, version: int | None) -> Any:
        return original(wire_path, path, data, None if PARTY in path else version)

    original = patches.put(requests, "set_data", set_data)


@GROUP.mutant(_LOCKS)
def opens_for_one_group_only(patches: Patches) -> None:
    """A party that completes a group opens the barrier, even if it has been used before."""

    def open_if_complete(self: PartyCore) -> Steps[bool]:
        is_first = int(self.path[-10:]) < self._parties
        return is_first and bool((yield from original(self)))

    original = patches.put(PartyCore, "_open_if_complete", open_if_complete)


@GROUP.mutant(_LOCKS)
def withdraws_after_it_was_counted(patches: Patches) -> None:
    """A party withdraws with a delete that fails if it was counted."""
    original: Any = patches.put(
        requests, "delete", lambda wire_path, path, _version: original(wire_path, path, None)
    )


@GROUP.mutant(_LOCKS)
def trusts_an_unconfirmed_withdrawal(patches: Patches) -> None:
    """A party whose withdrawal no node has confirmed is told that the outcome is unknown."""
    patches.put(parties, "as_unknown", lambda error, _reason: error)


@GROUP.mutant(_LOCKS)
def takes_an_expiry_for_a_withdrawal(patches: Patches) -> None:
    """A party whose session has expired may have been counted, and does not start over."""

    def delete_uncounted(self: PartyCore) -> Steps[bool]:
        yield from original(self)
        return True

    original = patches.put(PartyCore, "_delete_uncounted", delete_uncounted)


@GROUP.mutant(_LOCKS)
def closes_without_withdrawing(patches: Patches) -> None:
    """A closing client withdraws its parties before it ends its session."""
    patches.put(PartyCore, "is_at_work", False)


@SCRIPTED.mutant(_LOCKS)
def arrives_again_after_an_unanswered_create(patches: Patches) -> None:
    """A znode whose create has an unknown outcome may have been counted, too."""

    def delete_own(self: PartyCore) -> Steps[None]:
        yield from original(self) if self._name else self._search()

    original = patches.put(PartyCore, "_delete_own", delete_own)


@SCRIPTED.mutant(_LOCKS)
def arrives_after_giving_up(patches: Patches) -> None:
    """A party that gives up before its create was sent never sends it."""

    def recall(self: Participant) -> None:
        with Patches() as meanwhile:
            meanwhile.put(Traffic, "time_out", lambda *_: None)
            original(self)

    original = patches.put(Participant, "_recall", recall)
