"""Mutants of what follows a shard that moves (docs/internals/groups-protocol.md)."""

from typing import Any, Final

from quorate.client.core.groups.claims import Claims
from quorate.client.core.recipes.contender import ContenderCore
from quorate.lab.mutants.mutant import Group
from quorate.protocol.groups import Presence
from quorate.tree.groups import adoption

GROUP = Group("moving locks", workload="moving-locks")
_SOURCE: Final = "documentation: groups"


@GROUP.mutant(adoption, "read_owner", _SOURCE)
def ephemerals_dropped(original: Any, owner: bytes) -> Any:
    """An ephemeral znode that moves gets a session with its owner's full timeout."""
    session = original(owner)
    session.timeout_ms = 1
    return session


@GROUP.mutant(ContenderCore, "until_ms", _SOURCE)
def any_write_renews_lease(self: ContenderCore) -> int:
    """In groups, only a write that finds a hold's znode in its session renews the hold's lease."""
    return self.own_until_ms if self.is_unclaimed else self.core.lease.until_ms


@GROUP.mutant(adoption, "_presence", _SOURCE)
def probe_ignores_seal(original: Any, state: Any, group: Any, session: Any, path: bytes) -> int:
    """A sealed znode renews no lease: it may be in another group already."""
    is_own = path in session.ephemerals and group.owns(path)
    return Presence.OWN if is_own else int(original(state, group, session, path))


@GROUP.mutant(Claims, "_schedule", _SOURCE)
def ephemerals_not_claimed(_self: Claims, _group: int) -> None:
    """A client claims its znodes in the group that they have moved to."""
