"""Cycles that users' code makes are freed, and a growing tree is still never walked."""

import asyncio
import gc
import weakref
from collections.abc import Iterator

import pytest

from quorate.node import memory
from quorate.node.objects import cycles
from quorate.node.objects.cycles import Cycles, Size, with_new_znodes


class Ring:
    def __init__(self) -> None:
        self.next = self


@pytest.fixture(autouse=True)
def _serving() -> Iterator[None]:
    thresholds = gc.get_threshold()
    memory.begin_serving()
    yield
    gc.set_threshold(*thresholds)
    gc.callbacks.remove(memory._freeze_survivors)
    gc.unfreeze()


def test_a_cycle_that_lives_through_a_long_call_is_freed_after_it() -> None:
    """Also if more collections follow before the loop runs; then freezing goes on."""
    calls = []

    async def main() -> None:
        with Cycles(lambda: bool(calls), lambda: 0).installed():
            calls.append(Ring())
            seen = weakref.ref(calls[0])
            kept = [[] for _ in range(5 * memory.LOT)]
            calls.clear()
            kept += [[] for _ in range(5 * memory.LOT)]
            await asyncio.sleep(0)
            assert seen() is None
            assert len(gc.get_objects()) < memory.LOT

    asyncio.run(main())


@pytest.mark.long
def test_a_frozen_cycle_is_freed_when_the_process_has_grown(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """And not before."""
    size_bytes = 100
    monkeypatch.setattr(cycles, "resident_bytes", lambda: size_bytes)

    async def main() -> None:
        nonlocal size_bytes
        watch, state = Cycles(lambda: False, lambda: 0), Ring()
        seen = weakref.ref(state)
        gc.collect()
        del state
        with watch.installed():
            assert seen() is not None
        size_bytes = 151
        with watch.installed():
            assert seen() is None

    asyncio.run(main())


def test_growth_of_the_tree_is_no_reason_to_walk_it() -> None:
    """The same growth is one if znodes only replace others."""
    small, large = Size(200_000, 40 << 20, 10), Size(6_000_000, 600 << 20, 1_000_000)
    assert with_new_znodes(small, small, large) == large
    once_large = small._replace(znodes=large.znodes)
    assert with_new_znodes(once_large, small, large) == once_large


def test_growth_causes_no_full_collection_while_no_state_is_cyclic(monkeypatch) -> None:
    """Its pause would be as long as the tree is large."""
    sizes, unfrozen = iter([1, 100, 100]), []
    monkeypatch.setattr(cycles, "resident_bytes", lambda: next(sizes))
    monkeypatch.setattr(gc, "unfreeze", lambda: unfrozen.append(True))

    async def main() -> None:
        with Cycles(lambda: False, lambda: 0, lambda: False).installed():
            assert not unfrozen

    asyncio.run(main())
