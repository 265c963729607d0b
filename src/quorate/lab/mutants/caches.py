"""Mutants of caches: when a copy is kept and served, and what a write waits for."""

from typing import Any

from quorate.client.core import requests
from quorate.client.core.recipes.cache import CacheCore, Copy
from quorate.lab.mutants.mutant import Group
from quorate.tree.caches import marks
from quorate.tree.state import State

GROUP = Group("caches", workload="caches", faults=("none",))

_CHUBBY = "Chubby §2.7"


@GROUP.mutant(Copy, "is_valid", _CHUBBY)
def serves_a_copy_without_a_clock(_self: Copy, _now_ms: int) -> bool:
    """A cache reads the clock before it serves a copy, since its process may have been paused."""
    return True


@GROUP.mutant(CacheCore, "_on_recall", _CHUBBY)
def serves_a_recalled_copy(self: CacheCore) -> None:
    """A cache drops its copy before its mark."""
    self.is_marked = False


@GROUP.mutant(CacheCore, "_keep", _CHUBBY)
def keeps_a_copy_without_a_mark(
    original: Any, self: CacheCore, znode: Any, taken: Any, asked_ms: int
) -> None:
    """A cache keeps no copy if it is refused a mark."""
    original(self, znode, taken._replace(lease_ms=self.core.session.timeout_ms), asked_ms)


@GROUP.mutant(CacheCore, "_sync", _CHUBBY)
def fills_the_cache_without_a_sync(self: CacheCore) -> Any:
    """A sync precedes a cache's read without a mark, since its node may lag."""
    return requests.exists(b"/", self.parent)


@GROUP.mutant(CacheCore, "_reply", _CHUBBY)
def shares_a_read_that_has_begun(original: Any, self: CacheCore, _: int, it: Any) -> None:
    """A read answers only the callers that came before it began."""
    original(self, self._asked, it)


@GROUP.mutant(State, "await_caches", _CHUBBY)
def writes_without_waiting_for_caches(_self: State, _session: Any, _path: bytes) -> None:
    """Any write waits until every cache has dropped its copy or lost its lease."""


@GROUP.mutant(marks.Leases, "ended", _CHUBBY)
def ends_a_mark_early(original: Any, self: marks.Leases, path: bytes, time_ms: int) -> Any:
    """A mark lasts as long as the lease that its cache was told."""
    return original(self, path, time_ms + 1_000)


@GROUP.mutant(marks.Leases, "ended", _CHUBBY)
def ends_no_mark(_self: marks.Leases, _path: bytes, _time_ms: int) -> Any:
    """The mark of a cache that is gone ends with its lease."""
    return []
