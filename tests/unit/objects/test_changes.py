"""What a runner sends of a command gives a node the same state, and is small in a large one."""

from random import Random
from typing import Any

import pytest

from quorate.errors import RemoteProtocolError
from quorate.objects.active import load_instance, running
from quorate.objects.classes import register
from quorate.objects.instance import Instance
from quorate.objects.runner.edits import ChangeMeter
from quorate.objects.wire import NO_CALL, RESULT, pack_call
from support.carried_objects import Pair
from support.every_container import EDITS, SIZE, SMALL_EDITS, Everything
from support.mutants import catches


def filled(size: int) -> tuple[Pair, Any]:
    """A pair, and a function that calls it."""
    kind = register(Everything, is_checked=False)
    active = running(kind)
    pair = Pair(active, Instance.new(active, b"/o", NO_CALL).base())

    def call(name: str, *arguments: Any) -> bytes:
        return pair.command(pack_call(kind.interface.methods[name].encode(arguments, {}), 0, 0, 0))

    assert call("fill", size)[:1] == RESULT
    return pair, call


def forgets_removed_keys(patches):
    patches.put(ChangeMeter, "note_removed", lambda *_: None)


def forgets_rewritten_containers(patches):
    patches.put(ChangeMeter, "note_rewritten", lambda *_: None)


def edit_at_random(seed: int, size: int, commands: int) -> Pair:
    rng, (pair, call) = Random(seed), filled(size)
    for _ in range(commands):
        kinds = rng.sample(range(len(EDITS)), 4)
        steps = [(rng.choice(kinds), rng.randrange(size)) for _ in range(rng.choice((1, 3, 9)))]
        call("edit", steps, rng.random() < 0.1)
    return pair


@catches(forgets_removed_keys, forgets_rewritten_containers)
def test_a_node_has_the_state_of_the_runner_after_any_edits() -> None:
    """With containers below and above the size up to which the journal copies them."""
    pairs = [edit_at_random(size, size, 100) for size in (5, 70)]
    assert all(len(pair.changes) > 2 * len(pair.bases) for pair in pairs)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(12))
def test_many_more_edits(seed: int) -> None:
    """The same with other seeds."""
    assert edit_at_random(seed, (3, 20, 66, 150)[seed % 4], 400).changes


def test_a_small_edit_of_a_large_state_is_sent_as_a_small_change() -> None:
    """For each everyday operation on each kind of container."""
    pair, call = filled(SIZE)
    for which in range(len(SMALL_EDITS)):
        assert call("edit", [(which, 100 + which)])[:1] == RESULT
        assert (len(pair.bases), max(pair.changes, default=0) < 200) == (1, True), which
    assert len(pair.changes) > len(SMALL_EDITS) - 5


def test_a_malformed_record_is_refused() -> None:
    """As from a damaged slice of a move."""
    stored = filled(1)[0].stored
    with pytest.raises(RemoteProtocolError):
        load_instance(stored.record()[:-1], b"/o", {stored.name: stored.active})
