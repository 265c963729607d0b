"""Long histories: short explanations, linear work, and limits that hold in every phase."""

from itertools import count
from typing import Any

import pytest

from quorate.checking.explain import explain
from quorate.checking.history import History, Operation
from quorate.checking.linearizability import check
from quorate.checking.models.register import Register
from quorate.checking.pace import STEPS, LimitReached, Pace
from quorate.checking.reading import read_history
from quorate.checking.search import Problem, frontier, just_in_time
from quorate.checking.timeline import render_timeline
from quorate.checking.verdict import Answer, Budget, Verdict
from support.long_histories import events, line


def stale(length: int, values: int = 0) -> History:
    text = "".join(map(line, events(length, values=values, is_stale=True)))
    return read_history(text.encode(), "h")


class Timed(Register):
    """A register with a clock that each of its calls and each poll advances."""

    def __init__(self) -> None:
        super().__init__()
        self.clock = count()

    def step(self, state: Any, operation: Operation) -> Any:
        next(self.clock)
        return super().step(state, operation)

    def only_reads(self, operation: Operation) -> bool:
        next(self.clock)
        return super().only_reads(operation)


def check_until(history: History, deadline: int) -> tuple[Verdict, int]:
    model = Timed()
    verdict = check(history, model, budget=Budget(is_over=lambda: next(model.clock) > deadline))
    return verdict, next(model.clock)


@pytest.mark.long
@pytest.mark.sampled
@pytest.mark.parametrize("is_stale", [False, True], ids=["correct", "stale at the end"])
@pytest.mark.parametrize(("keys", "clients"), [(100, 20), (1, 5)])
def test_th_7_ten_thousand_operations_cost_a_few_steps_each(
    keys: int, clients: int, is_stale: bool
) -> None:
    """Concurrent clients get the right verdict, with work in proportion to the history."""
    text = "".join(map(line, events(10_000, keys=keys, clients=clients, is_stale=is_stale)))
    history, model = read_history(text.encode(), "h"), Timed()
    verdict = check(history, model, budget=Budget(configurations_max=200_000))
    assert verdict.answer is (Answer.NOT_LINEARIZABLE if is_stale else Answer.LINEARIZABLE)
    assert verdict.operations >= 10_000
    assert verdict.configurations < 100_000
    assert next(model.clock) < 100_000


@pytest.mark.sampled
@pytest.mark.parametrize("search", ["depth-first", "just-in-time"])
@pytest.mark.parametrize("values", [0, 5])
def test_a_late_violation_gets_a_short_explanation(
    values: int, search: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The shrinker's budget is not spent on the valid part of the history."""
    monkeypatch.setattr("quorate.checking.counterexample.TOTAL_MAX", 1500)
    history = stale(3000, values)
    found = check(history, Register(), search=search).counterexample
    assert found is not None
    assert (found.before, found.operations) == ("1", history.operations[-2:])
    assert found.last == history.operations[-1]


def test_a_deadline_ends_every_phase_and_keeps_a_known_verdict() -> None:
    """Little work follows the deadline; a violation without a short window gets an excerpt."""
    history = stale(2000)
    _, total = check_until(history, 10**9)
    for deadline in (0, 500, total // 2):
        verdict, ended = check_until(history, deadline)
        assert verdict.answer is Answer.UNDECIDED
        assert ended <= deadline + 2 * STEPS
    polls = count()
    check(history, Register(), budget=Budget(is_over=lambda: next(polls) < 0))
    deadline, polls = next(polls) * 4 // 5, count()
    verdict = check(history, Register(), budget=Budget(is_over=lambda: next(polls) >= deadline))
    assert next(polls) == deadline + 1
    found = verdict.counterexample
    assert verdict.answer is Answer.NOT_LINEARIZABLE
    assert found is not None
    assert history.operations[-1] in found.operations
    text = explain(found, Register())
    assert "are an excerpt" in " ".join(text.split())
    assert len(text.splitlines()) <= 30
    assert "are an excerpt" in render_timeline(verdict, Register())


@pytest.mark.parametrize("form", ["jsonl", "edn", "log"])
def test_a_deadline_ends_the_reading(form: str) -> None:
    """Every reader polls the limits, and reads the whole file without them."""
    data = "".join(line(event, form) for event in events(1500, keys=3)).encode()
    verdict = check(read_history(data, "h"), Register())
    assert (verdict.answer, verdict.operations, verdict.partitions) == (
        Answer.LINEARIZABLE,
        1500,
        3,
    )
    with pytest.raises(LimitReached):
        read_history(data + b"} 0 :ok :read", "h", Pace(lambda: True))


def test_a_fast_search_of_a_long_history_is_not_raced(monkeypatch: pytest.MonkeyPatch) -> None:
    """The second search does not repeat the work of one that advances steadily."""
    for name in ("LONG", "SLICE", "HEAD_START"):
        monkeypatch.setattr(f"quorate.checking.linearizability.{name}", 256)
    history = History(stale(1000).operations[:-1])
    assert check(history, Register()) == check(history, Register(), search="depth-first")


@pytest.mark.parametrize("values", [0, 3])
def test_a_checkpoint_loses_no_state(values: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """A search from a checkpoint reaches the same configurations as one from the start."""
    monkeypatch.setattr("quorate.checking.search._CHECKPOINT_LEVELS", 5)
    for length in range(40, 50):
        problem = Problem(Register(), stale(length, values).operations, [None], look_ahead=True)
        search = just_in_time(problem)
        next(search)
        with pytest.raises(StopIteration):
            search.send(10**6)
        assert problem.checkpoints
        for goal, starts in problem.checkpoints:
            resumed = frontier(problem.resumed(starts, goal), 10**6)
            expected = frontier(problem.resumed(problem.starts, goal), 10**6)
            assert sorted(resumed) == sorted(expected)
