"""Random edits are deployed and rolled back, with old and new code side by side.

In ``edited/``, ``history.py`` has the course of a seed, and ``meaning.py`` the oracle. A failure
names its seed, and the folder with the source of each release.
"""

from collections import Counter
from itertools import product

import pytest

from quorate.actors import readable
from quorate.actors.classes import ActorClass
from quorate.objects.values.records import Record
from simulation.actors.edited.edits import EDITS
from simulation.actors.edited.history import play

HISTORIES = 1_000
BLOCK = 2

CHANNELS = ("state", "argument", "message", "reminder", "result", "error")
STORED = ("class", "record", "reminder", "waiting", "set aside")
BREAKING = {
    f"{verb} {noun}"
    for verb in ("rename", "remove")
    for noun in ("nested field", "member", "parameter", "method", "class")
} | {"rename field", "rename exception", "rename actor"}
"""Some value is refused after each of these edits, and some value passes each of the others."""


@pytest.mark.parametrize("block", range(HISTORIES // BLOCK))
def test_every_value_keeps_its_meaning_or_is_refused_by_name(block, tmp_path):
    """Nothing is refused without a cause or lost, and ``--check`` predicts exactly what is."""
    for seed in range(block * BLOCK, (block + 1) * BLOCK):
        play(seed, tmp_path)


@pytest.mark.long
@pytest.mark.timeout(1_800)
@pytest.mark.lasts(seconds=120)
def test_values_meet_every_kind_of_edit(tmp_path):
    """Each way to travel has both outcomes too, and the check names each kind of stored thing."""
    wanted = {*product(CHANNELS, ("kept", "refused")), *product(["predicted"], STORED)}
    wanted |= {(kind, "refused") for kind in BREAKING}
    outcomes, seeds = Counter(), iter(range(HISTORIES))
    for kind in EDITS.keys() - BREAKING:
        is_unknown_to_one = kind in ("add class", "add exception", "add method", "remove exception")
        wanted.add((kind, "refused" if is_unknown_to_one else "kept"))
    while missing := wanted - outcomes.keys():
        seed = next(seeds, None)
        assert seed is not None, sorted(missing)
        outcomes += play(seed, tmp_path, sorted({kind for kind, _ in missing} & EDITS.keys()))
    print(*sorted(outcomes.items()), sep="\n")


def _by_number(_, record, names, value):
    return record.cls(value)


def _refuses_all_edits(fit, kind, stored):
    state = fit(kind, stored)
    return state if stored in (None, state) else "edited"


@pytest.mark.long
@pytest.mark.parametrize(
    ("owner", "name", "fault", "kind", "complaint"),
    [
        (Record, "member", _by_number, "reorder member", "has become"),
        (ActorClass, "fit", _refuses_all_edits, "add field", "has no cause"),
        (readable, "_check_state", lambda *_: "", "rename field", "--check"),
        (readable, "_check_job", lambda *_: "", "rename method", "--check"),
        (readable, "_check_job", lambda *_: "a false alarm", "reorder method", "has no cause"),
    ],
)
def test_a_planted_fault_is_caught(owner, name, fault, kind, complaint, tmp_path, monkeypatch):
    """A changed meaning, a needless refusal, and a check that says too little or too much."""
    original = getattr(owner, name)
    monkeypatch.setattr(owner, name, lambda *given: fault(original, *given))
    with pytest.raises(AssertionError, match=complaint):
        sum((play(seed, tmp_path, [kind]) for seed in range(20)), Counter())
