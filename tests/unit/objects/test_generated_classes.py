"""Classes from a grammar of everyday idioms behave on replicas as they do in a plain program.

``story(seed).texts`` are the class of a failing seed and its edits.
"""

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from itertools import zip_longest
from pathlib import Path
from typing import Any

import pytest

from quorate.lab.user_classes.state_text import common_length
from quorate.objects.metering import Meter
from quorate.objects.values import Layout, Tracker
from support import ROOT
from support.class_grammar import PATHS, Story, story
from support.object_replicas import DATE_MS
from support.plain_objects import PARKED, Plain, is_expected, load
from support.story_replica import STEP_MS, replicated

Workers = Sequence["subprocess.Popen[str]"]


def expected(case: Story, directory: Path) -> list[tuple[str, str]]:
    """What is observed, and how it must be: from modules that no replica has registered."""
    modules = [load(text, directory, f"plain_{case.seed}_{n}") for n, text in enumerate(case.texts)]
    objects = {path: Plain(modules[0].Shop) for path in PATHS}
    seen, parked = [], []
    for token, (what, *details) in enumerate(case.steps, 1):
        for module in modules:
            module.now = lambda token=token: (DATE_MS + token * STEP_MS) / 1000
        if what == "switch":
            for each in objects.values():
                each.switch(modules[details[0]].Shop)
                each.wake()
        elif what == "call":
            path, name, *args = details
            outcome = objects[path].call(name, tuple(args), {}, token)
            seen.append((f"step {token}, {details}", outcome))
            seen.append((f"state after step {token}, {details}", objects[path].state()))
            parked += [(path, token)] * (outcome == PARKED)
    seen += [(f"parked step {n}", objects[path].answers.get(n, PARKED)) for path, n in parked]
    return seen + [(f"end of {path}", each.state()) for path, each in objects.items()]


def difference(wanted: list[tuple[str, str]], seen: list[str], number: int) -> str:
    """The first one; only replica 0 tells its state after each step."""
    wanted = [each for each in wanted if number == 0 or not each[0].startswith("state")]
    for (what, right), case in zip(wanted, seen, strict=False):
        if not is_expected(case, right):
            at = max(0, common_length(case, right) - 200)
            return f"replica {number}, {what}:\n{case[at:][:3000]}\nplain:\n{right[at:][:500]}"
    assert len(wanted) == len(seen)
    return ""


@contextmanager
def started(pythons: Sequence[str | Path], directory: Path) -> Iterator[Workers]:
    """A process for each replica, each with its own hash seed. They end when their input does."""
    paths = os.pathsep.join([str(ROOT / "src"), str(ROOT / "tests")])
    with ExitStack() as stack:
        yield [
            stack.enter_context(
                subprocess.Popen(
                    [python, "-m", "support.story_replica", str(n), directory / str(n)],
                    env=os.environ
                    | {"PYTHONPATH": paths, "PYTHONHASHSEED": str(n + 1), "QUORATE_PURE": "1"},
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                    text=True,
                )
            )
            for n, python in enumerate(pythons)
        ]


def fault_in(case: Story, workers: Workers, directory: Path) -> str:
    for worker in workers:
        print(json.dumps(case), file=worker.stdin, flush=True)
    wanted = expected(case, directory)
    reports = [json.loads(worker.stdout.readline()) for worker in workers]
    for number, (seen, notes) in enumerate(reports):
        if found := difference(wanted, seen, number):
            return found
        for own, first in zip_longest(notes, reports[0][1]):
            if own != first:
                return f"replica {number} has {own}\nreplica 0 has {first}"
    return ""


def check(seeds: range, pythons: Sequence[str | Path], directory: Path) -> None:
    with started(pythons, directory) as workers:
        for case in map(story, seeds):
            found = fault_in(case, workers, directory)
            assert not found, "\n".join([f"seed {case.seed}, {found}", *case.texts])


def test_replicas_of_one_class_do_what_a_plain_instance_does(tmp_path: Path) -> None:
    """One seed of the sweeps below, which start their replicas once for many."""
    check(range(1), [sys.executable] * 3, tmp_path)


@pytest.mark.long
@pytest.mark.parametrize("first", range(0, 60, 12))
def test_replicas_do_what_a_plain_instance_does(first: int, tmp_path: Path) -> None:
    """Results, exceptions and states are those of an instance that is copied before each call.

    The replicas also agree on the bytes of every answer and on their audits, whatever their hash
    seeds, snapshots and restarts.
    """
    check(range(first, first + 12), [sys.executable] * 3, tmp_path)


def _forget_undo(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Meter, "undo", lambda _: None)


def _trust_every_change(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Tracker, "growth", lambda *_: 0)


def _split_shared_values(patch: pytest.MonkeyPatch) -> None:
    def split(layout: Layout, base: bytes, whole: Any = Layout.load) -> Any:
        it = whole(layout, base)[0]
        it.spare = whole(layout, base)[0].spare
        return it, layout.save(it, 1 << 20)[1]

    patch.setattr(Layout, "load", split)


@pytest.mark.sampled
@pytest.mark.parametrize("plant", [_forget_undo, _trust_every_change, _split_shared_values])
def test_a_planted_fault_is_found(
    plant: Callable[[pytest.MonkeyPatch], None],
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
) -> None:
    """The comparison notices a lost undo, an unchecked type, and a shared value that is split."""
    plant(monkeypatch)
    monkeypatch.setattr("support.story_replica.shadow", lambda _: None)  # it would notice first
    assert any(
        difference(expected(case, tmp_path), replicated(case, 0, tmp_path)[0], 0)
        for case in map(story, range(60))
    )
