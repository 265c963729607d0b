"""Mutants of the recipes: the queue, closing, the client's lease, hang-up timeouts and barriers.

Most need only the faults of clients, which the workload injects by itself.

Some rules need ZooKeeper, a node that lags, or one exact order of replies. Their mutants are in
``tests/simulation/mutants/test_lock_rules.py``, where the test plays the service. Those of the
asyncio client are in ``tests/simulation/client/test_hold_rules.py``, and those that need a rare
coincidence in ``tests/support/lock_mutants.py``.
"""

from contextlib import suppress
from typing import Any

from quorate.client.core import lease, requests
from quorate.client.core.lease_keeper import LeaseKeeper
from quorate.client.core.one_shot_watches import OneShotWatches
from quorate.client.core.participants import Participants
from quorate.client.core.recipes import participant, parties
from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.core.recipes.participant import Participant, Stage, Steps
from quorate.client.core.recipes.parties import PartyCore
from quorate.client.core.session import SessionCore
from quorate.client.driver import Driver, Link
from quorate.client.errors import SessionExpired
from quorate.client.values import EventKind
from quorate.errors import QuorateError
from quorate.lab.mutants.mutant import Group, Patches, overriding, replacing
from quorate.protocol import recipe_layout
from quorate.protocol.recipe_layout import EXCLUSIVE, PARTY, SHARED, Place, marker_of, queue
from quorate.protocol.zookeeper import REPLY_HEADER, Xid
from quorate.service import rare_requests
from quorate.service.client import Client
from quorate.service.service import ClientService
from quorate.service.sessions.hangups import HangupTimers
from quorate.tree import multi, writes

GROUP = Group("locks", workload="locks", faults=("none",))


_LOCKS = "documentation: locks"
_SESSIONS = "documentation: sessions"
_FOR_EVER_MS = 3_600_000


def _never(*_arguments: object) -> bool:
    return False


def _no_steps(*_arguments: object) -> Steps[None]:
    yield from ()


# ---- the queue -----------------------------------------------------------------------------------


@GROUP.mutant(ContenderCore, "_is_blocked_by", "ZooKeeper §2.4")
def takes_over_without_listing(original: Any, self: ContenderCore, ahead: list[Place]) -> Any:
    """A waiter waits for all that it has listed: the one before it may leave without holding."""
    has_left = bool(ahead) and ahead[-1].name in self._gone
    return original(self, ahead[-1:] if has_left else ahead)


@GROUP.mutant(recipe_layout, "leaves_no_marker", _LOCKS)
def takes_over_from_a_holder_with_a_delay(place: Place) -> bool:
    """A waiter lists again when a contender leaves that may have written a delay marker."""
    return not place.delay_ms


@GROUP.mutant(OneShotWatches, "reconnected", _LOCKS)
def trusts_the_watches_of_a_lost_connection(_self: OneShotWatches) -> None:
    """A participant reads and watches again on a new connection."""


@GROUP.mutant(ContenderCore, "_ahead", "ZooKeeper §2.4")
def writes_beside_readers(original: Any, self: ContenderCore, names: list[str]) -> list[Place]:
    """An exclusive contender waits for shared ones too."""
    return [place for place in original(self, names) if place.label != SHARED]


@GROUP.mutant(ContenderCore, "_ahead", "ZooKeeper §2.4")
def reads_beside_a_writer(original: Any, self: ContenderCore, names: list[str]) -> Any:
    """A shared contender waits for the exclusive ones ahead, whether they hold or wait."""
    return [] if self.shared else original(self, names)


@GROUP.mutant(ContenderCore, "_ahead", _LOCKS)
def grants_a_permit_too_many(original: Any, self: ContenderCore, names: list[str]) -> list[Place]:
    """A contender gets a permit only if fewer contenders than permits are ahead."""
    return list(original(self, names)[self.permits > 1 :])


@GROUP.mutant(ContenderCore, "_wait_for_one_of", _LOCKS)
def watches_one_holder_of_a_semaphore(
    original: Any, self: ContenderCore, places: list[Place]
) -> Any:
    """A waiter for a permit watches as many contenders as there are permits."""
    return original(self, places[-1:])


