"""Mutants of what follows a shard that moves (docs/groups-protocol.md)."""

from __future__ import annotations

from typing import Any, Final

from quorate.client.core.contender import ContenderCore
from quorate.client.core.routing.claims import Claims
from quorate.lab.mutants.mutant import Group, Patches
from quorate.protocol.groups import Presence
from quorate.tree.group import adoption

GROUP = Group("moving locks", workload="moving-locks")
_SOURCE: Final = "documentation: groups"


@GROUP.mutant(_SOURCE)
def ephemerals_dropped(patches: Patches) -> None:
    """An ephemeral znode that moves gets a session with its owner's full timeout."""

    def read_owner(owner: bytes) -> Any:
        session = original(owner)
        session.timeout_ms = 1
        return session

    original = patches.put(adoption, "read_owner", read_owner)


@GROUP.mutant(_SOURCE)
def any_write_renews_lease(patches: Patches) -> None:
    """In groups, only a write that finds a hold's znode in its session renews the hold's lease."""

    def until_ms(self: ContenderCore) -> int:
        return self.own_until_ms if self.is_unclaimed else self.core.lease.until_ms

    patches.put(ContenderCore, "until_ms", property(until_ms))


@GROUP.mutant(_SOURCE)
def probe_ignores_seal(patches: Patches) -> None:
    """A sealed znode renews no lease: it may be in another group already."""

    def presence(state: Any, group: Any, session: Any, path: bytes) -> int:
        is_own = path in session.ephemerals and group.owns(path)
        return Presence.OWN if is_own else int(original(state, group, session, path))

    original = patches.put(adoption, "_presence", presence)


@GROUP.mutant(_SOURCE)
def ephemerals_not_claimed(patches: Patches) -> None:
    """A client claims its znodes in the group that they have moved to."""
    patches.put(Claims, "_want", lambda _self, _group: None)
