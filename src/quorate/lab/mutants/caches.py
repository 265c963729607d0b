"""Mutants of caches: when a copy is kept and served, and what a write waits for."""

from __future__ import annotations

from quorate.client.core import requests
from quorate.client.core.cache import CacheCore, Copy, Writer
from quorate.client.core.participant import Stage
from quorate.lab.mutants.mutant import Group, Patches

GROUP = Group("caches", workload="caches", faults=("none",))

_CHUBBY = "Chubby §2.7"


@GROUP.mutant(_CHUBBY)
def serves_a_copy_without_a_clock(patches: Patches) -> None:
    """A cache reads the clock before it serves a copy, since its process may have been paused."""
    patches.put(Copy, "is_valid", lambda self, _now_ms: self.reader.stage is Stage.HOLDING)


@GROUP.mutant(_CHUBBY)
def serves_a_recalled_copy(patches: Patches) -> None:
    """A copy ends with the hold under which it was read."""
    patches.put(Copy, "is_valid", lambda self, now_ms: now_ms < self.until_ms)


@GROUP.mutant(_CHUBBY)
def fills_the_cache_without_a_sync(patches: Patches) -> None:
    """A sync precedes each read of a cache, since its node may lag."""
    patches.put(CacheCore, "_sync", lambda _self: ())


@GROUP.mutant(_CHUBBY)
def shares_a_read_that_has_begun(patches: Patches) -> None:
    """A read answers only the callers that came before it began."""
    reply = CacheCore._reply
    patches.put(CacheCore, "_reply", lambda self, _, it: reply(self, self._asked, it))


@GROUP.mutant(_CHUBBY)
def writes_without_waiting_for_caches(patches: Patches) -> None:
    """A write waits until every cache has let go or lost its lease."""
    patches.put(Writer, "_is_blocked_by", lambda _self, _ahead: False)


@GROUP.mutant(_CHUBBY)
def writes_past_caches_without_the_guard(patches: Patches) -> None:
    """A write through a cache is refused once its hold is over."""
    patches.put(Writer, "guard", lambda _self: requests.check(b"/", "/", None))


@GROUP.mutant(_CHUBBY)
def recalls_no_copy(patches: Patches) -> None:
    """A writer tells the caches ahead of it to let go."""
    patches.put(Writer, "_invalidate", lambda _self, _names: ())