@GROUP.mutant(ContenderCore, "_wait_for_one_of", _LOCKS)
def waits_for_foreign_znodes(
    original: Any, self: ContenderCore, places: list[Place]
) -> Steps[None]:
    """A persistent znode is no contender, whatever its name."""
    yield from original(self, places)
    if self._persistent:
        self._persistent.clear()
        yield None


@GROUP.mutant(ContenderCore, "_on_broken", _LOCKS)
def waits_without_watching_itself(original: Any, self: ContenderCore) -> None:
    """A waiter watches its own znode, and queues again if that is deleted."""
    if self.was_granted:
        original(self)


@GROUP.mutant(Participant, "on_event", _LOCKS)
def sleeps_through_missed_events(
    original: Any, self: Participant, kind: EventKind, name: str
) -> None:
    """A waiter lists again after a reconnection that may have lost events."""
    if kind is not EventKind.MISSED:
        original(self, kind, name)


@GROUP.mutant(
    ContenderCore,
    "_on_broken",
    _LOCKS,
    also=[replacing(ContenderCore, "is_refuted_by", lambda _self, _error: False)],
)
def holds_without_a_znode(original: Any, self: ContenderCore) -> None:
    """A hold ends when its znode is deleted."""
    if not self.was_granted:
        original(self)


@GROUP.mutant(writes, "is_breakable", _LOCKS, also=[replacing(multi, "is_breakable", _never)])
def removes_a_living_holders_znode(*_: object) -> bool:
    """A delete that is not a contender's release leaves its znode in the queue."""
    return False


@GROUP.mutant(ContenderCore, "_delete_own", _LOCKS)
def leaves_a_broken_hold_at_once(original: Any, self: ContenderCore) -> Steps[None]:
    """A holder whose znode was deleted keeps the lock closed until its work has ended."""
    is_deposed = self.lost == "its znode was deleted"
    yield from Participant._delete_own(self) if is_deposed else original(self)


@GROUP.mutant(writes, "BROKEN", _LOCKS)
def passes_the_check_of_a_broken_znode(original: int) -> int:
    """A check of a znode that somebody has deleted fails, although the znode is still there."""
    return original - 1


@GROUP.mutant(participant, "TRANSIENT", _LOCKS)
def gives_up_with_its_session(original: tuple[type, ...]) -> tuple[type, ...]:
    """A waiter whose session expires queues again in the next session."""
    return tuple(each for each in original if each is not SessionExpired)


@GROUP.mutant(Participant, "_search", _LOCKS)
def forgets_an_unanswered_create(self: Participant) -> Any:
    """A znode whose create has an unknown outcome is searched for and deleted."""
    return _no_steps(self)


@GROUP.mutant(Participant, "_delete_own", _LOCKS)
def forgets_a_cancelled_wait(original: Any, self: Participant) -> Steps[None]:
    """A waiter that gives up deletes its znode."""
    if self.was_granted or not self.wants_out:
        yield from original(self)


@GROUP.mutant(ContenderCore, "_delete_own", _LOCKS)
def forgets_a_lost_hold(original: Any, self: ContenderCore) -> Any:
    """A holder that is no longer sure deletes its znode, because its session may live on."""
    return _no_steps() if self.lost else original(self)


@GROUP.mutant(SessionCore, "close", _LOCKS)
def holds_after_closing(original: Any, self: SessionCore, now_ms: int) -> None:
    """A client ends its holds before it asks the service to close its session."""
    with Patches() as meanwhile:
        meanwhile.put(Participants, "end", lambda *_: None)
        original(self, now_ms)


@GROUP.mutant(Participant, "_delete", _LOCKS, faults=("disk",), clients=8)
def releases_only_once(original: Any, self: Participant, name: str) -> Steps[None]:
    """A release is retried until the znode is gone."""
    with suppress(QuorateError):
        yield from original(self, name)


# ---- work that takes time to stop ----------------------------------------------------------------


