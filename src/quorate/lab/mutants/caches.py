"""Mutants of caches: when a copy is kept and served, and what a write waits for."""

from typing import Any

from quorate.client.core import requests
from quorate.client.core.recipes.cache import CacheCore, Copy, Writer
from quorate.client.core.recipes.participant import Stage
from quorate.lab.mutants.mutant import Group

GROUP = Group("caches", workload="caches", faults=("none",))

_CHUBBY = "Chubby §2.7"


@GROUP.mutant(Copy, "is_valid", _CHUBBY)
def serves_a_copy_without_a_clock(self: Copy, _now_ms: int) -> bool:
    """A cache reads the clock before it serves a copy, since its process may have been paused."""
    return self.reader.stage is Stage.HOLDING


@GROUP.mutant(Copy, "is_valid", _CHUBBY)
def serves_a_recalled_copy(self: Copy, now_ms: int) -> bool:
    """A copy ends with the hold under which it was read."""
    return now_ms < self.until_ms


@GROUP.mutant(CacheCore, "_sync", _CHUBBY)
def fills_the_cache_without_a_sync(_self: CacheCore) -> Any:
    """A sync precedes each read of a cache, since its node may lag."""
    return ()


@GROUP.mutant(CacheCore, "_reply", _CHUBBY)
def shares_a_read_that_has_begun(original: Any, self: CacheCore, _: int, it: Any) -> None:
    """A read answers only the callers that came before it began."""
    original(self, self._asked, it)


@GROUP.mutant(Writer, "_is_blocked_by", _CHUBBY)
def writes_without_waiting_for_caches(_self: Writer, _ahead: Any) -> bool:
    """A write waits until every cache has let go or lost its lease."""
    return False


@GROUP.mutant(Writer, "guard", _CHUBBY)
def writes_past_caches_without_the_guard(_self: Writer) -> Any:
    """A write through a cache is refused once its hold is over."""
    return requests.check(b"/", "/", None)


@GROUP.mutant(Writer, "_invalidate", _CHUBBY)
def recalls_no_copy(_self: Writer, _names: list[str]) -> Any:
    """A writer tells the caches ahead of it to let go."""
    return ()
