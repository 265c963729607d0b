"""Forty everyday idioms: each works as in a plain program, or is refused loudly."""

from __future__ import annotations

import ast
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

from quorate.errors import InvalidClass, UsageError
from quorate.objects.classes import register
from quorate.objects.metering import Meter
from support import ROOT
from support.plain_objects import FAILED, Plain, is_expected, load
from support.story_replica import Replica

REFUSED = {
    "BigInts": "an int of more than 64 bits",
    "CachedProperty": "functools.cached_property keeps state outside the fields",
    "Itertools": "Itertools._numbers has a value that cannot be encoded",
}
"""With a part of the error message."""

Call = tuple[str, tuple[Any, ...], dict[str, Any]]


def _calls_in(definition: ast.stmt) -> list[ast.Call]:
    text = ast.get_docstring(definition) if isinstance(definition, ast.ClassDef) else None
    is_script = text is not None and text.startswith("Calls: ")
    return [each.value for each in ast.parse(text[7:]).body] if is_script else []


def _idioms() -> dict[str, tuple[str, list[ast.Call]]]:
    """By name, a module with that one idiom, and its script.

    The class gets a command ``regret``, which makes a call of the script and then refuses.
    """
    idioms = {}
    for file in sorted(ROOT.glob("tests/support/everyday_*.py")):
        body = ast.parse(file.read_text()).body
        shared = "\n".join(ast.unparse(each) for each in body if not _calls_in(each))
        for definition in body:
            if script := _calls_in(definition):
                text = ast.unparse(definition)
                text += "\n    @quorate.command" * ("@quorate.command" in text)
                text += "\n    def regret(self, step: int) -> None:"
                for step, call in enumerate(script):
                    text += f"\n        if step == {step}: self.{ast.unparse(call)}"
                text += "\n        raise quorate.Refused(step)\n"
                idioms[definition.name] = (f"{shared}\nimport quorate\n{text}", script)
    return idioms


IDIOMS = _idioms()


def calls_of(script: list[ast.Call], module: ModuleType) -> list[Call]:
    """Each call, after a regretted one. Arguments are made of the classes of this module."""

    def value(node: ast.expr) -> Any:
        return eval(ast.unparse(node), vars(module))

    calls: list[Call] = []
    for step, call in enumerate(script):
        named = {each.arg: value(each.value) for each in call.keywords}
        calls += [("regret", (step,), {}), (call.func.id, tuple(map(value, call.args)), named)]
    return calls


def refusal(name: str, directory: Path, prefix: str) -> str:
    """Why an idiom is refused; empty if it works. Fails if it misbehaves in silence."""
    text, script = IDIOMS[name]
    own, other = (load(text, directory, f"{prefix}_{name}_{each}") for each in ("own", "plain"))
    try:
        register(getattr(own, name))
    except InvalidClass as error:
        return str(error)
    # The first never stops, the second is restored before each call, the third replays all.
    replicas = [Replica(getattr(own, name)) for _ in range(3)]
    plain, reasons = Plain(getattr(other, name)), []
    pairs = zip(calls_of(script, own), calls_of(script, other), strict=True)
    for token, (call, twin) in enumerate(pairs, 1):
        replicas[1].save()
        for each in replicas[1:]:
            each.restart()
        outcomes = set()
        for each in replicas:
            try:
                outcomes.add(each.call("/o", *call, token))
            except UsageError as error:
                outcomes.add(f"{FAILED} ({error})")
        (outcome,) = outcomes
        if outcome.startswith(FAILED):
            reasons.append(outcome)
        else:
            right = plain.call(*twin, token)
            assert is_expected(outcome, right), f"{call}: {outcome}, but plain: {right}"
        assert {each.state("/o") for each in replicas} == {plain.state()}, call
    for each in replicas:
        each.mark()
    assert replicas[0].notes == replicas[1].notes == replicas[2].notes
    return "\n".join(reasons)


@pytest.mark.sampled
@pytest.mark.parametrize("name", IDIOMS)
def test_an_idiom_works_or_is_refused_loudly(name: str, tmp_path: Path) -> None:
    """Answers and states are those of a plain instance, through refusals, restores and replays.

    A listed idiom is refused at the start, or its call fails and changes nothing.
    """
    reason = refusal(name, tmp_path, "idiom")
    assert REFUSED[name] in reason if name in REFUSED else not reason, reason


def test_at_least_34_of_40_idioms_work() -> None:
    """The list of refused idioms is short, and names only idioms that are tried."""
    assert len(IDIOMS) == 40
    assert REFUSED.keys() <= IDIOMS.keys()
    assert len(IDIOMS) - len(REFUSED) >= 34


def test_a_refused_change_that_stays_is_noticed(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """Without the undo, an idiom counts as misbehaving."""
    monkeypatch.setattr(Meter, "undo", lambda _: None)
    with pytest.raises(AssertionError, match="regret"):
        refusal("DefaultDict", tmp_path, "planted")