@GROUP.mutant(Participants, "are_at_work", _LOCKS)
def closes_while_its_work_runs(self: Participants) -> bool:
    """A closing client keeps its session until the work under its holds has ended."""
    return any(isinstance(each, PartyCore) and each.is_at_work for each in self)


@GROUP.mutant(ContenderCore, "_delete_own", _LOCKS)
def hands_over_while_its_work_runs(original: Any, self: ContenderCore) -> Steps[None]:
    """A hold that is cancelled keeps its znode until its work has ended."""
    is_cancelled = self.is_at_work and not self.lost
    yield from Participant._delete_own(self) if is_cancelled else original(self)


@GROUP.mutant(ContenderCore, "retire", _LOCKS)
def waits_for_its_work_for_ever(original: Any, self: ContenderCore) -> None:
    """A hold that has ended keeps its znode for at most one lease."""
    original(self)
    self.work_due_ms += _FOR_EVER_MS


@GROUP.mutant(ContenderCore, "leave", _LOCKS)
def overlooks_the_end_of_its_work(self: ContenderCore) -> Any:
    """A hold that has ended deletes its znode as soon as its work ends."""
    return Participant.leave(self)


@GROUP.mutant(Participants, "are_at_work", _LOCKS)
def closes_only_after_a_whole_lease(original: Any, self: Participants) -> Any:
    """A closing client ends its session as soon as no work is left."""
    return self._core.is_closing or original(self)


# ---- late writes ---------------------------------------------------------------------------------


@GROUP.mutant(Participant, "_create", "Chubby §2.4")
def fences_with_sequence_numbers(original: Any, self: Participant) -> Steps[None]:
    """The fence is a zxid: sequence numbers start over when an unused lock's path is deleted."""
    yield from original(self)
    self.fence = int(self.path[-10:] or 0)


@GROUP.mutant(ContenderCore, "guard", "Chubby §2.4")
def guards_with_the_parent(self: ContenderCore) -> Any:
    """A transaction under a hold checks the holder's own znode."""
    return requests.check(self._at()[0], "", None)


@GROUP.mutant(ContenderCore, "_end_of_delay", "Chubby §2.4")
def skips_the_lock_delay(original: Any, self: ContenderCore, marker: Place, *rest: Any) -> Any:
    """The successor of a dead holder waits for that holder's delay."""
    return original(self, marker._replace(delay_ms=1), *rest)


@GROUP.mutant(ContenderCore, "_confirm", "Chubby §2.4")
def holds_without_a_delay_marker(original: Any, self: ContenderCore) -> Steps[bool]:
    """A contender with a delay writes its marker before it holds."""
    with overriding(self, "delay_ms", 0):
        return bool((yield from original(self)))


@GROUP.mutant(ContenderCore, "_delete_own", "Chubby §2.4")
def takes_a_loss_for_a_release(original: Any, self: ContenderCore) -> Steps[None]:
    """A holder that has lost its lock leaves its delay marker in place."""
    if self.lost and self.delay_ms:
        yield from self._delete(marker_of(self._name, self.delay_ms))
    yield from original(self)


@GROUP.mutant(ContenderCore, "_ahead", "Chubby §2.4")
def times_the_delay_of_a_living_holder(
    original: Any, self: ContenderCore, names: list[str]
) -> list[Place]:
    """A delay begins only when the holder's znode is gone."""
    places: list[Place] = original(self, names)
    blocking = {place.name for place in places}
    markers = [
        place
        for place in queue(names, EXCLUSIVE, SHARED)
        if place.delay_ms and place.name.rpartition(".")[0] in blocking
    ]
    return sorted(places + markers)


@GROUP.mutant(ContenderCore, "_delete_own", "Chubby §2.4")
def delays_after_a_release(self: ContenderCore) -> Any:
    """A lock that is released is free at once, whatever its delay."""
    return Participant._delete_own(self)


# ---- the lease -----------------------------------------------------------------------------------


@GROUP.mutant(ContenderCore, "is_sure", "Chubby §2.8")
def holds_beyond_its_lease(self: ContenderCore, _now_ms: int) -> bool:
    """A holder checks the clock whenever it acts, because its timers may be overdue."""
    return self.stage is Stage.HOLDING


