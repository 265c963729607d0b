"""Mutants of the recipes that need a rare coincidence: scripts catch them, seeds do not."""

from typing import Any

from quorate.client.core import requests
from quorate.client.core.lease import Lease
from quorate.client.core.recipes.contender import ContenderCore
from quorate.client.core.recipes.participant import Participant, Steps
from quorate.client.core.recipes.parties import PartyCore
from quorate.client.core.session import SessionCore
from quorate.client.core.traffic import Traffic
from quorate.lab.mutants.mutant import Group, Patches
from quorate.protocol.recipe_layout import Place, marker_of
from quorate.service.batch import Expire
from quorate.service.client import Client
from quorate.service.connections import Connections
from quorate.service.sessions.tracker import SessionTracker

SCRIPTED = Group("locks, by script", workload="locks")
_LOCKS = "documentation: locks"
_SESSIONS = "documentation: sessions"
_FOR_EVER_MS = 3_600_000


@SCRIPTED.mutant(Traffic, "_finish_with", _LOCKS)
def trusts_the_refusal_of_a_resent_create(
    original: Any, self: Traffic, request: requests.Request[Any], *rest: Any
) -> None:
    """A full disk's refusal of a resent create says nothing about the first sending."""
    request.sendings = 1
    original(self, request, *rest)


@SCRIPTED.mutant(SessionCore, "close", _LOCKS)
def closes_only_when_it_is_connected(original: Any, self: SessionCore, now_ms: int) -> None:
    """A client closes after a lease, even if it cannot reach a node to delete its znodes."""
    original(self, now_ms)
    if self._work_due_ms is not None:
        self._work_due_ms += _FOR_EVER_MS


@SCRIPTED.mutant(ContenderCore, "_delete_own", _LOCKS)
def takes_an_expiry_during_its_work_for_a_release(
    original: Any, self: ContenderCore
) -> Steps[None]:
    """A cancelled hold whose znode goes before its work has ended leaves its delay marker."""
    yield from original(self)
    if self.delay_ms and self._name and self._owner != self.core.session.id:
        yield from self._delete(marker_of(self._name, self.delay_ms))


@SCRIPTED.mutant(ContenderCore, "_end_of_delay", _LOCKS)
def shortens_the_delay_of_a_waiter(
    original: Any, self: ContenderCore, marker: Place, stat: Any
) -> Any:
    """A latecomer does not rely on the service's date while an earlier waiter times the delay."""
    self._adjacent_markers.add(marker.name)
    return original(self, marker, stat._replace(data_length=0))


@SCRIPTED.mutant(Lease, "prove", "Chubby §2.8")
def counts_its_lease_from_the_reply(original: Any, self: Lease, _sent_ms: int, now_ms: int) -> None:
    """The lease counts from when a request was sent."""
    original(self, now_ms, now_ms)


@SCRIPTED.mutant(SessionTracker, "confirm", _SESSIONS)
def expires_without_checking_again(
    self: SessionTracker, first: Expire, log_time_ms: int
) -> Expire | None:
    """The leader cancels an expiry if a write of that session was still on its way."""
    return Expire(log_time_ms, first.sessions, first.epoch) if self.is_leading else None


@SCRIPTED.mutant(Connections, "end", _SESSIONS)
def counts_its_own_close_as_a_hang_up(
    original: Any, self: Any, client: Client, *reasons: str
) -> None:
    """The hang-up timer starts only if the client ended the connection."""
    if client.hangup_timeout_ms and client.session is not None:
        hangups = self._handler.expiry.hangups
        hangups.start(client.session.session_id, client.number, client.hangup_timeout_ms)
    original(self, client, *reasons)


@SCRIPTED.mutant(PartyCore, "_delete_own", _LOCKS)
def arrives_again_after_an_unanswered_create(original: Any, self: PartyCore) -> Steps[None]:
    """A znode whose create has an unknown outcome may have been counted, too."""
    yield from original(self) if self._name else self._search()


@SCRIPTED.mutant(Participant, "_cancel_unsent_create", _LOCKS)
def arrives_after_giving_up(original: Any, self: Participant) -> None:
    """A party that gives up before its create was sent never sends it."""
    with Patches() as meanwhile:
        meanwhile.put(Traffic, "time_out", lambda *_: None)
        original(self)
