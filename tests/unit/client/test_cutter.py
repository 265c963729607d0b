"""The procedure that cuts all groups, step by step."""

import random
from types import SimpleNamespace

import pytest

from quorate.client.core import cuts
from quorate.client.core.groups.cutter import Cutter, is_in_window
from quorate.client.core.groups.procedure import SessionIn
from quorate.protocol.cut_turns import END, NO_FLOOR, Turn
from quorate.protocol.cuts import CutAnswer, encode_answer
from quorate.protocol.shards import first_map
from quorate.protocol.zookeeper import OpCode
from quorate.tree.groups.cut_turns import TURN_MS, CutTurns


def one_turn(map_at_cut, callers=1):
    """Let two groups accept a cut; return what the root is told, and what the callers get."""
    spawned = []
    context = SimpleNamespace(
        now_ms=0, rng=random.Random(0), shards=first_map(2), is_closing=False, spawn=spawned.append
    )
    cutter = Cutter(context)
    waits = [next(cutter.cut(cuts.of_all_groups(0, None), 0)) for _ in range(callers)]
    (work,), result = spawned, None
    while isinstance(step := work.send(result), SessionIn) or (
        (opcode := step[0].request.opcode) != OpCode.END_TURN
    ):
        if isinstance(step, SessionIn):
            result = 1
        elif opcode == OpCode.CUT:
            accepted = encode_answer(CutAnswer(is_accepted=True, mark=8, retry_ms=0))
            result = [send.request.decode(accepted, 0) for send in step]
        else:
            result = [Turn(7, 0, 0, 0, 0) if opcode == OpCode.TURN else map_at_cut]
    return END.unpack(step[0].request.body)[0], [wait.signal.is_set for wait in waits]


def test_one_cut_serves_all_callers_of_a_client():
    """And the root is told that it has counted."""
    assert one_turn(first_map(2), callers=3) == (8, [True] * 3)


def test_a_cut_does_not_count_if_its_map_has_a_group_that_was_not_cut():
    """That group has joined just before."""
    assert one_turn(first_map(3)) == (0, [False])


@pytest.mark.parametrize(
    ("took_ms", "wait_ms", "counts"), [(89, 100, True), (90, 100, False), (0, 1, False)]
)
def test_the_window_allows_for_a_fast_clock_and_for_rounding(took_ms, wait_ms, counts):
    """A measured millisecond may be almost two."""
    assert is_in_window(took_ms, wait_ms) == counts


def test_a_turn_ends_with_its_report_or_by_time():
    """Until then others are told to ask again."""
    turns = CutTurns()
    assert not turns.ask(0, NO_FLOOR, 0, 1_000).pause_ms
    assert turns.ask(0, NO_FLOOR, 0, 1_001).pause_ms
    assert not turns.ask(0, NO_FLOOR, 0, 1_000 + TURN_MS).pause_ms
    turns.end(1, 1, 5, 50, 1_310)
    assert turns.ask(1, 1, 0, 1_320) == Turn(1, 0, 0, 40, 5)


def test_the_turn_of_a_far_client_covers_its_round_trips():
    """Or another client's cut would cross its own, and neither would count."""
    turns = CutTurns()
    turns.ask(0, NO_FLOOR, 0, 0, 400)
    assert [bool(turns.ask(0, NO_FLOOR, 0, ms).pause_ms) for ms in (1_899, 1_900)] == [True, False]


def test_a_cut_is_shared_by_its_number_or_by_its_age_under_one_leader():
    """Log time stands still while a whole group is down."""
    turns = CutTurns()
    turns.ask(4, NO_FLOOR, 0, 1_000)
    turns.end(5, 5, 5, 1_000, 1_010)
    asked = [(4, 0), (5, 0), (NO_FLOOR, 0), (NO_FLOOR, 200), (NO_FLOOR, 100)]
    assert [turns.ask(5, *each, 1_100).shared for each in asked] == [5, 0, 0, 5, 0]
    turns.epoch += 1
    assert [turns.ask(5, *each, 1_100).shared for each in asked] == [5, 0, 0, 0, 0]


def test_a_report_with_absurd_numbers_stops_no_snapshot_for_long():
    """A cut that the root has not seen is not shared."""
    turns = CutTurns()
    turns.end(1, 2**62, 2**31 - 1, 2**31 - 1, 0)
    assert turns.ask(1, 0, 2**31 - 1, 11_000) == Turn(1, 0, 0, 0, 100)