@GROUP.mutant(LeaseKeeper, "_renewal_due_ms", "Chubby §2.8")
def never_renews_its_lease(self: LeaseKeeper) -> int:
    """A holder that writes nothing renews its lease with probes."""
    return self._core.lease.until_ms


@GROUP.mutant(SessionCore, "_take_frame", _SESSIONS, faults=("one-way",), clients=20)
def renews_its_lease_with_pings(original: Any, self: SessionCore, frame: bytes) -> None:
    """Only writes and handshakes renew the lease: a node that is cut off still answers pings."""
    # Only a prompt reply, so that this differs from counting from the reply.
    if REPLY_HEADER.unpack_from(frame)[1] == Xid.PING and self.now_ms - self._sent_ms <= 1:
        self.lease.prove(self._sent_ms, self.now_ms)
    original(self, frame)


@GROUP.mutant(lease, "_without_margin", "Chubby §2.8", faults=("ambush:clocks-apart",))
def leaves_no_margin_for_drift(timeout_ms: int) -> int:
    """The lease is shorter than the timeout, because a node's clock may run fast."""
    return timeout_ms


# ---- hang-up timeouts ----------------------------------------------------------------------------


@GROUP.mutant(ClientService, "client_closed", _SESSIONS)
def takes_a_reset_for_a_hang_up(
    original: Any, self: ClientService, connection: int, *_: bool
) -> None:
    """Only an orderly close starts the hang-up timer: a reset may have reached the node alone."""
    original(self, connection, True)


@GROUP.mutant(Driver, "_leave", _SESSIONS)
def hangs_up_before_it_reconnects(_self: Driver, link: Link, **_: bool) -> None:
    """A client resets a connection that it abandons while its session lives."""
    link.abort()


@GROUP.mutant(HangupTimers, "start", _SESSIONS)
def ignores_hang_ups(*_: Any) -> None:
    """A node ends the session of a client that hung up and did not return."""


@GROUP.mutant(rare_requests, "grant_hangup_ms", _SESSIONS)
def trusts_hang_ups_of_proxies(_client: Client, asked: Any) -> Any:
    """A node grants a hang-up timeout only if both ends see the same addresses."""
    return asked.hangup_timeout_ms


# ---- barriers ------------------------------------------------------------------------------------


@GROUP.mutant(requests, "set_data", _LOCKS)
def counts_a_party_twice(
    original: Any, wire_path: bytes, path: str, data: bytes, version: int | None
) -> Any:
    """The transaction that opens a barrier fails if one of its parties was counted meanwhile."""
    return original(wire_path, path, data, None if PARTY in path else version)


@GROUP.mutant(PartyCore, "_open_if_complete", _LOCKS)
def opens_for_one_group_only(original: Any, self: PartyCore) -> Steps[bool]:
    """A party that completes a group opens the barrier, even if it has been used before."""
    is_first = int(self.path[-10:]) < self._parties
    return is_first and bool((yield from original(self)))


@GROUP.mutant(requests, "delete", _LOCKS)
def withdraws_after_it_was_counted(
    original: Any, wire_path: bytes, path: str, _version: object
) -> Any:
    """A party withdraws with a delete that fails if it was counted."""
    return original(wire_path, path, None)


@GROUP.mutant(parties, "as_unknown", _LOCKS)
def trusts_an_unconfirmed_withdrawal(error: QuorateError, _reason: str) -> Any:
    """A party whose withdrawal no node has confirmed is told that the outcome is unknown."""
    return error


@GROUP.mutant(PartyCore, "_delete_uncounted", _LOCKS)
def takes_an_expiry_for_a_withdrawal(original: Any, self: PartyCore) -> Steps[bool]:
    """A party whose session has expired may have been counted, and does not start over."""
    yield from original(self)
    return True


@GROUP.mutant(PartyCore, "is_at_work", _LOCKS)
def closes_without_withdrawing(_self: PartyCore) -> bool:
    """A closing client withdraws its parties before it ends its session."""
    return False
